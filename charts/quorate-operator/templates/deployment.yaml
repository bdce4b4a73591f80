{{- $name := include "quorate-operator.fullname" . }}
{{- $live := lookup "apps/v1" "Deployment" .Release.Namespace $name }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "quorate-operator.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  {{- /* The selector is immutable, so a Deployment installed from config/operator.yaml keeps its shorter one. */}}
  selector:
    {{- if $live }}
    {{- toYaml $live.spec.selector | nindent 4 }}
    {{- else }}
    matchLabels: {{- include "quorate-operator.selectorLabels" . | nindent 6 }}
    {{- end }}
  template:
    metadata:
      labels: {{- include "quorate-operator.podLabels" . | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "quorate-operator.serviceAccountName" . | quote }}
      terminationGracePeriodSeconds: 30
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . | quote }}
      {{- end }}
      topologySpreadConstraints:
      {{- if .Values.topologySpreadConstraints }}
      {{- toYaml .Values.topologySpreadConstraints | nindent 6 }}
      {{- else }}
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {{- include "quorate-operator.selectorLabels" . | nindent 12 }}
      {{- end }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
      {{- range . }}
      - name: {{ . | quote }}
      {{- end }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      tolerations:
      {{- /* config/operator.yaml explains these tolerations. */}}
      - key: node.kubernetes.io/unreachable
        operator: Exists
        effect: NoExecute
        tolerationSeconds: 30
      - key: node.kubernetes.io/not-ready
        operator: Exists
        effect: NoExecute
        tolerationSeconds: 30
      {{- with .Values.tolerations }}
      {{- toYaml . | nindent 6 }}
      {{- end }}
      containers:
      - name: operator
        image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}"
        imagePullPolicy: {{ .Values.image.pullPolicy }}
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        - name: LEASE_NAME
          value: {{ .Release.Name | quote }}
        - name: WATCH_NAMESPACES
          value: {{ join "," .Values.watchNamespaces | quote }}
        - name: LOG_LEVEL
          value: {{ .Values.logLevel | quote }}
        {{- with .Values.clusterDomain }}
        - name: CLUSTER_DOMAIN
          value: {{ . | quote }}
        {{- end }}
        {{- with .Values.tracing }}
        {{- if .address }}
        - name: TRACING_ADDRESS
          value: {{ .address | quote }}
        {{- if not (kindIs "invalid" .samplingRatePerMillion) }}
        - name: TRACING_SAMPLING_RATE
          value: {{ .samplingRatePerMillion | int | quote }}
        {{- end }}
        {{- end }}
        {{- end }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- with .Values.extraEnvFrom }}
        envFrom: {{- toYaml . | nindent 8 }}
        {{- end }}
        ports:
        - name: metrics
          containerPort: 8080
        livenessProbe:
          httpGet:
            path: /healthz
            port: metrics
          periodSeconds: 10
        readinessProbe:
          httpGet:
            path: /readyz
            port: metrics
          periodSeconds: 5
        resources: {{- toYaml .Values.resources | nindent 10 }}
        securityContext: {{- toYaml .Values.securityContext | nindent 10 }}
