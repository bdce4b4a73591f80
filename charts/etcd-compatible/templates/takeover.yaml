{{- /*
Hooks for the upgrade from Bitnami's chart. The weights are high so that a parent chart's hooks still find etcd running.

1. Jobs check the images and root's password.
2. If a rolling takeover is possible, a Job deletes etcd's StatefulSet without its pods. The chart's StatefulSet adopts them, and replaces them one at a time.
3. Otherwise the members are swapped together. Helm deletes an existing object before it creates a hook of the same name, so the placeholder below removes
   etcd's StatefulSet with its pods, and leaves the PVCs.
*/}}
{{- $live := include "etcd-compatible.live" . | fromJson }}
{{- if and .Release.IsUpgrade $live.isForeign }}
  {{- $hook := dict "helm.sh/hook" "pre-upgrade" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
  {{- $pod := dict "root" . "name" "takeover-check" "serviceAccount" ($live.serviceAccount | default "default") "restartPolicy" "Never" }}
  {{- /* A service mesh's sidecar would keep the Job from completing. */}}
  {{- $_ := set $pod "labels" (dict "sidecar.istio.io/inject" "false") }}
  {{- if $live.rbac }}
    {{- $_ := set $pod "arguments" (list "--command-timeout=30s" "user" "get" "root") }}
  {{- else if and $live.exists (include "etcd-compatible.rbac" .) }}
    {{- /* Authentication may have been enabled with etcdctl. The chart's own Secret does not exist yet, so without another one it must be disabled. */}}
    {{- $_ := set $pod "arguments" (list "--command-timeout=30s" "user" "list") }}
    {{- $_ := set $pod "anonymous" (not .Values.auth.rbac.existingSecret) }}
  {{- end }}
  {{- $images := list }}
  {{- range list .Values.initContainers .Values.sidecars }}
    {{- range include "etcd-compatible.items" (list $ .) | fromYamlArray }}{{ $images = append $images (pick . "image" "imagePullPolicy") }}{{ end }}
  {{- end }}
  {{- if and .Values.volumePermissions.enabled .Values.persistence.enabled }}
    {{- $image := .Values.volumePermissions.image }}
    {{- $images = append $images (dict "image" (include "etcd-compatible.image" (list . $image) | trimAll "\"") "imagePullPolicy" $image.pullPolicy) }}
  {{- end }}
  {{- $_ := set $pod "images" (uniq $images) }}
  {{- $name := printf "%s-check" (include "etcd-compatible.takeoverName" .) }}
  {{- $mayRoll := and $live.exists (not (include "etcd-compatible.swapReason" (list . $live))) }}
  {{- if and (or $pod.arguments $mayRoll) (lookup "networking.k8s.io/v1" "NetworkPolicy" .Release.Namespace (include "etcd-compatible.fullname" .)) }}
{{ include "etcd-compatible.jobPolicy" (dict "root" . "name" $name "needsApiServer" $mayRoll "annotations" (merge (dict "helm.sh/hook-weight" "999") $hook)) }}
---
  {{- end }}
  {{- range $index, $node := $live.nodes | default (list "") }}
# Fails the upgrade while etcd still runs, if a member's node cannot pull an image of the new pods, or if root cannot log in with the Secret's password.
apiVersion: batch/v1
kind: Job
metadata:
    {{- $labels := dict "app.kubernetes.io/component" "etcd-takeover-check" }}
    {{- $job := eq $index 0 | ternary $name (printf "%s-%d" $name $index) }}
    {{- include "etcd-compatible.metadata" (dict "root" $ "name" $job "labels" $labels "annotations" (merge (dict "helm.sh/hook-weight" "1000") $hook)) | nindent 2 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 600
  template:
    {{- include "etcd-compatible.jobPod" (set $pod "node" $node) | nindent 4 }}
---
  {{- end }}
  {{- if $mayRoll }}
{{ include "etcd-compatible.rollingTakeover" (dict "root" . "live" $live "hook" $hook) }}
---
  {{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "etcd-compatible.metadata" (dict "root" . "annotations" (merge (dict "helm.sh/hook-weight" "1002") $hook)) | nindent 2 }}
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
