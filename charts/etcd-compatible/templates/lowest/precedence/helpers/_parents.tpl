{{- /*
Helpers of Bitnami's charts that parent charts call with .Subcharts.etcd. Template names are global, and Helm prefers the definition with the shortest
path. This file is nested so deeply that the definitions of a real Bitnami chart in the same release win.
*/ -}}

{{- define "common.names.fullname" -}}{{ include "etcd-compatible.fullname" . }}{{- end -}}
{{- define "etcd.secretName" -}}{{ include "etcd-compatible.passwordSecret" . }}{{- end -}}
{{- define "etcd.secretPasswordKey" -}}{{ include "etcd-compatible.passwordKey" . }}{{- end -}}
