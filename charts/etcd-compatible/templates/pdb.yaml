{{- if .Values.pdb.create }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "etcd-compatible.metadata" (dict "root" .) | nindent 2 }}
spec:
  {{- if .Values.pdb.maxUnavailable }}
  maxUnavailable: {{ toJson .Values.pdb.maxUnavailable }}
  {{- else if .Values.pdb.minAvailable }}
  minAvailable: {{ toJson .Values.pdb.minAvailable }}
  {{- else }}
  maxUnavailable: 1
  {{- end }}
  selector:
    matchLabels: {{ include "etcd-compatible.selector" . }}
{{- end }}
