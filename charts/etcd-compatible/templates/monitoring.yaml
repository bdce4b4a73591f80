{{- $monitor := .Values.metrics.podMonitor }}
{{- if and .Values.metrics.enabled $monitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "etcd-compatible.metadata" (dict "root" . "namespace" $monitor.namespace "labels" $monitor.additionalLabels) | nindent 2 }}
spec:
  namespaceSelector:
    matchNames: [{{ toJson .Release.Namespace }}]
  selector:
    matchLabels: {{ include "etcd-compatible.selector" . }}
  podMetricsEndpoints:
    - port: {{ empty .Values.metrics.useSeparateEndpoint | ternary "client" "metrics" }}
      path: /metrics
      {{- include "etcd-compatible.fields" (list . $monitor "interval" "scrapeTimeout" "scheme" "tlsConfig" "relabelings" "metricRelabelings") | nindent 6 }}
{{- end }}
{{- $rule := .Values.metrics.prometheusRule }}
{{- if and .Values.metrics.enabled $rule.enabled $rule.rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "etcd-compatible.metadata" (dict "root" . "namespace" $rule.namespace "labels" $rule.additionalLabels) | nindent 2 }}
spec:
  groups:
    - name: {{ include "etcd-compatible.fullname" . | toJson }}
      rules: {{ include "etcd-compatible.structure" (list . $rule.rules) }}
{{- end }}
