{{- /* Names, labels and URLs. They must stay equal to those of Bitnami's chart: clients, PVCs and the stored member list depend on them. */ -}}

{{- define "etcd-compatible.name" -}}
  {{- .Values.nameOverride | default (eq .Chart.Name "etcd-compatible" | ternary "etcd" .Chart.Name) | toString | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- define "etcd-compatible.fullname" -}}
  {{- $name := include "etcd-compatible.name" . -}}
  {{- $joined := contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name) -}}
  {{- .Values.fullnameOverride | default $joined | toString | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- /* (list ROOT SUFFIX) */ -}}
{{- define "etcd-compatible.suffixed" -}}
  {{- printf "%s-%s" (include "etcd-compatible.fullname" (first .)) (last .) | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- /* The DNS domain of the members. */ -}}
{{- define "etcd-compatible.domain" -}}
  {{- printf "%s.%s.svc.%s" (include "etcd-compatible.suffixed" (list . "headless")) .Release.Namespace .Values.clusterDomain -}}
{{- end -}}

{{- /* (list ROOT POD client|peer) */ -}}
{{- define "etcd-compatible.url" -}}
  {{- $root := first . -}}
  {{- $scheme := empty (get $root.Values.auth (last .)).secureTransport | ternary "http" "https" -}}
  {{- printf "%s://%s.%s:%d" $scheme (index . 1) (include "etcd-compatible.domain" $root) (get $root.Values.containerPorts (last .) | int) -}}
{{- end -}}

{{- define "etcd-compatible.servicePort" -}}{{ .Values.service.port | default .Values.service.ports.client | int }}{{- end -}}

{{- /* Selects the members' pods, of this chart and of Bitnami's. */ -}}
{{- define "etcd-compatible.selector" -}}
  {{- $labels := dict "app.kubernetes.io/name" (include "etcd-compatible.name" .) "app.kubernetes.io/instance" .Release.Name -}}
  {{- $custom := include "etcd-compatible.strings" (list . .Values.commonLabels .Values.podLabels) | fromJson -}}
  {{- merge (dict "app.kubernetes.io/component" "etcd") (pick $custom "app.kubernetes.io/name" "app.kubernetes.io/instance") $labels | toJson -}}
{{- end -}}

{{- /* Selects the Jobs' pods. Their name differs, because before version 9 Bitnami's anti-affinity, PDB and Services select by name and instance. */ -}}
{{- define "etcd-compatible.jobSelector" -}}
  {{- dict "app.kubernetes.io/name" (printf "%s-job" (include "etcd-compatible.name" . | trunc 59)) "app.kubernetes.io/instance" .Release.Name | toJson -}}
{{- end -}}

{{- /* (list ROOT LABELS...) */ -}}
{{- define "etcd-compatible.labels" -}}
  {{- $root := first . -}}
  {{- $chart := dict "app.kubernetes.io/managed-by" $root.Release.Service "helm.sh/chart" (printf "etcd-compatible-%s" $root.Chart.Version | replace "+" "_") -}}
  {{- include "etcd-compatible.strings" (concat (list $root $chart (include "etcd-compatible.selector" $root | fromJson) $root.Values.commonLabels) (rest .)) -}}
{{- end -}}

{{- /* An object's metadata, from a dict with root and optionally name, namespace, labels and annotations. */ -}}
{{- define "etcd-compatible.metadata" -}}
name: {{ .name | default (include "etcd-compatible.fullname" .root) | toJson }}
namespace: {{ include "etcd-compatible.json" (list .root (.namespace | default .root.Release.Namespace)) }}
labels: {{ include "etcd-compatible.labels" (list .root .labels) }}
  {{- if or .annotations .root.Values.commonAnnotations }}
annotations: {{ include "etcd-compatible.strings" (list .root .root.Values.commonAnnotations .annotations) }}
  {{- end }}
{{- end -}}

{{- define "etcd-compatible.serviceAccount" -}}
  {{- $default := empty .Values.serviceAccount.create | ternary "default" (include "etcd-compatible.fullname" .) -}}
  {{- include "etcd-compatible.text" (list . (.Values.serviceAccount.name | default $default)) -}}
{{- end -}}

{{- define "etcd-compatible.passwordSecret" -}}
  {{- include "etcd-compatible.text" (list . .Values.auth.rbac.existingSecret) | default (include "etcd-compatible.fullname" .) -}}
{{- end -}}

{{- define "etcd-compatible.passwordKey" -}}
  {{- and .Values.auth.rbac.existingSecret .Values.auth.rbac.existingSecretPasswordKey | default "etcd-root-password" -}}
{{- end -}}

{{- /* Not empty if authentication is enabled. */ -}}
{{- define "etcd-compatible.rbac" -}}
  {{- $rbac := .Values.auth.rbac -}}
  {{- if or $rbac.create $rbac.enabled (and (kindIs "invalid" $rbac.create) (kindIs "invalid" $rbac.enabled)) }}true{{ end -}}
{{- end -}}

{{- /* The path of a Secret's file in the pod, from (list ROOT client|peer cert|key|ca). Empty if there is no such file. */ -}}
{{- define "etcd-compatible.tlsFile" -}}
  {{- $tls := get (first .).Values.auth (index . 1) -}}
  {{- $ca := $tls.caFilename | default (empty $tls.enableAuthentication | ternary "" "ca.crt") -}}
  {{- $file := get (dict "cert" $tls.certFilename "key" $tls.certKeyFilename "ca" $ca) (last .) -}}
  {{- if and $tls.secureTransport (not $tls.useAutoTLS) $file }}/opt/bitnami/etcd/certs/{{ index . 1 }}/{{ $file }}{{ end -}}
{{- end -}}
