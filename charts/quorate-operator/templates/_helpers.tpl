{{- /*
Name of the objects: that of the release. It must not change, or an upgrade would replace the operator and its rights by others.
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

{{- /* Nobody can change the selector of a Deployment, so these are the same for ever, too. */ -}}
{{- define "quorate-operator.selectorLabels" -}}
app.kubernetes.io/name: quorate-operator
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- /* Each label stands once, whoever gives it, because kustomize, and with it Flux, takes no object in which a key stands twice. */ -}}
{{- define "quorate-operator.labels" -}}
{{- $chart := printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-" }}
{{- $own := dict "helm.sh/chart" $chart "app.kubernetes.io/version" .Chart.AppVersion "app.kubernetes.io/managed-by" .Release.Service }}
{{- toYaml (merge (include "quorate-operator.selectorLabels" . | fromYaml) (.Values.commonLabels | default dict) $own) }}
{{- end }}

{{- define "quorate-operator.podLabels" -}}
{{- $labels := include "quorate-operator.labels" . | fromYaml }}
{{- toYaml (merge (include "quorate-operator.selectorLabels" . | fromYaml) (.Values.podLabels | default dict) $labels) }}
{{- end }}
