{{- $name := printf "%s-etcd" .Release.Name }}
{{- $domain := printf "%s-headless.%s.svc.cluster.local" $name .Release.Namespace }}
{{- $labels := dict "app.kubernetes.io/name" "etcd" "app.kubernetes.io/instance" .Release.Name }}
{{- if .Values.hasComponentLabel }}{{ $_ := set $labels "app.kubernetes.io/component" "etcd" }}{{ end }}
{{- $client := .Values.auth.client.secureTransport | empty | ternary "http" "https" }}
{{- $peer := .Values.auth.peer.secureTransport | empty | ternary "http" "https" }}
{{- $members := list }}
{{- range until (int .Values.replicaCount) }}{{ $members = append $members (printf "%s-%d=%s://%s-%d.%s:2380" $name . $peer $name . $domain) }}{{ end }}
{{- $rbac := .Values.auth.rbac.create }}
{{- range list $name (print $name "-headless") }}
apiVersion: v1
kind: Service
metadata: {name: {{ . }}}
spec:
  {{- if ne . $name }}
  clusterIP: None
  publishNotReadyAddresses: true
  {{- end }}
  selector: {{ toJson $labels }}
  ports: [{name: client, port: 2379, targetPort: client}, {name: peer, port: 2380, targetPort: peer}]
---
{{- end }}
{{- if $rbac }}
  {{- $key := lookup "v1" "Secret" .Release.Namespace (print $name "-jwt-token") | dig "data" "jwt-token.pem" "" }}
  {{- if not $key }}{{ $key = genPrivateKey "rsa" | b64enc }}{{ end }}
apiVersion: v1
kind: Secret
metadata: {name: {{ $name }}}
data: {etcd-root-password: {{ lookup "v1" "Secret" .Release.Namespace $name | dig "data" "etcd-root-password" (randAlphaNum 10 | b64enc) }}}
---
apiVersion: v1
kind: Secret
metadata: {name: {{ $name }}-jwt-token}
data: {jwt-token.pem: {{ $key }}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: {{ $name }}, labels: {helm.sh/chart: etcd-0.1.0}}
spec:
  podSelector: {matchLabels: {{ toJson $labels }}}
  ingress: [{}]
---
{{- end }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ $name }}}
spec: {minAvailable: 51%, selector: {matchLabels: {{ toJson $labels }}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ $name }}}
spec:
  replicas: {{ .Values.replicaCount }}
  serviceName: {{ $name }}-headless
  podManagementPolicy: Parallel
  selector: {matchLabels: {{ toJson $labels }}}
  template:
    metadata: {labels: {{ toJson $labels }}}
    spec:
      securityContext: {fsGroup: 1001}
      {{- if eq (toString .Values.podAntiAffinityPreset) "hard" }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {{ toJson $labels }}}}]
      {{- end }}
      initContainers: {{ toJson .Values.initContainers }}
      containers:
        - name: etcd
          image: stand-in:test
          securityContext: {runAsUser: 1001}
          # Bitnami's scripts keep these two files next to etcd's.
          command: [bash, -ec, 'mkdir -p $ETCD_DATA_DIR; chmod -R 700 $ETCD_DATA_DIR; : >$ETCD_DATA_DIR/member_id; : >/bitnami/etcd/member_removal.log; exec {{ .Values.binary }}']
          env:
            - {name: MY_POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: ETCD_NAME, value: $(MY_POD_NAME)}
            - {name: ETCD_DATA_DIR, value: /bitnami/etcd/data}
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "{{ $client }}://0.0.0.0:2379"}
            - {name: ETCD_LISTEN_PEER_URLS, value: "{{ $peer }}://0.0.0.0:2380"}
            - {name: ETCD_ADVERTISE_CLIENT_URLS, value: "{{ $client }}://$(MY_POD_NAME).{{ $domain }}:2379"}
            - {name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "{{ $peer }}://$(MY_POD_NAME).{{ $domain }}:2380"}
            - {name: ETCD_LISTEN_METRICS_URLS, value: "http://0.0.0.0:9090"}
            {{- range $prefix, $tls := dict "ETCD_" .Values.auth.client "ETCD_PEER_" .Values.auth.peer }}
              {{- if $tls.existingSecret }}
            - {name: {{ $prefix }}CERT_FILE, value: /certs/cert.pem}
            - {name: {{ $prefix }}KEY_FILE, value: /certs/key.pem}
            - {name: {{ $prefix }}TRUSTED_CA_FILE, value: /certs/ca.crt}
            - {name: {{ $prefix }}CLIENT_CERT_AUTH, value: "true"}
              {{- else if $tls.secureTransport }}
            - {name: {{ $prefix }}AUTO_TLS, value: "true"}
              {{- end }}
            {{- end }}
            {{- if gt (len $members) 1 }}
            - {name: ETCD_INITIAL_CLUSTER, value: {{ join "," $members | quote }}}
            - {name: ETCD_INITIAL_CLUSTER_TOKEN, value: etcd-cluster-k8s}
            {{- end }}
            {{- if $rbac }}
            - {name: ETCD_ROOT_PASSWORD, valueFrom: {secretKeyRef: {name: {{ $name }}, key: etcd-root-password}}}
            - {name: ETCD_AUTH_TOKEN, value: "jwt,priv-key=/token/jwt-token.pem,sign-method=RS256,ttl=10m"}
            {{- end }}
          ports: [{name: client, containerPort: 2379}, {name: peer, containerPort: 2380}]
          readinessProbe: {httpGet: {path: /health, port: 9090}, periodSeconds: 2, timeoutSeconds: 5}
          {{- if .Values.removeMemberOnContainerTermination }}
          lifecycle: {preStop: {exec: {command: [bash, -c, ": /opt/bitnami/scripts/etcd/prestop"]}}}
          {{- end }}
          volumeMounts: [{name: data, mountPath: /bitnami/etcd}, {name: token, mountPath: /token}, {name: certs, mountPath: /certs}]
      volumes:
        - {name: token, secret: {secretName: {{ $name }}-jwt-token, optional: true}}
        - {name: certs, secret: {secretName: {{ .Values.auth.client.existingSecret | default "none" }}, optional: true}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.persistence.size }}}}
