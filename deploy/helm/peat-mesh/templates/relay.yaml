{{- if .Values.relay.enabled }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "peat-mesh.fullname" . }}-relay
  labels:
    {{- include "peat-mesh.labels" . | nindent 4 }}
    app.kubernetes.io/component: relay
spec:
  # Two relays behind one address would not know each other's nodes. For more relays, install more releases.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- include "peat-mesh.relaySelector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "peat-mesh.relaySelector" . | nindent 8 }}
        {{- with merge (dict) .Values.podLabels .Values.commonLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- if not .Values.existingSecret }}
      annotations:
        checksum/secret: {{ include "peat-mesh.secretChecksum" . }}
      {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "peat-mesh.podSecurityContext" . | nindent 8 }}
      terminationGracePeriodSeconds: 10
      # The relay can be reached from outside, so it gets only its keys and not the secret.
      initContainers:
        - name: relay-keys
          image: {{ include "peat-mesh.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [relay-keys, /run/peat-relay/keys]
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          env:
            - name: PEAT_FORMATION_SECRET_FILE
              value: /etc/peat-mesh/formation-secret
          resources:
            {{- toYaml .Values.relay.resources | nindent 12 }}
          volumeMounts:
            - {{ include "peat-mesh.secretMount" . | nindent 14 | trim }}
            - name: keys
              mountPath: /run/peat-relay
      containers:
        - name: relay
          image: {{ include "peat-mesh.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [relay]
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          env:
            - name: PEAT_RELAY_KEYS_FILE
              value: /run/peat-relay/keys
            - name: PEAT_RELAY_PORT
              value: {{ .Values.relay.port | quote }}
            - name: PEAT_RELAY_TLS
              value: {{ .Values.relay.tls | quote }}
            - name: PEAT_LOG_FORMAT
              value: {{ .Values.logFormat }}
            - name: RUST_LOG
              value: {{ .Values.rustLog | quote }}
          ports:
            - name: relay
              containerPort: {{ .Values.relay.port }}
              protocol: TCP
            - name: addresses
              containerPort: {{ .Values.relay.port }}
              protocol: UDP
          readinessProbe:
            httpGet:
              path: /healthz
              port: relay
              scheme: {{ .Values.relay.tls | ternary "HTTPS" "HTTP" }}
            periodSeconds: 5
          livenessProbe:
            httpGet:
              path: /healthz
              port: relay
              scheme: {{ .Values.relay.tls | ternary "HTTPS" "HTTP" }}
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            {{- toYaml .Values.relay.resources | nindent 12 }}
          volumeMounts:
            - name: keys
              mountPath: /run/peat-relay
              readOnly: true
      volumes:
        - {{ include "peat-mesh.secretVolume" . | nindent 10 | trim }}
        - name: keys
          emptyDir:
            medium: Memory
            sizeLimit: 1Mi
---
# One Service for TCP and UDP: nodes use one address and port for both, and two Services share neither an address nor a NodePort.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "peat-mesh.fullname" . }}-relay
  labels:
    {{- include "peat-mesh.labels" . | nindent 4 }}
    app.kubernetes.io/component: relay
  {{- with .Values.relay.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.relay.service.type }}
  {{- if ne .Values.relay.service.type "ClusterIP" }}
  # The relay reports to each node the address that it sees, so the source address must be kept.
  externalTrafficPolicy: Local
  {{- end }}
  selector:
    {{- include "peat-mesh.relaySelector" . | nindent 4 }}
  ports:
    - name: relay
      port: {{ .Values.relay.port }}
      targetPort: relay
      {{- if and (eq .Values.relay.service.type "NodePort") .Values.relay.service.nodePort }}
      nodePort: {{ .Values.relay.service.nodePort }}
      {{- end }}
      protocol: TCP
    # Address discovery (QUIC). Must be the same port number.
    - name: addresses
      port: {{ .Values.relay.port }}
      targetPort: addresses
      {{- if and (eq .Values.relay.service.type "NodePort") .Values.relay.service.nodePort }}
      nodePort: {{ .Values.relay.service.nodePort }}
      {{- end }}
      protocol: UDP
{{- end }}
