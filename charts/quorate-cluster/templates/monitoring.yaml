{{- /* With the labels that the operator's alerts and dashboard expect. */ -}}
{{- if .Values.monitoring.podMonitor }}
{{- $name := default .Release.Name .Values.name }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml .Values.monitoring.labels | nindent 4 }}
spec:
  selector:
    matchLabels:
      quorate.io/cluster: {{ $name | quote }}
  podMetricsEndpoints:
  - port: metrics
    relabelings:
    - {targetLabel: job, replacement: quorate}
    - {targetLabel: cluster, sourceLabels: [__meta_kubernetes_pod_label_quorate_io_cluster]}
    - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}
