{{- if .Values.backup.enabled }}
{{- $name := include "peat-mesh.fullname" . -}}
# Saves all documents and blobs in a file on a volume, regularly. With the variable RESTORE, a job restores a file instead.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "peat-mesh.backupJob" . }}
  labels:
    {{- include "peat-mesh.labels" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          labels:
            {{- include "peat-mesh.labels" . | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          {{- with .Values.imagePullSecrets }}
          imagePullSecrets:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            {{- include "peat-mesh.podSecurityContext" . | nindent 12 }}
          {{- with .Values.nodeSelector }}
          nodeSelector:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.tolerations }}
          tolerations:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumes:
            - {{ include "peat-mesh.secretVolume" . | nindent 14 | trim }}
            - name: backups
              persistentVolumeClaim:
                claimName: {{ default (printf "%s-backup" $name) .Values.backup.existingClaim }}
            {{- with .Values.tlsSecret }}
            - name: tls
              secret:
                secretName: {{ . }}
                defaultMode: 0440
            {{- end }}
          containers:
            - name: backup
              image: {{ include "peat-mesh.image" . | quote }}
              imagePullPolicy: {{ .Values.image.pullPolicy }}
              securityContext:
                {{- toYaml .Values.securityContext | nindent 16 }}
              resources:
                requests: {cpu: 50m, memory: 64Mi}
                limits: {memory: 256Mi}
              env:
                - name: PEAT_FORMATION_SECRET_FILE
                  value: /etc/peat-mesh/formation-secret
              volumeMounts:
                - {{ include "peat-mesh.secretMount" . | nindent 18 | trim }}
                - name: backups
                  mountPath: /backups
                {{- if .Values.tlsSecret }}
                - name: tls
                  mountPath: /etc/peat-mesh-tls
                  readOnly: true
                {{- end }}
              command: [sh, -euc]
              args:
                - |
                  {{- if .Values.tlsSecret }}
                  # Of the authority that signed the certificate of the nodes, if it is a private one.
                  if [ -e /etc/peat-mesh-tls/ca.crt ]; then export SSL_CERT_FILE=/etc/peat-mesh-tls/ca.crt; fi
                  {{- end }}
                  PEAT_TOKEN=$(peat-mesh-node token create --name backup --admin --expires 12h)
                  export PEAT_TOKEN
                  node={{ include "peat-mesh.scheme" . }}://{{ $name }}-0.{{ $name }}.{{ .Release.Namespace }}.svc:{{ .Values.brokerPort }}
                  # Some network plugins let a new pod connect only after some seconds.
                  curl -sS -f -m 10 -o /dev/null --retry 60 --retry-delay 1 --retry-max-time 60 --retry-all-errors "$node/api/v1/health"
                  if [ -n "${RESTORE+set}" ]; then
                    cd /backups
                    if [ "${RESTORE:-list}" = list ]; then exec ls -l; fi
                    # A file, and options of the command.
                    exec peat-mesh-node restore $RESTORE --into "$node"
                  fi
                  file=/backups/$(date -u +%Y-%m-%dT%H-%M-%S).tar
                  if ! peat-mesh-node backup "$file" --node "$node"; then
                    # Backups that lack blobs must neither replace complete ones nor fill the volume.
                    if [ -e "$file" ]; then mv "$file" /backups/newest.tar.incomplete; fi
                    exit 1
                  fi
                  # Names sort by time.
                  ls /backups/*.tar | head -n -{{ .Values.backup.keep }} | xargs -r rm --
{{- if not .Values.backup.existingClaim }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $name }}-backup
  labels:
    # Without the label of the release, by which users delete everything that an uninstall leaves.
    {{- omit (include "peat-mesh.labels" . | fromYaml) "app.kubernetes.io/instance" | toYaml | nindent 4 }}
  annotations:
    # Backups must survive an uninstall.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: {{ .Values.backup.size }}
  {{- with .Values.backup.storageClassName }}
  storageClassName: {{ . }}
  {{- end }}
{{- end }}
{{- end }}
