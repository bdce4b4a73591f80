{{- /* The choice between a rolling takeover and a swap, as far as the values and the StatefulSet decide it. takeover.yaml checks the running etcd. */ -}}

{{- /* The selector of the chart's StatefulSet. statefulset.yaml explains the additional label. */ -}}
{{- define "etcd-compatible.ownSelector" -}}
  {{- include "etcd-compatible.selector" . | fromJson | merge (dict "quorate.io/chart" "etcd-compatible") | toJson -}}
{{- end -}}

{{- /* The same, as arguments of `kubectl label`. */ -}}
{{- define "etcd-compatible.adoptionLabels" -}}
  {{- $labels := list -}}
  {{- range $key, $value := include "etcd-compatible.ownSelector" . | fromJson }}{{ $labels = append $labels (printf "%s=%s" $key $value) }}{{ end -}}
  {{- join " " $labels -}}
{{- end -}}

{{- /* Why etcd's pods cannot be replaced one at a time, from (list ROOT LIVE). Empty if only etcd's release can prevent that. */ -}}
{{- define "etcd-compatible.swapReason" -}}
  {{- $values := (first .).Values -}}
  {{- $live := last . -}}
  {{- $rbac := include "etcd-compatible.rbac" (first .) -}}
  {{- $usesJwt := and $values.auth.token.enabled (eq (toString $values.auth.token.type) "jwt") -}}
  {{- $strategy := include "etcd-compatible.structure" (list (first .) $values.updateStrategy) | fromJson -}}
  {{- if eq $values.quorate.takeover "swap" -}}
    quorate.takeover is swap
  {{- else if lt (int $values.replicaCount) 3 -}}
    a cluster of fewer than three members has no quorum while one restarts
  {{- else if ne (($strategy.rollingUpdate | default dict).maxUnavailable | default 1 | toString) "1" -}}
    updateStrategy.rollingUpdate.maxUnavailable is not 1
  {{- else if ne (empty $live.clientTls) (empty $values.auth.client.secureTransport) -}}
    auth.client.secureTransport differs from etcd's setting
  {{- else if and $rbac (not $live.rbac) -}}
    etcd's pods are not configured for authentication, but auth.rbac enables it
  {{- else if and $rbac (ne (empty $live.usesJwt) (empty $usesJwt)) -}}
    auth.token.type differs from etcd's, so the members would reject each other's tokens
  {{- end -}}
{{- end -}}

{{- /* The prefix of the hooks' names. */ -}}
{{- define "etcd-compatible.takeoverName" -}}
  {{- printf "%s-takeover" (include "etcd-compatible.fullname" . | trunc 45 | trimSuffix "-") -}}
{{- end -}}

{{- /* The command that runs a script of files/ with the copy of bash, from (list ROOT NAME ARGUMENT...). Kubernetes turns $$ into $. */ -}}
{{- define "etcd-compatible.script" -}}
  {{- $script := (first .).Files.Get (printf "files/%s.sh" (index . 1)) | replace "$" "$$" -}}
  {{- concat (list "/takeover/loader" "--library-path" "/takeover" "/takeover/bash" "-c" $script) (rest .) | toJson -}}
{{- end -}}

{{- /* The Job that prepares a rolling takeover, with its RBAC permissions, from a dict with root, live and hook. */ -}}
{{- define "etcd-compatible.rollingTakeover" -}}
  {{- $root := .root -}}
  {{- $name := include "etcd-compatible.takeoverName" $root -}}
  {{- $fullname := include "etcd-compatible.fullname" $root -}}
  {{- $pods := list -}}
  {{- $endpoints := list -}}
  {{- range until (min $root.Values.replicaCount 99 | int) -}}
    {{- $pods = append $pods (printf "%s-%d" $fullname .) -}}
    {{- $endpoints = append $endpoints (include "etcd-compatible.url" (list $root (last $pods) "client")) -}}
  {{- end -}}
  {{- $metadata := include "etcd-compatible.metadata" (dict "root" $root "name" $name "annotations" (merge (dict "helm.sh/hook-weight" "999") .hook)) -}}
  {{- $secrets := dict -}}
  {{- if include "etcd-compatible.tlsFile" (list $root "client" "ca") }}{{ $_ := set $secrets "client" $root.Values.auth.client.existingSecret }}{{ end -}}
  {{- $fields := printf "%s\n%s" (include "etcd-compatible.containerFields" $root) (include "etcd-compatible.jobResources" $root) | fromYaml -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- $metadata | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- $metadata | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [pods], resourceNames: {{ toJson $pods }}, verbs: [get, patch]}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ toJson $fullname }}], verbs: [get, list, watch, delete]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- $metadata | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ toJson $name }}}
subjects: [{kind: ServiceAccount, name: {{ toJson $name }}, namespace: {{ toJson $root.Release.Namespace }}}]
---
apiVersion: batch/v1
kind: Job
metadata:
  {{- /* The Job stays for a day, because its log explains the choice. */}}
  {{- $annotations := dict "helm.sh/hook-weight" "1001" "helm.sh/hook-delete-policy" "before-hook-creation" "helm.sh/hook-output-log-policy" "hook-failed" }}
  {{- $labels := dict "app.kubernetes.io/component" "etcd-takeover" }}
  {{- include "etcd-compatible.metadata" (dict "root" $root "name" $name "labels" $labels "annotations" (merge $annotations .hook)) | nindent 2 }}
spec:
  backoffLimit: 0
  activeDeadlineSeconds: 1800
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      {{- $client := dict (print $fullname "-client") "true" "sidecar.istio.io/inject" "false" }}
      labels: {{ include "etcd-compatible.labels" (list $root (include "etcd-compatible.jobSelector" $root | fromJson) $labels $client) }}
    spec:
      {{- include "etcd-compatible.podFields" $root | trim | nindent 6 }}
      serviceAccountName: {{ toJson $name }}
      restartPolicy: Never
      {{- /* etcd's image may no longer be in its registry. */}}
      {{- with .live.etcdNode }}
      affinity: {{ include "etcd-compatible.onNode" . }}
      {{- end }}
      initContainers:
        - name: copy-shell
          {{- merge (dict "image" .live.etcdImage "imagePullPolicy" "IfNotPresent") $fields | toYaml | nindent 10 }}
          command: [bash, -c, {{ $root.Files.Get "files/copy-shell.sh" | replace "$" "$$" | toJson }}]
          volumeMounts: [{name: takeover, mountPath: /takeover}]
        - name: choose
          {{- toYaml $fields | nindent 10 }}
          {{- $ctl := without (include "etcd-compatible.quoratectl" (list $root "all" "--command-timeout=30s") | fromJsonArray) "--endpoints=all" }}
          command: {{ include "etcd-compatible.script" (concat (list $root "choose") $ctl) }}
          env:
            - {name: ENDPOINTS, value: {{ join "," $endpoints | toJson }}}
            {{- if include "etcd-compatible.rbac" $root }}
            - {{ include "etcd-compatible.passwordEnv" $root }}
            {{- end }}
          volumeMounts:
            - {name: takeover, mountPath: /takeover}
            {{- include "etcd-compatible.secretFiles" (list $root "mount" $secrets) | trim | nindent 12 }}
      containers:
        - name: orphan
          {{- merge (dict "image" (include "etcd-compatible.image" (list $root $root.Values.quorate.kubectlImage) | trimAll "\"")) $fields | toYaml | nindent 10 }}
          command: {{ include "etcd-compatible.script" (concat (list $root "orphan") (include "etcd-compatible.adoptionLabels" $root | splitList " ")) }}
          env:
            - {name: HOME, value: /takeover}
            - {name: TAKEOVER, value: {{ toJson $root.Values.quorate.takeover }}}
            - {name: PODS, value: {{ join " " $pods | toJson }}}
            - {name: STATEFULSET, value: {{ toJson $fullname }}}
            - {name: STATEFULSET_UID, value: {{ toJson .live.uid }}}
          volumeMounts: [{name: takeover, mountPath: /takeover}]
      volumes:
        - {name: takeover, emptyDir: {}}
        {{- include "etcd-compatible.secretFiles" (list $root "volume" $secrets) | trim | nindent 8 }}
{{- end -}}
