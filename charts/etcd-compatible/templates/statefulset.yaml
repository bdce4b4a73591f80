{{- $problems := include "etcd-compatible.valueProblems" . | default (include "etcd-compatible.upgradeProblems" .) }}
{{- if $problems }}
  {{- fail (printf "\n\netcd-compatible cannot apply these values (docs/bitnami.md in Quorate's manual):%s" (replace "\n" "\n- " $problems)) }}
{{- end }}
{{- $secrets := dict }}
{{- range $side := list "client" "peer" }}
  {{- if include "etcd-compatible.tlsFile" (list $ $side "cert") }}{{ $_ := set $secrets $side (get $.Values.auth $side).existingSecret }}{{ end }}
{{- end }}
{{- $annotations := dict }}

{{- /* The JWT key is generated here, because the pods must restart together with a change of it. */}}
{{- $token := .Values.auth.token }}
{{- if and $token.enabled (eq $token.type "jwt") }}
  {{- $name := include "etcd-compatible.suffixed" (list . "jwt-token") }}
  {{- $key := dig "data" $token.privateKey.filename "" (lookup "v1" "Secret" .Release.Namespace $name) }}
  {{- if $token.privateKey.existingSecret }}
    {{- $_ := set $secrets "token" $token.privateKey.existingSecret }}
  {{- else if or $key (include "etcd-compatible.rbac" .) }}
    {{- if not $key }}{{ $key = genPrivateKey "rsa" | b64enc }}{{ end }}
    {{- $_ := set $secrets "token" $name }}
    {{- $_ := set $annotations "checksum/token-secret" (sha256sum $key) }}
apiVersion: v1
kind: Secret
metadata:
  {{- include "etcd-compatible.metadata" (dict "root" . "name" $name) | nindent 2 }}
type: Opaque
data: {{ dict $token.privateKey.filename $key | toJson }}
---
  {{- end }}
{{- end }}

{{- /*
Invariant: the selector differs from that of Bitnami's chart. Kubernetes therefore rejects a rollback that would run Bitnami's scripts, which
delete data directories, on converted volumes. The selector is immutable, so takeover.yaml replaces the StatefulSet.
*/}}
{{- $selector := include "etcd-compatible.ownSelector" . | fromJson }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- include "etcd-compatible.metadata" (dict "root" .) | nindent 2 }}
spec:
  replicas: {{ int .Values.replicaCount }}
  serviceName: {{ include "etcd-compatible.suffixed" (list . "headless") | toJson }}
  podManagementPolicy: {{ toJson .Values.podManagementPolicy }}
  updateStrategy: {{ include "etcd-compatible.structure" (list . .Values.updateStrategy) }}
  selector:
    matchLabels: {{ toJson $selector }}
  template:
    metadata:
      labels: {{ include "etcd-compatible.labels" (list . .Values.podLabels $selector) }}
      annotations: {{ include "etcd-compatible.strings" (list . (and .Values.metrics.enabled .Values.metrics.podAnnotations) .Values.podAnnotations $annotations) }}
    spec:
      {{- include "etcd-compatible.podFields" . | trim | nindent 6 }}
      serviceAccountName: {{ include "etcd-compatible.serviceAccount" . | toJson }}
      automountServiceAccountToken: {{ toJson .Values.automountServiceAccountToken }}
      affinity: {{ include "etcd-compatible.affinity" . }}
      {{- with .Values.terminationGracePeriodSeconds }}
      terminationGracePeriodSeconds: {{ int . }}
      {{- end }}
      {{- include "etcd-compatible.fields" (list . .Values "topologySpreadConstraints" "shareProcessNamespace") | nindent 6 }}
      {{- $permissions := and .Values.volumePermissions.enabled .Values.persistence.enabled }}
      {{- if or .Values.initContainers $permissions }}
      initContainers:
        {{- include "etcd-compatible.items" (list . .Values.initContainers) | nindent 8 }}
        {{- if $permissions }}
        - name: volume-permissions
          image: {{ include "etcd-compatible.image" (list . .Values.volumePermissions.image) }}
          imagePullPolicy: {{ toJson .Values.volumePermissions.image.pullPolicy }}
          {{- $user := .Values.containerSecurityContext.enabled | empty | ternary "" .Values.containerSecurityContext.runAsUser | default .Values.podSecurityContext.runAsUser }}
          command: [chown, -R, "{{ $user | default 1001 | int }}:{{ int .Values.podSecurityContext.fsGroup }}", /bitnami/etcd]
          securityContext: {runAsUser: 0, runAsNonRoot: false}
          {{- include "etcd-compatible.fields" (list . .Values.volumePermissions "resources") | nindent 10 }}
          volumeMounts: [{name: data, mountPath: /bitnami/etcd}]
        {{- end }}
      {{- end }}
      containers:
        - name: etcd
          {{- include "etcd-compatible.containerFields" . | nindent 10 }}
          resources: {{ include "etcd-compatible.resources" . }}
          env:
            {{- include "etcd-compatible.env" (list . (hasKey $secrets "token")) | nindent 12 }}
          {{- if or .Values.extraEnvVarsCM .Values.extraEnvVarsSecret }}
          envFrom:
            {{- with .Values.extraEnvVarsCM }}
            - configMapRef: {name: {{ include "etcd-compatible.json" (list $ .) }}}
            {{- end }}
            {{- with .Values.extraEnvVarsSecret }}
            - secretRef: {name: {{ include "etcd-compatible.json" (list $ .) }}}
            {{- end }}
          {{- end }}
          ports:
            - {name: client, containerPort: {{ int .Values.containerPorts.client }}}
            - {name: peer, containerPort: {{ int .Values.containerPorts.peer }}}
            {{- if .Values.metrics.useSeparateEndpoint }}
            - {name: metrics, containerPort: {{ int .Values.containerPorts.metrics }}}
            {{- end }}
          {{- include "etcd-compatible.probes" . | nindent 10 }}
          volumeMounts:
            - {name: data, mountPath: /bitnami/etcd}
            - {name: empty-dir, mountPath: /tmp, subPath: tmp-dir}
            {{- include "etcd-compatible.secretFiles" (list . "mount" $secrets) | trim | nindent 12 }}
            {{- include "etcd-compatible.items" (list . .Values.extraVolumeMounts) | nindent 12 }}
        {{- include "etcd-compatible.items" (list . .Values.sidecars) | nindent 8 }}
      volumes:
        - {name: empty-dir, emptyDir: {}}
        {{- if not .Values.persistence.enabled }}
        - {name: data, emptyDir: {}}
        {{- end }}
        {{- include "etcd-compatible.secretFiles" (list . "volume" $secrets) | trim | nindent 8 }}
        {{- include "etcd-compatible.items" (list . .Values.extraVolumes) | nindent 8 }}
  {{- if .Values.persistence.enabled }}
    {{- if .Values.persistentVolumeClaimRetentionPolicy.enabled }}
  persistentVolumeClaimRetentionPolicy: {{ pick .Values.persistentVolumeClaimRetentionPolicy "whenDeleted" "whenScaled" | toJson }}
    {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        {{- /* This field is immutable, so Kubernetes rejects a new replicaCount even where the chart cannot see the cluster. */}}
        annotations: {{ include "etcd-compatible.strings" (list . .Values.persistence.annotations (dict "quorate.io/members" (int .Values.replicaCount))) }}
        {{- with .Values.persistence.labels }}
        labels: {{ include "etcd-compatible.strings" (list $ .) }}
        {{- end }}
      spec:
        {{- include "etcd-compatible.fields" (list . .Values.persistence "accessModes" "selector") | nindent 8 }}
        resources: {requests: {storage: {{ include "etcd-compatible.json" (list . .Values.persistence.size) }}}}
        {{- $global := .Values.global | default dict }}
        {{- with coalesce $global.storageClass .Values.persistence.storageClass $global.defaultStorageClass }}
        storageClassName: {{ include "etcd-compatible.text" (list $ (eq (toString .) "-" | ternary "" .)) | toJson }}
        {{- end }}
    {{- include "etcd-compatible.items" (list . .Values.extraVolumeClaimTemplates) | nindent 4 }}
  {{- end }}
