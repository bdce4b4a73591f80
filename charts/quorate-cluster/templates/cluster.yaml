{{- $name := default .Release.Name .Values.name }}
{{- $spec := merge (deepCopy .Values.spec) (dict "version" .Chart.AppVersion) }}
{{- with .Values.backup }}
{{- $_ := set $spec "backup" . }}
{{- if and $.Values.restoreIfExists (not $spec.bootstrap) (not $spec.standby) }}
{{- $_ := set $spec "bootstrap" (dict "backup" (dict "ifExists" true)) }}
{{- end }}
{{- end }}

{{- if .Values.users }}
{{- $auth := $spec.auth | default dict }}
{{- $allowed := dict }}
{{- range $auth.allowedNamespaces }}
{{- $_ := set $allowed .name . }}
{{- end }}
{{- range $user := .Values.users }}
{{- if and $user.namespace (ne $user.namespace $.Release.Namespace) }}
{{- $entry := get $allowed $user.namespace | default (dict "name" $user.namespace) }}
{{- $_ := set $entry "permissions" (concat ($entry.permissions | default list) ($user.permissions | default list) | uniq | default list) }}
{{- if $user.root }}{{ $_ := set $entry "root" true }}{{ end }}
{{- $_ := set $allowed $user.namespace $entry }}
{{- end }}
{{- end }}
{{- $sorted := list }}
{{- range $allowed }}{{ $sorted = append $sorted . }}{{ end }}
{{- $_ := set $spec "auth" (set $auth "allowedNamespaces" $sorted) }}
{{- end }}

{{- if and .Values.monitoring.namespace (hasKey $spec "networkPolicy") }}
{{- $policy := $spec.networkPolicy | default dict }}
{{- $peer := dict "namespaceSelector" (dict "matchLabels" (dict "kubernetes.io/metadata.name" .Values.monitoring.namespace)) }}
{{- $_ := set $spec "networkPolicy" (set $policy "metrics" (append ($policy.metrics | default list) $peer)) }}
{{- end }}
apiVersion: quorate.io/v1alpha1
kind: QuorateCluster
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  {{- with .Values.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec: {{- toYaml $spec | nindent 2 }}
