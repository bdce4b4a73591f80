{{- /* Rejects what the chart cannot honour. Each helper prints one problem on each line, and statefulset.yaml fails with all of them. */ -}}

{{- define "etcd-compatible.valueProblems" -}}
  {{- $values := .Values -}}
  {{- $all := toJson $values | fromJson -}}
  {{- $replicas := int $values.replicaCount -}}
  {{- $rbac := include "etcd-compatible.rbac" . -}}

  {{- $noShell := "Quorate's image has no shell and none of Bitnami's scripts. Remove the value" -}}
  {{- $variables := "Set the server's flags as ETCD_* variables in extraEnvVars" -}}
  {{- $unsupported := dict
    "command" $noShell
    "lifecycleHooks" $noShell
    "diagnosticMode.enabled" $noShell
    "args" $variables
    "configuration" $variables
    "existingConfigmap" $variables
    "customStartupProbe" "The chart's startup probe allows for the conversion and enables authentication. Tune it with startupProbe"
    "startFromSnapshot.enabled" "Remove the value if the cluster already has its data. To restore a snapshot, use Quorate's operator"
    "disasterRecovery.enabled" "Remove the value, and schedule `quoratectl backup` or `quoratectl snapshot save`"
    "defrag.enabled" "Remove the value: RocksDB frees space automatically"
    "statefulset" "It belongs to Bitnami's chart before version 6. Use replicaCount, updateStrategy and podManagementPolicy"
    "securityContext" "It belongs to Bitnami's chart before version 6. Use podSecurityContext and containerSecurityContext"
    "metrics.serviceMonitor.enabled" "Use metrics.podMonitor"
  -}}
  {{- range $path, $remedy := $unsupported -}}
    {{- $value := $all -}}
    {{- range splitList "." $path }}{{ if kindIs "map" $value }}{{ $value = get $value . }}{{ else }}{{ $value = "" }}{{ end }}{{ end -}}
    {{- if $value }}
{{ $path }} is not supported. {{ $remedy }}.
    {{- end -}}
  {{- end -}}

  {{- $chown := $values.volumePermissions.image -}}
  {{- if and $values.volumePermissions.enabled (not (contains "busybox" $chown.repository)) (eq (toString $chown.tag) "1.37") (not $chown.digest) }}
volumePermissions.image.repository is {{ $chown.repository }}, but the default tag is that of busybox. Set volumePermissions.image.tag too.
  {{- end -}}

  {{- /* Values that become part of a name, a URL, a path or a list of options. */ -}}
  {{- $preset := list "(|soft|hard)" "empty, soft or hard" -}}
  {{- $file := list "[-._a-zA-Z0-9]+" "a key of a Secret" -}}
  {{- $port := list "[1-9][0-9]{0,4}" "a port" -}}
  {{- $optionalPort := list "[0-9]{0,5}" "a port" -}}
  {{- $label := list "([a-z0-9][-a-z0-9]*)?" "a DNS label" -}}
  {{- $formats := dict
    "replicaCount" (list "[1-9][0-9]?" "a number from 1 to 99")
    "nameOverride" $label
    "fullnameOverride" $label
    "clusterDomain" (list "[a-zA-Z0-9][-.a-zA-Z0-9]*" "a DNS name")
    "initialClusterState" (list "(|new|existing)" "empty, new or existing")
    "quorate.takeover" (list "(auto|rolling|swap)" "auto, rolling or swap")
    "logLevel" (list "(debug|info|warn|error|dpanic|panic|fatal)" "debug, info, warn, error, panic or fatal")
    "autoCompactionMode" (list "(|periodic|revision)" "empty, periodic or revision")
    "autoCompactionRetention" (list "([0-9]*|([0-9.]+(ns|us|ms|s|m|h))+)" "a number, or a duration such as 30m")
    "resourcesPreset" (list "(|none|nano|micro|small|medium|large|xlarge|2xlarge)" "none, nano, micro, small, medium, large, xlarge or 2xlarge")
    "terminationGracePeriodSeconds" (list "[0-9]*" "a number")
    "podManagementPolicy" (list "(Parallel|OrderedReady)" "Parallel or OrderedReady")
    "podAffinityPreset" $preset
    "podAntiAffinityPreset" $preset
    "nodeAffinityPreset.type" $preset
    "auth.token.type" (list "(jwt|simple)" "jwt or simple")
    "auth.token.signMethod" (list "[a-zA-Z0-9]+" "a JWT algorithm such as RS256")
    "auth.token.ttl" (list "([0-9.]+(ms|s|m|h))+" "a duration such as 10m")
    "auth.token.privateKey.filename" $file
    "service.type" (list "(ClusterIP|NodePort|LoadBalancer)" "ClusterIP, NodePort or LoadBalancer")
    "service.port" $optionalPort
    "service.peerPort" $optionalPort
    "service.nodePorts.clientPort" $optionalPort
    "service.nodePorts.peerPort" $optionalPort
  -}}
  {{- range list "client" "peer" "metrics" -}}
    {{- $formats = merge $formats (dict (print "containerPorts." .) $port (print "service.ports." .) $port (print "service.nodePorts." .) $optionalPort) -}}
  {{- end -}}
  {{- range list "auth.client." "auth.peer." -}}
    {{- $formats = merge $formats (dict (print . "certFilename") $file (print . "certKeyFilename") $file (print . "caFilename") (list "[-._a-zA-Z0-9]*" (last $file))) -}}
  {{- end -}}
  {{- /* The string "false" would count as true. */ -}}
  {{- range list "auth.rbac.create" "auth.rbac.enabled" "auth.rbac.allowNoneAuthentication" "auth.client.secureTransport" "auth.peer.secureTransport" "persistence.enabled" -}}
    {{- $_ := set $formats . (list "" "true or false, without quotes") -}}
  {{- end -}}
  {{- range $path, $format := $formats -}}
    {{- $value := $all -}}
    {{- range splitList "." $path }}{{ if kindIs "map" $value }}{{ $value = get $value . }}{{ end }}{{ end -}}
    {{- $text := kindIs "string" $value | ternary $value (kindIs "invalid" $value | ternary "" (toJson $value)) -}}
    {{- if not (or (regexMatch (printf "^%s$" (first $format)) $text) (and (not (first $format)) (kindIs "bool" $value))) }}
{{ $path }} must be {{ last $format }}, not {{ toJson $value }}.
    {{- end -}}
  {{- end -}}

  {{- if and $values.image.repository (not (contains "etcd" (base (toString $values.image.repository)))) }}
image.repository is not used, because parent charts set it to etcd's image. Set quorate.image.repository to {{ toJson $values.image.repository }} instead.
  {{- end -}}
  {{- if not $values.quorate.image.repository }}
quorate.image.repository must be set.
  {{- end -}}
  {{- if and $values.namespaceOverride (ne (toString $values.namespaceOverride) .Release.Namespace) }}
namespaceOverride is not supported. Install the release in that namespace.
  {{- end -}}
  {{- if and (gt $replicas 1) (eq (toString $values.podManagementPolicy) "OrderedReady") }}
podManagementPolicy must be Parallel for several members, because the first pod is not ready without a quorum.
  {{- end -}}
  {{- if and (gt $replicas 1) (not $values.persistence.enabled) }}
persistence.enabled=false requires replicaCount=1, because a member that lost its data cannot rejoin automatically.
  {{- end -}}
  {{- if and $rbac (not $values.persistence.enabled) }}
persistence.enabled=false requires auth.rbac.create=false, because a recreated pod would have no user root.
  {{- end -}}
  {{- if not (or $rbac $values.auth.rbac.allowNoneAuthentication) }}
auth.rbac.allowNoneAuthentication=false requires auth.rbac.create=true.
  {{- end -}}
  {{- $token := $values.auth.token -}}
  {{- if and $rbac $token.enabled (eq (toString $token.type) "jwt") (not $token.privateKey.existingSecret) (not (regexMatch "^[RP]S" (toString $token.signMethod))) }}
auth.token.signMethod {{ toJson $token.signMethod }} requires auth.token.privateKey.existingSecret, because the chart generates an RSA key.
  {{- end -}}
  {{- range $side := list "client" "peer" -}}
    {{- $tls := get $values.auth $side -}}
    {{- if and $tls.enableAuthentication (or $tls.useAutoTLS (not $tls.secureTransport)) }}
auth.{{ $side }}.enableAuthentication requires secureTransport=true and useAutoTLS=false, because certificates are verified with a CA.
    {{- end -}}
    {{- if and $tls.secureTransport (not $tls.useAutoTLS) (not $tls.existingSecret) }}
auth.{{ $side }}.secureTransport requires existingSecret or useAutoTLS.
    {{- end -}}
  {{- end -}}
  {{- range list "customLivenessProbe" "customReadinessProbe" -}}
    {{- if regexMatch "/opt/bitnami/(scripts|etcd/bin)|\"(/usr)?(/bin/)?(ba)?sh\"" (get $values . | toJson) }}
{{ . }} runs a shell or a script. {{ $noShell }}.
    {{- end -}}
  {{- end -}}
  {{- range (include "etcd-compatible.extraEnv" . | fromJson).items -}}
    {{- $name := toString .name -}}
    {{- if regexMatch "^(ETCD|QUORATE)_INITIAL_CLUSTER_STATE$" $name }}
extraEnvVars must not set {{ $name }}. Use initialClusterState.
    {{- else if regexMatch "^((ETCD|QUORATE)_(NAME|DATA_DIR|CONFIG_FILE|INITIAL_CLUSTER|INITIAL_ADVERTISE_PEER_URLS)|MY_(POD_NAME|POD_IP|STS_NAME)|QUORATECTL_PASSWORD)$" $name }}
extraEnvVars must not set {{ $name }}, because the chart configures the member's identity and data directory.
    {{- else if regexMatch "^ETCD_ROOT_PASSWORD(_FILE)?$" $name }}
extraEnvVars must not set {{ $name }}, which only Bitnami's scripts read. Use auth.rbac.
    {{- else if or (hasPrefix "ETCD_CFG_" $name) (and (regexMatch "^ETCD_(START_FROM_SNAPSHOT|DISASTER_RECOVERY)$" $name) (has .value (list "yes" "true"))) }}
extraEnvVars must not set {{ toJson $name }}, which only Bitnami's scripts read.
    {{- end -}}
  {{- end -}}
{{- end -}}

{{- /* Changes that would endanger the running cluster. `helm template` cannot see it, and finds none. */ -}}
{{- define "etcd-compatible.upgradeProblems" -}}
  {{- $live := include "etcd-compatible.live" . | fromJson -}}
  {{- $name := include "etcd-compatible.fullname" . -}}
  {{- $kubectl := printf "kubectl --namespace=%s" .Release.Namespace -}}
  {{- if $live.exists -}}
    {{- if and $live.members (ne (int $live.members) (int .Values.replicaCount)) }}
replicaCount is {{ int .Values.replicaCount }}, but the cluster has {{ $live.members }} members. The chart does not add or remove members: see "Change the number of members".
    {{- end -}}
    {{- $url := include "etcd-compatible.url" (list . "$(MY_POD_NAME)" "peer") -}}
    {{- if and $live.peerUrl (ne $live.peerUrl $url) }}
The peer URLs would change from {{ $live.peerUrl }} to {{ $url }}. Keep auth.peer.secureTransport, containerPorts.peer and clusterDomain unchanged.
    {{- end -}}
    {{- if and $live.rbac (not (include "etcd-compatible.rbac" .)) }}
The cluster has authentication, and the chart does not disable it. Set auth.rbac.create=true, or see "Authentication".
    {{- end -}}
    {{- if and $live.hasVolumes (not .Values.persistence.enabled) }}
persistence.enabled is false, but the cluster stores its data in PVCs. Set it to true.
    {{- end -}}
  {{- end -}}
  {{- if and $live.exists $live.isForeign -}}
    {{- if not $live.hasVolumes }}
The running etcd has no PVCs, so the takeover would lose its data. To accept that, run: {{ $kubectl }} delete statefulset {{ $name }}
    {{- end -}}
    {{- if and $live.dataDir (ne $live.dataDir "/bitnami/etcd/data") }}
The running etcd stores its data in {{ toJson $live.dataDir }}, and only /bitnami/etcd/data can be taken over.
    {{- end -}}
    {{- if $live.deletesVolumes }}
The takeover replaces the StatefulSet, which would delete its PVCs. First set persistentVolumeClaimRetentionPolicy.whenDeleted=Retain with Bitnami's chart.
    {{- end -}}
    {{- if $live.removesMembers }}
etcd's pods have a preStop hook that removes their member from the cluster, so Quorate could not continue as that member. Remove the hook first: {{ $kubectl }} patch statefulset {{ $name }} --type=json --patch='[{"op":"remove","path":"/spec/template/spec/containers/0/lifecycle"}]' && {{ $kubectl }} rollout status statefulset {{ $name }}
    {{- end -}}
    {{- $reason := include "etcd-compatible.swapReason" (list . $live) -}}
    {{- if and $reason (eq .Values.quorate.takeover "rolling") }}
A rolling takeover is not possible, because {{ $reason }}. Change that, or accept a short downtime with quorate.takeover=swap.
    {{- end -}}
    {{- if lt (int $live.ready) (min $live.members .Values.replicaCount) }}
Only {{ $live.ready }} of etcd's {{ $live.members }} pods are ready. Repair the cluster before the takeover, or stop it yourself: see "Argo CD and helm template".
    {{- end -}}
  {{- end -}}
  {{- with $live.unlabeled }}
etcd's pods have no StatefulSet, and lack the labels by which the chart's would adopt them. For a rolling takeover, run: {{ $kubectl }} label pods {{ join " " . }} {{ include "etcd-compatible.adoptionLabels" $ }}
  {{- end -}}
{{- end -}}
