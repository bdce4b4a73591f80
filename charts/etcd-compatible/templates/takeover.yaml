{{- /*
Hooks for the upgrade from Bitnami's chart. All of etcd must stop before Quorate starts, which a rolling update never achieves. Helm deletes an existing object
before it creates a hook of the same name, so the placeholder below removes etcd's StatefulSet and pods, and leaves the PVCs. The weights are high so that a
parent chart's hooks still find etcd running.
*/}}
{{- $live := include "etcd-compatible.live" . | fromJson }}
{{- if and .Release.IsUpgrade $live.isForeign }}
  {{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- $pod := dict "root" . "name" "takeover-check" "serviceAccount" ($live.serviceAccount | default "default") "restartPolicy" "Never" }}
  {{- /* A service mesh's sidecar would keep the Job from completing. */}}
  {{- $_ := set $pod "labels" (dict "sidecar.istio.io/inject" "false") }}
  {{- if $live.rbac }}{{ $_ := set $pod "arguments" (list "--command-timeout=30s" "user" "get" "root") }}{{ end }}
# Fails the upgrade while etcd still runs, if Quorate's image cannot be pulled, or if root cannot log in with the Secret's password.
apiVersion: batch/v1
kind: Job
metadata:
  {{- $name := printf "%s-takeover-check" (include "etcd-compatible.fullname" . | trunc 48 | trimSuffix "-") }}
  {{- $labels := dict "app.kubernetes.io/component" "etcd-takeover-check" }}
  {{- include "etcd-compatible.metadata" (dict "root" . "name" $name "labels" $labels "annotations" (merge (dict "helm.sh/hook-weight" "1000") $hook)) | nindent 2 }}
spec:
  backoffLimit: 0
  template:
    {{- include "etcd-compatible.jobPod" $pod | nindent 4 }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "etcd-compatible.metadata" (dict "root" . "annotations" (merge (dict "helm.sh/hook-weight" "1001") $hook)) | nindent 2 }}
spec:
  replicas: 0
  serviceName: {{ include "etcd-compatible.suffixed" (list . "headless") | toJson }}
  selector:
    matchLabels: {quorate.io/placeholder: "true"}
  template:
    metadata:
      labels: {quorate.io/placeholder: "true"}
    spec:
      {{- include "etcd-compatible.podFields" . | trim | nindent 6 }}
      containers:
        - name: placeholder
          {{- include "etcd-compatible.containerFields" . | nindent 10 }}
          {{- include "etcd-compatible.jobResources" . | nindent 10 }}
{{- end }}
