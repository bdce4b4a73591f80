{{- if include "etcd-compatible.rbac" . }}
  {{- $name := include "etcd-compatible.fullname" . }}
  {{- $live := include "etcd-compatible.live" . | fromJson }}
  {{- if not .Values.auth.rbac.existingSecret }}
    {{- $stored := dig "data" "etcd-root-password" "" (lookup "v1" "Secret" .Release.Namespace $name) | b64dec }}
    {{- $given := .Values.auth.rbac.rootPassword | default "" }}
    {{- if not (kindIs "string" $given) }}{{ $given = toJson $given }}{{ end }}
    {{- if and $given $stored (ne $given $stored) }}
      {{- fail (printf "\n\netcd-compatible: auth.rbac.rootPassword differs from the Secret %s, and the chart does not change passwords. Remove the value, or see \"Authentication\" in docs/bitnami.md." $name) }}
    {{- end }}
    {{- if and (not $given) (not $stored) $live.volumes (or $live.hasRoot (not $live.exists)) }}
      {{- fail (printf "\n\netcd-compatible: the PVCs of %s exist, but its Secret does not, and a random password would not match their data. Set auth.rbac.rootPassword or auth.rbac.existingSecret." $name) }}
    {{- end }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "etcd-compatible.metadata" (dict "root" .) | nindent 2 }}
type: Opaque
data:
  etcd-root-password: {{ coalesce $given $stored (randAlphaNum 24) | b64enc | toJson }}
  {{- end }}

  {{- /*
  The members' startup probe waits for the user root, which this Job adds. The command fails if the user exists, so the Job is left out where that is known
  or likely. It is not a hook, because `helm install --wait` runs hooks only after the members are ready.
  */}}
  {{- $hasData := or (eq (toString .Values.initialClusterState) "existing") (and .Release.IsUpgrade $live.volumes) }}
  {{- if not (or $live.hasRoot (and (not $live.exists) $hasData)) }}
    {{- /* The long timeout lets the command wait for the members to start. */}}
    {{- $arguments := list "--command-timeout=1h" "user" "add" "root" "--new-user-password=$(QUORATECTL_PASSWORD)" }}
    {{- $account := include "etcd-compatible.serviceAccount" . }}
    {{- $pod := include "etcd-compatible.jobPod" (dict "root" . "name" "root-user" "serviceAccount" $account "restartPolicy" "OnFailure" "arguments" $arguments) }}
---
apiVersion: batch/v1
kind: Job
metadata:
    {{- /* A Job's pod template is immutable, so another template needs another name. */}}
    {{- $name = printf "%s-root-%s" ($name | trunc 51 | trimSuffix "-") (sha256sum $pod | trunc 6) }}
    {{- include "etcd-compatible.metadata" (dict "root" . "name" $name "labels" (dict "app.kubernetes.io/component" "etcd-root-user")) | nindent 2 }}
spec:
  template:
    {{- $pod | nindent 4 }}
  {{- end }}
{{- end }}
