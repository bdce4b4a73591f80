{{- /* The parts that the pods of the StatefulSet and of the Jobs share, and the members' variables, probes and affinity. */ -}}

{{- /* (list ROOT IMAGE) */ -}}
{{- define "etcd-compatible.image" -}}
  {{- $root := first . -}}
  {{- $image := last . -}}
  {{- $registry := ($root.Values.global | default dict).imageRegistry | default $image.registry -}}
  {{- $tag := include "etcd-compatible.text" (list $root ($image.tag | default $root.Chart.AppVersion)) -}}
  {{- $version := empty $image.digest | ternary (printf ":%s" $tag) (printf "@%s" $image.digest) -}}
  {{- print (list $registry $image.repository | compact | join "/") $version | toJson -}}
{{- end -}}

{{- /* (list ROOT CONTEXT DEFAULTS). OpenShift assigns the IDs itself. */ -}}
{{- define "etcd-compatible.securityContext" -}}
  {{- $root := first . -}}
  {{- $context := deepCopy (last .) -}}
  {{- if (index . 1).enabled -}}
    {{- range $key, $value := omit (index . 1) "enabled" }}{{ $_ := set $context $key $value }}{{ end -}}
  {{- end -}}
  {{- $adapt := dig "compatibility" "openshift" "adaptSecurityContext" "auto" (deepCopy ($root.Values.global | default dict) | merge dict) -}}
  {{- if or (eq $adapt "force") (and (eq $adapt "auto") ($root.Capabilities.APIVersions.Has "security.openshift.io/v1")) -}}
    {{- $context = omit $context "runAsUser" "runAsGroup" "fsGroup" -}}
  {{- end -}}
  {{- toJson $context -}}
{{- end -}}

{{- define "etcd-compatible.podFields" -}}
  {{- $secrets := list -}}
  {{- $global := .Values.global | default dict -}}
  {{- range concat ($global.imagePullSecrets | default list) (.Values.image.pullSecrets | default list) (.Values.volumePermissions.image.pullSecrets | default list) -}}
    {{- if kindIs "map" . }}{{ $secrets = append $secrets . }}{{ else }}{{ $secrets = append $secrets (dict "name" .) }}{{ end -}}
  {{- end -}}
{{- /* A Service named etcd would otherwise add variables such as ETCD_PORT. */ -}}
enableServiceLinks: false
securityContext: {{ include "etcd-compatible.securityContext" (list . .Values.podSecurityContext (dict "runAsUser" 1001)) }}
  {{- with uniq $secrets }}
imagePullSecrets: {{ include "etcd-compatible.json" (list $ .) }}
  {{- end }}
{{ include "etcd-compatible.fields" (list . .Values "nodeSelector" "tolerations" "priorityClassName" "runtimeClassName" "schedulerName" "hostAliases") }}
{{- end -}}

{{- define "etcd-compatible.containerFields" -}}
image: {{ include "etcd-compatible.image" (list . .Values.quorate.image) }}
imagePullPolicy: {{ toJson .Values.image.pullPolicy }}
{{- /* Only the image's own user can enter its working directory. */}}
workingDir: /
securityContext: {{ include "etcd-compatible.securityContext" (list . .Values.containerSecurityContext dict) }}
{{- end -}}

{{- /* The Jobs run one short command. Limits are set because a ResourceQuota may require them. */ -}}
{{- define "etcd-compatible.jobResources" -}}
resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {cpu: 500m, memory: 128Mi}}
{{- end -}}

{{- /* The CPU request, memory request, CPU limit and memory limit of each resourcesPreset. */ -}}
{{- define "etcd-compatible.presets" -}}
nano: [100m, 128Mi, 150m, 192Mi]
micro: [250m, 256Mi, 375m, 384Mi]
small: [500m, 512Mi, 750m, 768Mi]
medium: [500m, 1Gi, 750m, 1536Mi]
large: [1000m, 2Gi, 1500m, 3Gi]
xlarge: [2000m, 4Gi, 3000m, 6Gi]
2xlarge: [4000m, 8Gi, 6000m, 12Gi]
{{- end -}}

{{- define "etcd-compatible.resources" -}}
  {{- $preset := get (include "etcd-compatible.presets" . | fromYaml) (toString .Values.resourcesPreset) -}}
  {{- if or .Values.resources (not $preset) -}}
    {{- include "etcd-compatible.structure" (list . (.Values.resources | default dict)) -}}
  {{- else -}}
    {{- dict "requests" (dict "cpu" (index $preset 0) "memory" (index $preset 1)) "limits" (dict "cpu" (index $preset 2) "memory" (index $preset 3)) | toJson -}}
  {{- end -}}
{{- end -}}

{{- /* The variable from which quoratectl reads the password of --user. */ -}}
{{- define "etcd-compatible.passwordEnv" -}}
  {{- $ref := dict "name" (include "etcd-compatible.passwordSecret" .) "key" (include "etcd-compatible.passwordKey" .) -}}
  {{- dict "name" "QUORATECTL_PASSWORD" "valueFrom" (dict "secretKeyRef" $ref) | toJson -}}
{{- end -}}

{{- /*
A quoratectl command as JSON, from (list ROOT ENDPOINTS ARGUMENT...). Empty ENDPOINTS means the pod's own member. The server's certificate is not verified
there, because it need not name the loopback address, nor without a CA.
*/ -}}
{{- define "etcd-compatible.quoratectl" -}}
  {{- $root := first . -}}
  {{- $isSecure := not (empty $root.Values.auth.client.secureTransport) -}}
  {{- $own := printf "%s://127.0.0.1:%d" ($isSecure | ternary "https" "http") (int $root.Values.containerPorts.client) -}}
  {{- $command := list "/usr/bin/quoratectl" (printf "--endpoints=%s" (index . 1 | default $own)) -}}
  {{- $ca := include "etcd-compatible.tlsFile" (list $root "client" "ca") -}}
  {{- if $ca -}}
    {{- range list "cert" "key" }}{{ $command = append $command (printf "--%s=%s" . (include "etcd-compatible.tlsFile" (list $root "client" .))) }}{{ end -}}
  {{- end -}}
  {{- if and $ca (index . 1) -}}
    {{- $command = append $command (printf "--cacert=%s" $ca) -}}
  {{- else if $isSecure -}}
    {{- $command = append $command "--insecure-skip-tls-verify" -}}
  {{- end -}}
  {{- if include "etcd-compatible.rbac" $root }}{{ $command = append $command "--user=root" }}{{ end -}}
  {{- concat $command (slice . 2) | toJson -}}
{{- end -}}

{{- /* extraEnvVars as JSON {"items": […]}, with every value as a string. */ -}}
{{- define "etcd-compatible.extraEnv" -}}
  {{- $env := printf "{\"items\": %s}" (include "etcd-compatible.structure" (list . (.Values.extraEnvVars | default list))) | fromJson -}}
  {{- range $env.items -}}
    {{- if not (or (kindIs "string" .value) (kindIs "invalid" .value)) }}{{ $_ := set . "value" (toJson .value) }}{{ end -}}
  {{- end -}}
  {{- toJson $env -}}
{{- end -}}

{{- /* The members' variables, from (list ROOT USES-JWT). A variable in extraEnvVars replaces the chart's. */ -}}
{{- define "etcd-compatible.env" -}}
  {{- $root := first . -}}
  {{- $values := $root.Values -}}
  {{- $name := include "etcd-compatible.fullname" $root -}}
  {{- $env := dict "ETCD_NAME" "$(MY_POD_NAME)" "ETCD_DATA_DIR" "/bitnami/etcd/data" -}}
  {{- $_ := set $env "ETCD_LOG_LEVEL" (empty $values.image.debug | ternary $values.logLevel "debug") -}}
  {{- range $variable, $value := dict "AUTO_COMPACTION_MODE" $values.autoCompactionMode "AUTO_COMPACTION_RETENTION" $values.autoCompactionRetention "INITIAL_CLUSTER_TOKEN" $values.initialClusterToken -}}
    {{- $_ := set $env (print "ETCD_" $variable) (include "etcd-compatible.text" (list $root $value) | replace "$" "$$") -}}
  {{- end -}}
  {{- range $side, $prefix := dict "client" "ETCD_" "peer" "ETCD_PEER_" -}}
    {{- $tls := get $values.auth $side -}}
    {{- $scheme := empty $tls.secureTransport | ternary "http" "https" -}}
    {{- $_ := set $env (printf "ETCD_LISTEN_%s_URLS" (upper $side)) (printf "%s://0.0.0.0:%d" $scheme (get $values.containerPorts $side | int)) -}}
    {{- range $file, $variable := dict "cert" "CERT_FILE" "key" "KEY_FILE" "ca" "TRUSTED_CA_FILE" -}}
      {{- $_ := set $env (print $prefix $variable) (include "etcd-compatible.tlsFile" (list $root $side $file)) -}}
    {{- end -}}
    {{- if and $tls.secureTransport $tls.useAutoTLS }}{{ $_ := set $env (print $prefix "AUTO_TLS") "true" }}{{ end -}}
    {{- if $tls.enableAuthentication }}{{ $_ := set $env (print $prefix "CLIENT_CERT_AUTH") "true" }}{{ end -}}
  {{- end -}}
  {{- $clientUrls := include "etcd-compatible.url" (list $root "$(MY_POD_NAME)" "client") -}}
  {{- if $values.service.enabled -}}
    {{- $scheme := splitList ":" $clientUrls | first -}}
    {{- $clientUrls = printf "%s,%s://%s.%s.svc.%s:%s" $clientUrls $scheme $name $root.Release.Namespace $values.clusterDomain (include "etcd-compatible.servicePort" $root) -}}
  {{- end -}}
  {{- $_ := set $env "ETCD_ADVERTISE_CLIENT_URLS" $clientUrls -}}
  {{- $_ := set $env "ETCD_INITIAL_ADVERTISE_PEER_URLS" (include "etcd-compatible.url" (list $root "$(MY_POD_NAME)" "peer")) -}}
  {{- if $values.metrics.useSeparateEndpoint -}}
    {{- $_ := set $env "ETCD_LISTEN_METRICS_URLS" (printf "http://0.0.0.0:%d" (int $values.containerPorts.metrics)) -}}
  {{- end -}}
  {{- if last . -}}
    {{- $token := $values.auth.token -}}
    {{- $_ := set $env "ETCD_AUTH_TOKEN" (printf "jwt,priv-key=/opt/bitnami/etcd/certs/token/%s,sign-method=%s,ttl=%s" $token.privateKey.filename $token.signMethod $token.ttl) -}}
  {{- end -}}
  {{- /* The member supplies the endpoints, so that scaling changes no pod. */ -}}
  {{- $ctl := without (include "etcd-compatible.quoratectl" (list $root "others") | fromJsonArray) "--endpoints=others" -}}
  {{- if $values.quorate.replaceLostMembers }}{{ $_ := set $env "QUORATE_REPLACE_LOST_MEMBER" (join " " $ctl) }}{{ end -}}
  {{- $extra := (include "etcd-compatible.extraEnv" $root | fromJson).items -}}
  {{- $keys := dict "ETCD_INITIAL_CLUSTER" "initial-cluster" "ETCD_INITIAL_CLUSTER_STATE" "initial-cluster-state" "QUORATE_MIXED_CLUSTER" "mixed-cluster" "QUORATE_SWAP_WAIT" "swap-wait" -}}
  {{- range $extra }}{{ $_ := unset $env .name }}{{ $_ := unset $keys .name }}{{ end -}}
- {name: MY_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
- {name: MY_POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
- {name: MY_STS_NAME, value: {{ toJson $name }}}
  {{- range $variable, $value := $env }}
    {{- if $value }}
- {name: {{ $variable }}, value: {{ toJson $value }}}
    {{- end }}
  {{- end }}
  {{- range $variable, $key := $keys }}
- {name: {{ $variable }}, valueFrom: {configMapKeyRef: {name: {{ include "etcd-compatible.suffixed" (list $root "members") | toJson }}, key: {{ $key }}}}}
  {{- end }}
  {{- if include "etcd-compatible.rbac" $root }}
- {{ include "etcd-compatible.passwordEnv" $root }}
  {{- end }}
  {{- range $extra }}
- {{ toJson . }}
  {{- end }}
{{- end -}}

{{- /*
The startup probe is a linearizable read or a write, so a rolling update continues only after the member has caught up, whatever the readiness probe is.
With authentication it enables that, which is idempotent and fails until the user root exists. A member is therefore never ready without authentication.
The kubelet has no client certificate, so with mTLS and no metrics listener the other probes check only the port.
No later probe logs in, so that changing the password cannot make all members unready.
*/ -}}
{{- define "etcd-compatible.probes" -}}
  {{- $http := dict "port" "client" "scheme" (empty .Values.auth.client.secureTransport | ternary "HTTP" "HTTPS") -}}
  {{- if .Values.metrics.useSeparateEndpoint }}{{ $http = dict "port" "metrics" "scheme" "HTTP" }}{{ end -}}
  {{- $live := dict "httpGet" (merge (dict "path" "/livez") $http) -}}
  {{- $ready := dict "httpGet" (merge (dict "path" "/readyz?exclude=linearizable_read") $http) -}}
  {{- $started := dict "httpGet" (merge (dict "path" "/readyz/linearizable_read") $http) -}}
  {{- if and (include "etcd-compatible.tlsFile" (list . "client" "ca")) (not .Values.metrics.useSeparateEndpoint) -}}
    {{- $live = dict "tcpSocket" (dict "port" "client") -}}
    {{- $ready = $live -}}
    {{- $started = dict "exec" (dict "command" (include "etcd-compatible.quoratectl" (list . "" "get" "health" "--keys-only") | fromJsonArray)) -}}
  {{- end -}}
  {{- if include "etcd-compatible.rbac" . -}}
    {{- $started = dict "exec" (dict "command" (include "etcd-compatible.quoratectl" (list . "" "auth" "enable") | fromJsonArray)) -}}
  {{- end -}}
startupProbe: {{ merge (dict) $started (omit .Values.startupProbe "enabled") | toJson }}
  {{- range $probe, $action := dict "liveness" $live "readiness" $ready }}
    {{- $settings := get $.Values (print $probe "Probe") }}
    {{- with get $.Values (print "custom" (title $probe) "Probe") }}
{{ $probe }}Probe: {{ include "etcd-compatible.structure" (list $ .) }}
    {{- else }}
      {{- if $settings.enabled }}
{{ $probe }}Probe: {{ merge (dict) $action (omit $settings "enabled") | toJson }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end -}}

{{- define "etcd-compatible.affinity" -}}
  {{- $affinity := dict -}}
  {{- $required := "requiredDuringSchedulingIgnoredDuringExecution" -}}
  {{- $preferred := "preferredDuringSchedulingIgnoredDuringExecution" -}}
  {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (include "etcd-compatible.selector" . | fromJson)) -}}
  {{- $presets := dict "hard" (dict $required (list $term)) "soft" (dict $preferred (list (dict "weight" 1 "podAffinityTerm" $term))) -}}
  {{- with .Values.podAffinityPreset }}{{ $_ := set $affinity "podAffinity" (get $presets .) }}{{ end -}}
  {{- with .Values.podAntiAffinityPreset }}{{ $_ := set $affinity "podAntiAffinity" (get $presets .) }}{{ end -}}
  {{- $node := .Values.nodeAffinityPreset -}}
  {{- $term = dict "matchExpressions" (list (dict "key" $node.key "operator" "In" "values" (toStrings $node.values))) -}}
  {{- $presets = dict "hard" (dict $required (dict "nodeSelectorTerms" (list $term))) "soft" (dict $preferred (list (dict "weight" 1 "preference" $term))) -}}
  {{- with $node.type }}{{ $_ := set $affinity "nodeAffinity" (get $presets .) }}{{ end -}}
  {{- include "etcd-compatible.structure" (list . (.Values.affinity | default $affinity)) -}}
{{- end -}}

{{- /* The affinity of a pod that must run on the node with this name. */ -}}
{{- define "etcd-compatible.onNode" -}}
{nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [{{ toJson . }}]}]}]}}}
{{- end -}}

{{- /* The volumes and mounts of Secrets, from (list ROOT volume|mount (dict DIRECTORY SECRET)). */ -}}
{{- define "etcd-compatible.secretFiles" -}}
  {{- range $directory, $secret := last . }}
    {{- if eq (index $ 1) "volume" }}
- {name: etcd-{{ $directory }}-certs, secret: {secretName: {{ include "etcd-compatible.json" (list (first $) $secret) }}}}
    {{- else }}
- {name: etcd-{{ $directory }}-certs, mountPath: /opt/bitnami/etcd/certs/{{ $directory }}, readOnly: true}
    {{- end }}
  {{- end }}
{{- end -}}

{{- /*
The pod template of a Job that runs one quoratectl command against the members, from a dict with root, name, serviceAccount, restartPolicy, arguments and
optionally labels, node, images and anonymous. Without arguments, it only runs the server's binary. Each of the images is pulled and run first.
*/ -}}
{{- define "etcd-compatible.jobPod" -}}
  {{- $root := .root -}}
  {{- $fullname := include "etcd-compatible.fullname" $root -}}
  {{- $labels := dict "app.kubernetes.io/component" (print "etcd-" .name) (print $fullname "-client") "true" | merge (include "etcd-compatible.jobSelector" $root | fromJson) -}}
  {{- $secrets := dict -}}
  {{- if and .arguments (include "etcd-compatible.tlsFile" (list $root "client" "ca")) -}}
    {{- $_ := set $secrets "client" $root.Values.auth.client.existingSecret -}}
  {{- end -}}
  {{- $endpoints := list -}}
  {{- range until (min $root.Values.replicaCount 99 | int) -}}
    {{- $endpoints = append $endpoints (include "etcd-compatible.url" (list $root (printf "%s-%d" $fullname .) "client")) -}}
  {{- end -}}
metadata:
  labels: {{ include "etcd-compatible.labels" (list $root $labels .labels) }}
spec:
  {{- include "etcd-compatible.podFields" $root | trim | nindent 2 }}
  serviceAccountName: {{ toJson .serviceAccount }}
  automountServiceAccountToken: false
  restartPolicy: {{ .restartPolicy }}
  {{- with .node }}
  affinity: {{ include "etcd-compatible.onNode" . }}
  {{- end }}
  {{- if .images }}
  initContainers:
    - name: copy-loader
      {{- include "etcd-compatible.containerFields" $root | nindent 6 }}
      {{- include "etcd-compatible.jobResources" $root | nindent 6 }}
      command: [/usr/bin/quoratectl, --copy-loader=/image-check/loader]
      volumeMounts: [{name: image-check, mountPath: /image-check}]
    {{- range $index, $image := .images }}
    - name: image-{{ $index }}
      {{- omit (include "etcd-compatible.containerFields" $root | fromYaml) "imagePullPolicy" | merge (deepCopy $image) | toYaml | nindent 6 }}
      {{- include "etcd-compatible.jobResources" $root | nindent 6 }}
      command: [/image-check/loader, --version]
      volumeMounts: [{name: image-check, mountPath: /image-check}]
    {{- end }}
  {{- end }}
  containers:
    - name: {{ .name }}
      {{- include "etcd-compatible.containerFields" $root | nindent 6 }}
      {{- include "etcd-compatible.jobResources" $root | nindent 6 }}
  {{- if .arguments }}
    {{- $command := include "etcd-compatible.quoratectl" (concat (list $root (join "," $endpoints)) .arguments) }}
    {{- if .anonymous }}
      command: {{ without (fromJsonArray $command) "--user=root" | toJson }}
    {{- else }}
      command: {{ $command }}
      env: [{{ include "etcd-compatible.passwordEnv" $root }}]
    {{- end }}
  {{- else }}
      command: [/usr/bin/quorate, --version]
  {{- end }}
  {{- if $secrets }}
      volumeMounts:
        {{- include "etcd-compatible.secretFiles" (list $root "mount" $secrets) | trim | nindent 8 }}
  {{- end }}
  {{- if or $secrets .images }}
  volumes:
    {{- if .images }}
    - {name: image-check, emptyDir: {}}
    {{- end }}
    {{- include "etcd-compatible.secretFiles" (list $root "volume" $secrets) | trim | nindent 4 }}
  {{- end }}
{{- end -}}

{{- /* Lets the Jobs reach the members where egress is denied by default, from a dict with root, name and optionally annotations and needsApiServer. */ -}}
{{- define "etcd-compatible.jobPolicy" -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "etcd-compatible.metadata" . | nindent 2 }}
spec:
  podSelector: {matchLabels: {{ include "etcd-compatible.jobSelector" .root }}}
  policyTypes: [Egress]
  egress:
  {{- if .root.Values.networkPolicy.allowExternalEgress }}
    - {}
  {{- else }}
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    - ports: [{port: {{ int .root.Values.containerPorts.client }}}]
      to: [{podSelector: {matchLabels: {{ omit (include "etcd-compatible.selector" .root | fromJson) "app.kubernetes.io/component" | toJson }}}}]
    {{- if .needsApiServer }}
    - ports: [{port: 443}, {port: 6443}]
    {{- end }}
    {{- include "etcd-compatible.items" (list .root .root.Values.networkPolicy.extraEgress) | nindent 4 }}
  {{- end }}
{{- end -}}
