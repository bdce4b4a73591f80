{{- range .Values.extraDeploy }}
---
  {{- /* A string is a manifest by definition, and may hold several objects. */}}
{{ include (kindIs "string" . | ternary "etcd-compatible.text" "etcd-compatible.json") (list $ .) }}
{{- end }}
