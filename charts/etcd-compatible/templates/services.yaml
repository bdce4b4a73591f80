{{- $service := .Values.service }}
{{- $sides := .Values.metrics.useSeparateEndpoint | empty | ternary (list "client" "peer") (list "client" "peer" "metrics") }}
apiVersion: v1
kind: Service
metadata:
  {{- include "etcd-compatible.metadata" (dict "root" . "name" (include "etcd-compatible.suffixed" (list . "headless")) "annotations" $service.headless.annotations) | nindent 2 }}
spec:
  type: ClusterIP
  clusterIP: None
  # Members must find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {{ include "etcd-compatible.selector" . }}
  ports:
    {{- range $sides }}
    - name: {{ get $service (print . "PortNameOverride") | default . | toJson }}
      port: {{ get $.Values.containerPorts . | int }}
      targetPort: {{ . }}
    {{- end }}
{{- if $service.enabled }}
  {{- $isExternal := ne (toString $service.type) "ClusterIP" }}
---
apiVersion: v1
kind: Service
metadata:
  {{- include "etcd-compatible.metadata" (dict "root" . "annotations" $service.annotations) | nindent 2 }}
spec:
  type: {{ toJson $service.type }}
  {{- include "etcd-compatible.fields" (list . $service "clusterIP" "externalIPs" "sessionAffinity" "sessionAffinityConfig") | nindent 2 }}
  {{- if $isExternal }}
    {{- include "etcd-compatible.fields" (list . $service "externalTrafficPolicy") | nindent 2 }}
  {{- end }}
  {{- if eq (toString $service.type) "LoadBalancer" }}
    {{- include "etcd-compatible.fields" (list . $service "loadBalancerIP" "loadBalancerClass" "loadBalancerSourceRanges") | nindent 2 }}
  {{- end }}
  selector: {{ include "etcd-compatible.selector" . }}
  ports:
    {{- range $sides }}
    - name: {{ get $service (print . "PortNameOverride") | default . | toJson }}
      port: {{ get (dict "client" $service.port "peer" $service.peerPort) . | default (get $service.ports .) | int }}
      targetPort: {{ . }}
      {{- with and $isExternal (get $service.nodePorts (print . "Port") | default (get $service.nodePorts .)) }}
      nodePort: {{ int . }}
      {{- end }}
    {{- end }}
    {{- include "etcd-compatible.items" (list . $service.extraPorts) | nindent 4 }}
{{- end }}
