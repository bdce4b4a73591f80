{{- /*
Bitnami's default depends on its version. Adding a policy could open a port that other policies keep closed, and removing one could cut off the members, so
by default the release keeps what it has.
*/}}
{{- $policy := .Values.networkPolicy }}
{{- $name := include "etcd-compatible.fullname" . }}
{{- $enabled := $policy.enabled }}
{{- if kindIs "invalid" $enabled }}
  {{- $enabled = or (not $policy.allowExternal) (not $policy.allowExternalEgress) $policy.extraIngress $policy.extraEgress }}
  {{- if and (not $enabled) .Release.IsUpgrade }}
    {{- $enabled = lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace $name | dig "metadata" "labels" "helm.sh/chart" "" | hasPrefix "etcd-" }}
  {{- end }}
{{- end }}
{{- if $enabled }}
  {{- $ports := .Values.containerPorts }}
  {{- $members := printf "{matchLabels: %s}" (include "etcd-compatible.selector" .) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "etcd-compatible.metadata" (dict "root" .) | nindent 2 }}
spec:
  podSelector: {{ $members }}
  policyTypes: [Ingress, Egress]
  egress:
    {{- if $policy.allowExternalEgress }}
    - {}
    {{- else }}
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    - ports: [{port: {{ int $ports.client }}}, {port: {{ int $ports.peer }}}]
      to: [{podSelector: {{ $members }}}]
    {{- end }}
    {{- include "etcd-compatible.items" (list . $policy.extraEgress) | nindent 4 }}
  ingress:
    - ports: [{port: {{ int $ports.client }}}, {port: {{ int $ports.peer }}}]
      {{- if not $policy.allowExternal }}
      from:
        - podSelector: {{ $members }}
        - podSelector: {matchLabels: {{ dict (printf "%s-client" $name) "true" | toJson }}}
        {{- with $policy.ingressNSMatchLabels }}
        - namespaceSelector: {matchLabels: {{ include "etcd-compatible.strings" (list $ .) }}}
          podSelector: {matchLabels: {{ include "etcd-compatible.strings" (list $ $policy.ingressNSPodMatchLabels) }}}
        {{- end }}
      {{- end }}
    {{- /* Metrics on the client port get no rule, which would open that port to all pods. */}}
    {{- if and .Values.metrics.enabled .Values.metrics.useSeparateEndpoint }}
    - ports: [{port: {{ int $ports.metrics }}}]
    {{- end }}
    {{- include "etcd-compatible.items" (list . $policy.extraIngress) | nindent 4 }}
  {{- if include "etcd-compatible.rbac" . }}
---
{{ include "etcd-compatible.jobPolicy" (dict "root" . "name" (printf "%s-jobs" $name)) }}
  {{- end }}
{{- end }}
