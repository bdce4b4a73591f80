{{- /* The objects of config/monitoring/ (files/ holds copies of the alerts and the dashboard). */ -}}
{{- $name := include "quorate-operator.fullname" . }}
{{- if .Values.monitoring.enabled }}
{{- $namespace := .Release.Namespace | quote }}
{{- $labels := merge (dict) (.Values.monitoring.labels | default dict) (include "quorate-operator.labels" . | fromYaml) | toYaml }}
{{- $kind := ternary "ServiceMonitor" "PodMonitor" .Values.monitoring.serviceMonitors }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ $namespace }}
  labels:
    grafana_dashboard: "1"
    {{- include "quorate-operator.labels" . | nindent 4 }}
data:
  quorate.json: {{ .Files.Get "files/dashboard.json" | toJson }}
{{- if .Capabilities.APIVersions.Has "monitoring.coreos.com/v1/PrometheusRule" }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name | quote }}
  namespace: {{ $namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
{{ .Files.Get "files/alerts.yaml" | trim | indent 2 }}
{{- end }}
{{- if .Values.monitoring.serviceMonitors }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-metrics
  namespace: {{ $namespace }}
  labels: {{- include "quorate-operator.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "quorate-operator.selectorLabels" . | nindent 4 }}
  ports:
  - {name: metrics, port: 8080, targetPort: metrics}
{{- end }}
{{- if .Capabilities.APIVersions.Has (printf "monitoring.coreos.com/v1/%s" $kind) }}
---
apiVersion: monitoring.coreos.com/v1
kind: {{ $kind }}
metadata:
  name: {{ $name }}-members
  namespace: {{ $namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  namespaceSelector:
    {{- with .Values.watchNamespaces }}
    matchNames: {{- toYaml . | nindent 4 }}
    {{- else }}
    any: true
    {{- end }}
  selector:
    matchExpressions:
    - {key: quorate.io/cluster, operator: Exists}
  {{- if .Values.monitoring.serviceMonitors }}
  endpoints:
  - targetPort: metrics
    relabelings:
    # A cluster has two Services. This one includes all its pods, even those that are not ready.
    - {targetLabel: __tmp_peers, sourceLabels: [__meta_kubernetes_service_label_quorate_io_cluster], replacement: $1-peers}
    - {action: keepequal, sourceLabels: [__meta_kubernetes_service_name], targetLabel: __tmp_peers}
  {{- else }}
  podMetricsEndpoints:
  - port: metrics
    relabelings:
  {{- end }}
    - {targetLabel: job, replacement: quorate}
    - {targetLabel: cluster, sourceLabels: [__meta_kubernetes_pod_label_quorate_io_cluster]}
    - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
---
apiVersion: monitoring.coreos.com/v1
kind: {{ $kind }}
metadata:
  name: {{ $name | quote }}
  namespace: {{ $namespace }}
  labels: {{- $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "quorate-operator.selectorLabels" . | nindent 6 }}
  {{ ternary "endpoints" "podMetricsEndpoints" .Values.monitoring.serviceMonitors }}:
  - port: metrics
    honorLabels: true
    relabelings:
    - {targetLabel: job, replacement: quorate-operator}
{{- end }}
{{- end }}
