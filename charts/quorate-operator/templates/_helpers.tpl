{{- /*
Name of the objects, by default the release's. It must not change, or an upgrade would recreate the operator and its RBAC objects.
*/ -}}
{{- define "quorate-operator.fullname" -}}
{{- if not (hasKey .Values "serviceAccount") }}
{{- fail "the release has only an earlier chart's values: use --reset-then-reuse-values instead of --reuse-values" }}
{{- end }}
{{- default .Release.Name .Values.fullnameOverride | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "quorate-operator.serviceAccountName" -}}
{{- if .Values.serviceAccount.create }}
{{- default (include "quorate-operator.fullname" .) .Values.serviceAccount.name }}
{{- else }}
{{- default "default" .Values.serviceAccount.name }}
{{- end }}
{{- end }}

{{- /* The operator looks for a ClusterRole of this name. */ -}}
{{- define "quorate-operator.secretsRole" -}}
{{- include "quorate-operator.serviceAccountName" . }}-secrets
{{- end }}

{{- /* A Deployment's selector is immutable, so these labels must never change. */ -}}
{{- define "quorate-operator.selectorLabels" -}}
app.kubernetes.io/name: quorate-operator
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- /* Each label appears once, because kustomize, and therefore Flux, rejects duplicate keys. */ -}}
{{- define "quorate-operator.labels" -}}
{{- $chart := printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-" }}
{{- $own := dict "helm.sh/chart" $chart "app.kubernetes.io/version" .Chart.AppVersion "app.kubernetes.io/managed-by" .Release.Service }}
{{- toYaml (merge (include "quorate-operator.selectorLabels" . | fromYaml) (.Values.commonLabels | default dict) $own) }}
{{- end }}

{{- define "quorate-operator.podLabels" -}}
{{- $labels := include "quorate-operator.labels" . | fromYaml }}
{{- toYaml (merge (include "quorate-operator.selectorLabels" . | fromYaml) (.Values.podLabels | default dict) $labels) }}
{{- end }}
