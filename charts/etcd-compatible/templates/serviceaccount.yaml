{{- $account := .Values.serviceAccount }}
{{- if $account.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "etcd-compatible.metadata" (dict "root" . "name" (include "etcd-compatible.serviceAccount" .) "labels" $account.labels "annotations" $account.annotations) | nindent 2 }}
automountServiceAccountToken: {{ toJson $account.automountServiceAccountToken }}
{{- end }}
