{{- $name := include "peat-mesh.fullname" . -}}
# The pods apply this file themselves. They also have it while it is empty, so that the first rule replaces no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-apply
  labels:
    {{- include "peat-mesh.labels" . | nindent 4 }}
data:
  {{- /* The node tells YAML from JSON by the content. Another name would replace the pods. */}}
  {{- if (.Values.apply).file }}
  mesh.json: {{ toJson .Values.apply.file }}
  {{- else }}
  mesh.json: |
    {{- dict "collections" ((.Values.apply).collections | default dict) | toPrettyJson | nindent 4 }}
  {{- end }}
{{- /* With `prune`, the job also runs without collections, so that the last one can be removed. */ -}}
{{- if or (.Values.apply).collections (.Values.apply).file (.Values.apply).prune }}
---
# Runs `peat-mesh-node apply` at the first pod: it makes Helm fail on a mistake, prunes, and returns to an earlier file.
# The last job stays, because its log says what it has changed.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-apply
  labels:
    {{- include "peat-mesh.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  # The rollout can replace the pod while the job runs.
  backoffLimit: 2
  template:
    metadata:
      labels:
        {{- include "peat-mesh.labels" . | nindent 8 }}
        app.kubernetes.io/component: apply
    spec:
      {{- include "peat-mesh.clientPod" . | nindent 6 }}
      volumes:
        - {{ include "peat-mesh.secretVolume" . | nindent 10 | trim }}
        - {name: apply, configMap: {name: {{ $name }}-apply}}
        {{- with .Values.tlsSecret }}
        - {{ include "peat-mesh.certificatesVolume" . }}
        {{- end }}
      containers:
        - name: apply
          image: {{ include "peat-mesh.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          env:
            - {name: PEAT_FORMATION_SECRET_FILE, value: /etc/peat-mesh/formation-secret}
          volumeMounts:
            - {{ include "peat-mesh.secretMount" . | nindent 14 | trim }}
            - {name: apply, mountPath: /etc/peat-mesh-apply, readOnly: true}
            {{- if .Values.tlsSecret }}
            - {name: tls, mountPath: /etc/peat-mesh-tls, readOnly: true}
            {{- end }}
          command: [sh, -euc]
          args:
            - |
              {{- if .Values.tlsSecret }}
              {{- include "peat-mesh.trustNodes" . | nindent 14 }}
              {{- end }}
              PEAT_TOKEN=$(peat-mesh-node token create --name helm-apply --admin --expires 1h)
              export PEAT_TOKEN
              node={{ include "peat-mesh.scheme" . }}://{{ $name }}-0.{{ $name }}.{{ .Release.Namespace }}.svc:{{ .Values.brokerPort }}
              curl -sS -f -m 10 -o /dev/null --retry 120 --retry-delay 2 --retry-max-time 240 --retry-all-errors "$node/api/v1/health"
              exec peat-mesh-node apply /etc/peat-mesh-apply/mesh.json --node "$node" --wait 60{{ if .Values.apply.prune }} --prune{{ end }}
{{- end }}
