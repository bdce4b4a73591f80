{{- $cluster := dict "cluster" (default .Release.Name .Values.name) "clusterNamespace" .Release.Namespace }}
{{- range $name, $user := .Values.users }}
---
apiVersion: quorate.io/v1alpha1
kind: QuorateUser
metadata:
  name: {{ $name | quote }}
  namespace: {{ default $.Release.Namespace $user.namespace | quote }}
spec: {{- toYaml (merge (deepCopy $cluster) (omit $user "namespace")) | nindent 2 }}
{{- end }}
