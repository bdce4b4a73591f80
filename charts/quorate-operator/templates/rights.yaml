{{- /* The RBAC permissions of config/operator.yaml (files/ holds copies of its rules), bound cluster-wide or only in the watched namespaces. */ -}}
{{- $name := include "quorate-operator.fullname" . }}
{{- $account := include "quorate-operator.serviceAccountName" . | quote }}
{{- $secrets := include "quorate-operator.secretsRole" . }}
{{- $labels := include "quorate-operator.labels" . }}
{{- $namespace := .Release.Namespace | quote }}
{{- $rules := .Files.Get "files/rules.yaml" | replace "quorate-operator-secrets" $secrets | trim }}
{{- /*
An earlier operator gets its access to Secrets from the first role, because it had no second one. It needs that access until it is replaced, which
happens after the roles change. So the upgrade that adds the second role keeps the permission in the first, and the next upgrade removes it.
*/}}
{{- $roles := "rbac.authorization.k8s.io/v1" }}
{{- if and (lookup $roles "ClusterRole" "" $name) (not (lookup $roles "ClusterRole" "" $secrets)) }}
{{- $rules = printf "%s\n%s" $rules (.Files.Get "files/secrets-rules.yaml" | trim) }}
{{- end }}
{{- if .Values.serviceAccount.create }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $account }}
  namespace: {{ $namespace }}
  labels: {{- $labels | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
---
{{- end }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name | quote }}
  labels: {{- $labels | nindent 4 }}
rules:
{{ $rules }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $secrets }}
  labels: {{- $labels | nindent 4 }}
rules:
{{ .Files.Get "files/secrets-rules.yaml" | trim }}
{{- if .Values.rbac.aggregate }}
{{- range $role := list "view" "edit" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-{{ $role }}
  labels:
    rbac.authorization.k8s.io/aggregate-to-{{ $role }}: "true"
    {{- $labels | nindent 4 }}
rules:
{{ $.Files.Get (printf "files/%s-rules.yaml" $role) | trim }}
{{- end }}
{{- end }}
{{- range $watched := .Values.watchNamespaces }}
{{- range $role := list $name $secrets }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $role | quote }}
  namespace: {{ $watched | quote }}
  labels: {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $role | quote }}
subjects:
- kind: ServiceAccount
  name: {{ $account }}
  namespace: {{ $namespace }}
{{- end }}
{{- else }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name | quote }}
  labels: {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name | quote }}
subjects:
- kind: ServiceAccount
  name: {{ $account }}
  namespace: {{ $namespace }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-lease
  namespace: {{ $namespace }}
  labels: {{- $labels | nindent 4 }}
rules:
{{ .Files.Get "files/lease-rules.yaml" | trim }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-lease
  namespace: {{ $namespace }}
  labels: {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-lease
subjects:
- kind: ServiceAccount
  name: {{ $account }}
  namespace: {{ $namespace }}
