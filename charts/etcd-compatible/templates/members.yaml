{{- /*
The flags that a member reads only if its volume is empty or still etcd's. They are in a ConfigMap so that changing them restarts no pod. With the state
`new`, a majority of empty members could bootstrap a second cluster, so the state is `existing` whenever the cluster is known to have run.
*/}}
{{- $name := include "etcd-compatible.suffixed" (list . "members") }}
{{- $replicas := min .Values.replicaCount 99 | int }}
{{- $live := include "etcd-compatible.live" . | fromJson }}
{{- $state := .Values.initialClusterState | default (dig "data" "initial-cluster-state" "new" (lookup "v1" "ConfigMap" .Release.Namespace $name)) }}
{{- if eq $replicas 1 }}
  {{- $state = "new" }}
{{- else if or $live.ready (and $live.volumes (lt (int $live.volumes) $replicas)) }}
  {{- $state = "existing" }}
{{- end }}
{{- $members := list }}
{{- range until $replicas }}
  {{- $pod := printf "%s-%d" (include "etcd-compatible.fullname" $) . }}
  {{- $members = append $members (printf "%s=%s" $pod (include "etcd-compatible.url" (list $ $pod "peer"))) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "etcd-compatible.metadata" (dict "root" . "name" $name) | nindent 2 }}
data:
  initial-cluster: {{ join "," $members | toJson }}
  initial-cluster-state: {{ toJson $state }}
  {{- /* In a swap, a new pod may start while another still runs etcd, and must not form a mixed cluster with it. */}}
  {{- $isSwap := and $live.exists $live.isForeign (not $live.hasQuorate) (include "etcd-compatible.swapReason" (list . $live)) }}
  mixed-cluster: {{ empty $isSwap | toString | toJson }}
  {{- /* A deleted pod returns as Quorate regardless of the partition. During a trial, such pods must not leave etcd while the converted one is down. */}}
  {{- $strategy := include "etcd-compatible.structure" (list . .Values.updateStrategy) | fromJson }}
  swap-wait: {{ if gt (int (default dict $strategy.rollingUpdate).partition) 0 }}8760h{{ else }}5s{{ end }}
