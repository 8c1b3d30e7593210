{{- include "peat-mesh.check" . }}
{{- $hasVolumes := include "peat-mesh.hasVolumes" . }}
{{- $claim := include "peat-mesh.claim" . | fromYaml }}
{{- $needsDefaultClass := and $hasVolumes (not $claim.storageClassName) }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "peat-mesh.fullname" . }}
  labels:
    app: peat-mesh
    {{- include "peat-mesh.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "peat-mesh.fullname" . }}
  replicas: {{ .Values.replicaCount }}
  # All pods start together: an empty node is ready only when it has reached the others, and a pod that cannot start
  # must not block the next ones. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  # maxUnavailable is 1 by default. Old API servers do not know the field.
  updateStrategy:
    {{- toYaml .Values.updateStrategy | nindent 4 }}
  {{- if semverCompare ">=1.22.0-0" .Capabilities.KubeVersion.Version }}
  minReadySeconds: {{ .Values.minReadySeconds }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "peat-mesh.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "peat-mesh.selector" . | nindent 8 }}
        {{- with merge (dict) .Values.podLabels .Values.commonLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- if or .Values.podAnnotations (not .Values.existingSecret) $needsDefaultClass }}
      annotations:
        {{- if not .Values.existingSecret }}
        # A new secret replaces the pods, because it changes this annotation.
        checksum/secret: {{ include "peat-mesh.secretChecksum" . }}
        {{- end }}
        {{- if $needsDefaultClass }}
        # For `kubectl describe pod`, because Argo CD and a failed `helm install --wait` show no notes.
        peat-mesh/if-pending: Without a default StorageClass, set persistence.storageClassName or persistence.enabled=false
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "peat-mesh.serviceAccount" . }}
      automountServiceAccountToken: {{ eq (include "peat-mesh.asksKubernetes" .) "true" }}
      # Kubernetes would add variables with service names, which could look like variables of the node.
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      securityContext:
        {{- include "peat-mesh.podSecurityContext" . | nindent 8 }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- with .Values.initContainers }}
      initContainers:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: peat-mesh-node
          image: {{ include "peat-mesh.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          env:
            - name: PEAT_FORMATION_SECRET_FILE
              value: /etc/peat-mesh/formation-secret
            - name: HOSTNAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- with include "peat-mesh.cluster" . }}
            - name: PEAT_CLUSTER
              value: {{ . | quote }}
            {{- end }}
            - name: PEAT_DISCOVERY
              value: {{ .Values.discoveryMode | quote }}
            {{- if include "peat-mesh.asksKubernetes" . }}
            - name: PEAT_K8S_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: PEAT_K8S_LABEL_SELECTOR
              value: {{ printf "app=peat-mesh,app.kubernetes.io/instance=%s" .Release.Name | quote }}
            {{- end }}
            {{- with include "peat-mesh.staticPeers" . }}
            - name: PEAT_STATIC_PEERS
              value: {{ . | quote }}
            {{- end }}
            {{- if .Values.federation.enabled }}
            # All pods have the same variables. Each pod looks for its own name in these.
            - name: PEAT_GATEWAYS
              value: {{ include "peat-mesh.gateways" . | quote }}
            {{- with include "peat-mesh.externalAddresses" . }}
            - name: PEAT_EXTERNAL_ADDR
              value: {{ . | quote }}
            {{- end }}
            {{- with .Values.federation.syncScopes }}
            - name: PEAT_SYNC_SCOPES
              value: {{ . | quote }}
            {{- end }}
            {{- end }}
            {{- with include "peat-mesh.relayUrls" . }}
            - name: PEAT_IROH_RELAY_URLS
              value: {{ . | quote }}
            {{- end }}
            - name: PEAT_MAX_PEERS
              value: {{ .Values.maxPeers | quote }}
            {{- with .Values.site }}
            - name: PEAT_SITE
              value: {{ . | quote }}
            {{- end }}
            {{- with .Values.peerBandwidth }}
            - name: PEAT_PEER_BANDWIDTH
              value: {{ join "," . | quote }}
            {{- end }}
            {{- with include "peat-mesh.blobPolicy" . }}
            - name: PEAT_BLOB_POLICY
              value: {{ . | quote }}
            {{- end }}
            {{- with include "peat-mesh.ephemeralBytes" (list . "PEAT_BLOB_MAX_BYTES" 0.8) }}
            - name: PEAT_BLOB_MAX_BYTES
              value: {{ . | quote }}
            {{- end }}
            {{- /* The rest is for the writes during a compaction. */}}
            {{- with include "peat-mesh.ephemeralBytes" (list . "PEAT_COMPACTION_MAX_BYTES" 0.95) }}
            - name: PEAT_COMPACTION_MAX_BYTES
              value: {{ . | quote }}
            {{- end }}
            {{- if not $hasVolumes }}
            - name: PEAT_EPHEMERAL
              value: "true"
            {{- end }}
            - name: PEAT_HANDOVER_SECS
              value: {{ include "peat-mesh.handoverSeconds" . | quote }}
            {{- if .Values.startAlone }}
            - name: PEAT_START_ALONE
              value: "true"
            {{- end }}
            - name: PEAT_APPLY_FILE
              value: /etc/peat-mesh-apply/mesh.json
            - name: PEAT_DATA_DIR
              value: /data
            - name: PEAT_BROKER_BIND
              value: {{ .Values.brokerBind | quote }}
            - name: PEAT_BROKER_PORT
              value: {{ .Values.brokerPort | quote }}
            - name: PEAT_HTTP_HOSTS
              value: {{ include "peat-mesh.httpHosts" . | quote }}
            - name: PEAT_HTTP_ACCESS
              value: {{ .Values.auth.access }}
            {{- with .Values.auth.anonymous }}
            - name: PEAT_HTTP_ANONYMOUS
              value: {{ . | quote }}
            {{- end }}
            {{- with .Values.auth.issuers }}
            - name: PEAT_JWT_ISSUERS
              value: {{ . | quote }}
            {{- end }}
            {{- with .Values.auth.roles }}
            - name: PEAT_ROLES
              value: {{ . | quote }}
            {{- end }}
            {{- if .Values.auth.metricsTokenSecret }}
            - name: PEAT_METRICS_TOKEN_FILE
              value: /etc/peat-mesh-metrics/token
            {{- end }}
            {{- with .Values.httpOrigins }}
            - name: PEAT_HTTP_ORIGINS
              value: {{ join "," . | quote }}
            {{- end }}
            {{- with .Values.httpProxies }}
            - name: PEAT_HTTP_PROXIES
              value: {{ join "," . | quote }}
            {{- end }}
            {{- if .Values.tlsSecret }}
            - name: PEAT_TLS_CERT
              value: /etc/peat-mesh-tls/tls.crt
            - name: PEAT_TLS_KEY
              value: /etc/peat-mesh-tls/tls.key
            {{- end }}
            - name: PEAT_IROH_BIND_PORT
              value: {{ .Values.irohBindPort | quote }}
            - name: PEAT_LOG_FORMAT
              value: {{ .Values.logFormat }}
            - name: RUST_LOG
              value: {{ .Values.rustLog | quote }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- with .Values.extraEnvFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - name: quic
              containerPort: {{ .Values.irohBindPort }}
              protocol: UDP
            - name: http
              containerPort: {{ .Values.brokerPort }}
              protocol: TCP
          startupProbe:
            httpGet:
              path: /api/v1/health?starting=ok
              port: http
              {{- if .Values.tlsSecret }}
              scheme: HTTPS
              {{- end }}
            {{- toYaml .Values.startupProbe | nindent 12 }}
          livenessProbe:
            httpGet:
              path: /api/v1/health?starting=ok
              port: http
              {{- if .Values.tlsSecret }}
              scheme: HTTPS
              {{- end }}
            {{- toYaml .Values.livenessProbe | nindent 12 }}
          readinessProbe:
            httpGet:
              path: /api/v1/ready
              port: http
              {{- if .Values.tlsSecret }}
              scheme: HTTPS
              {{- end }}
            {{- toYaml .Values.readinessProbe | nindent 12 }}
          {{- if .Values.preStopSleepSeconds }}
          # Services stop sending requests while the node still answers. Then it gets SIGTERM and disconnects.
          lifecycle:
            preStop:
              exec:
                command: [sleep, {{ .Values.preStopSleepSeconds | quote }}]
          {{- end }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - name: data
              mountPath: /data
            - {{ include "peat-mesh.secretMount" . | nindent 14 | trim }}
            - name: peat-mesh-apply
              mountPath: /etc/peat-mesh-apply
              readOnly: true
            {{- if .Values.auth.metricsTokenSecret }}
            - name: metrics-token
              mountPath: /etc/peat-mesh-metrics
              readOnly: true
            {{- end }}
            {{- if .Values.tlsSecret }}
            - name: tls
              mountPath: /etc/peat-mesh-tls
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .Values.sidecars }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - {{ include "peat-mesh.secretVolume" . | nindent 10 | trim }}
        - name: peat-mesh-apply
          configMap:
            name: {{ include "peat-mesh.fullname" . }}-apply
        {{- with .Values.auth.metricsTokenSecret }}
        - name: metrics-token
          secret:
            secretName: {{ . }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.tlsSecret }}
        - name: tls
          secret:
            secretName: {{ . }}
            defaultMode: 0440
        {{- end }}
        {{- if not $hasVolumes }}
        - name: data
          emptyDir:
            {{- if .Values.persistence.ephemeralSizeLimit }}
            sizeLimit: {{ .Values.persistence.ephemeralSizeLimit }}
            {{- else }} {}
            {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- if or .Values.topologySpread.enabled .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- with .Values.topologySpread }}
        {{- if .enabled }}
        - maxSkew: {{ .maxSkew }}
          topologyKey: {{ .topologyKey }}
          whenUnsatisfiable: {{ .whenUnsatisfiable }}
          labelSelector:
            matchLabels:
              {{- include "peat-mesh.selector" $ | nindent 14 }}
        {{- end }}
        {{- end }}
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
  {{- if $hasVolumes }}
  {{- with .Values.persistence.retentionPolicy }}
  persistentVolumeClaimRetentionPolicy:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  volumeClaimTemplates:
    # The API server would add apiVersion and kind. Without them, some tools always report a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        # Only labels that never change: this part of a StatefulSet cannot be updated.
        labels:
          {{- include "peat-mesh.selector" . | nindent 10 }}
        {{- with $claim.annotations }}
        annotations:
          {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes:
          {{- toYaml $claim.accessModes | nindent 10 }}
        {{- with $claim.storageClassName }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ $claim.size }}
  {{- end }}
