{{- /*
What Helm finds in the namespace, as JSON. Everything is false or zero under `helm template`.

  exists, isForeign     there is a StatefulSet, and it is not this chart's
  uid, members          its UID, and the number of its members
  ready, nodes          the number of ready pods and the pods' nodes, also if the StatefulSet was deleted without them
  hasQuorate            one of the pods is this chart's
  unlabeled             the pods without an owner that the chart's StatefulSet would not adopt
  etcdImage, etcdNode   the image of a pod that runs etcd, and its node
  peerUrl, dataDir      the StatefulSet's variables, like clientTls and usesJwt
  rbac, hasRoot         it is configured for authentication, and the user root is known to exist
  hasVolumes            it has a PVC template
  deletesVolumes        deleting it would delete the PVCs
  removesMembers        stopping a pod would remove its member
  volumes               the number of existing PVCs among those of replicaCount members
*/ -}}
{{- define "etcd-compatible.live" -}}
  {{- $name := include "etcd-compatible.fullname" . -}}
  {{- $namespace := .Release.Namespace -}}
  {{- $live := dict "volumes" 0 "ready" 0 "nodes" (list) "unlabeled" (list) -}}
  {{- $pods := list -}}
  {{- range until (min .Values.replicaCount 99 | int) -}}
    {{- with lookup "v1" "PersistentVolumeClaim" $namespace (printf "data-%s-%d" $name .) -}}
      {{- $_ := set $live "volumes" (add1 $live.volumes) -}}
      {{- range .metadata.ownerReferences }}{{ if eq .kind "StatefulSet" }}{{ $_ := set $live "deletesVolumes" true }}{{ end }}{{ end -}}
    {{- end -}}
    {{- with lookup "v1" "Pod" $namespace (printf "%s-%d" $name .) -}}
      {{- $pods = append $pods . -}}
      {{- $_ := set $live "nodes" (append $live.nodes .spec.nodeName | compact | uniq) -}}
      {{- if not .metadata.deletionTimestamp -}}
        {{- range dig "status" "conditions" list . }}{{ if and (eq .type "Ready") (eq .status "True") }}{{ $_ := set $live "ready" (add1 $live.ready) }}{{ end }}{{ end -}}
        {{- if not (or .metadata.ownerReferences (dig "metadata" "labels" "quorate.io/chart" "" .)) -}}
          {{- $_ := set $live "unlabeled" (append $live.unlabeled .metadata.name) -}}
        {{- end -}}
      {{- end -}}
      {{- $containers := toJson .spec.containers -}}
      {{- if hasPrefix "etcd-compatible-" (dig "metadata" "labels" "helm.sh/chart" "" .) -}}
        {{- $_ := set $live "hasQuorate" true -}}
      {{- else -}}
        {{- $_ := set $live "etcdImage" (first .spec.containers).image -}}
        {{- $_ := set $live "etcdNode" .spec.nodeName -}}
        {{- if contains "ETCD_ROOT_PASSWORD" $containers }}{{ $_ := set $live "hasRoot" true }}{{ end -}}
      {{- end -}}
      {{- /* The startup probe has succeeded. */ -}}
      {{- if contains "QUORATECTL_PASSWORD" $containers -}}
        {{- range dig "status" "containerStatuses" list . }}{{ if and (eq .name "etcd") .started }}{{ $_ := set $live "hasRoot" true }}{{ end }}{{ end -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- with $set := lookup "apps/v1" "StatefulSet" $namespace $name -}}
    {{- $isForeign := not (dig "spec" "selector" "matchLabels" "quorate.io/chart" "" $set) -}}
    {{- $_ := set $live "isForeign" $isForeign -}}
    {{- /* The placeholder of an interrupted takeover is replaced like etcd's StatefulSet, but describes no cluster. */ -}}
    {{- if not (dig "spec" "selector" "matchLabels" "quorate.io/placeholder" "" $set) -}}
      {{- $_ := set $live "exists" true -}}
      {{- $_ := set $live "members" $set.spec.replicas -}}
      {{- $_ := set $live "uid" $set.metadata.uid -}}
      {{- $_ := set $live "etcdImage" ($live.etcdImage | default (first $set.spec.template.spec.containers).image) -}}
      {{- $_ := set $live "serviceAccount" $set.spec.template.spec.serviceAccountName -}}
      {{- if eq (dig "spec" "persistentVolumeClaimRetentionPolicy" "whenDeleted" "" $set) "Delete" }}{{ $_ := set $live "deletesVolumes" true }}{{ end -}}
      {{- range $set.spec.volumeClaimTemplates -}}
        {{- if eq .metadata.name "data" }}{{ $_ := set $live "hasVolumes" true }}{{ end -}}
        {{- with dig "metadata" "annotations" "quorate.io/members" "" . }}{{ $_ := set $live "members" (int .) }}{{ end -}}
      {{- end -}}
      {{- range (first $set.spec.template.spec.containers).env -}}
        {{- if eq .name "ETCD_INITIAL_ADVERTISE_PEER_URLS" }}{{ $_ := set $live "peerUrl" .value }}{{ end -}}
        {{- if eq .name "ETCD_DATA_DIR" }}{{ $_ := set $live "dataDir" .value }}{{ end -}}
        {{- if eq .name "ETCD_LISTEN_CLIENT_URLS" }}{{ $_ := set $live "clientTls" (hasPrefix "https" (toString .value)) }}{{ end -}}
        {{- if eq .name "ETCD_AUTH_TOKEN" }}{{ $_ := set $live "usesJwt" (hasPrefix "jwt" (toString .value)) }}{{ end -}}
        {{- if has .name (list "ETCD_ROOT_PASSWORD" "ETCD_ROOT_PASSWORD_FILE" "QUORATECTL_PASSWORD") }}{{ $_ := set $live "rbac" true }}{{ end -}}
      {{- end -}}
      {{- /* An unfinished rolling update leaves pods that differ from the template. */ -}}
      {{- range append $pods $set.spec.template -}}
        {{- if regexMatch "prestop|member remove" ((first .spec.containers).lifecycle | toJson) }}{{ $_ := set $live "removesMembers" true }}{{ end -}}
      {{- end -}}
      {{- if and $isForeign $live.rbac }}{{ $_ := set $live "hasRoot" true }}{{ end -}}
    {{- end -}}
  {{- end -}}
  {{- toJson $live -}}
{{- end -}}
