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
          {{- include "peat-mesh.clientPod" . | nindent 10 }}
          volumes:
            - {{ include "peat-mesh.secretVolume" . | nindent 14 | trim }}
            - name: backups
              persistentVolumeClaim:
                claimName: {{ default (printf "%s-backup" $name) .Values.backup.existingClaim }}
            {{- with .Values.tlsSecret }}
            - {{ include "peat-mesh.certificatesVolume" . }}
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
                  {{- include "peat-mesh.trustNodes" . | nindent 18 }}
                  {{- end }}
                  PEAT_TOKEN=$(peat-mesh-node token create --name backup --admin --expires 12h)
                  export PEAT_TOKEN
                  node={{ include "peat-mesh.scheme" . }}://{{ $name }}-0.{{ $name }}.{{ .Release.Namespace }}.svc:{{ .Values.brokerPort }}
                  # Some network plugins let a new pod connect only after some seconds.
                  curl -sS -f -m 10 -o /dev/null --retry 60 --retry-delay 1 --retry-max-time 60 --retry-all-errors "$node/api/v1/health"
                  cd /backups
                  # Names sort by time.
                  named() { find . -maxdepth 1 -name "[0-9]*$1" | sort; }
                  if [ -n "${RESTORE+set}" ]; then
                    case ${RESTORE:-list} in
                      list) exec ls -l ;;
                      accept) file=$(named .tar.suspect | tail -n 1); exec mv -v "${file:?no backup is suspect}" "${file%.suspect}" ;;
                      # A file, and options of the command.
                      *) exec peat-mesh-node restore $RESTORE --into "$node" ;;
                    esac
                  fi
                  good=$(named .tar | tail -n 1)
                  now=$(date -u +%Y-%m-%dT%H-%M-%S)
                  curl -s -f -m 30 -o /dev/null "$node/api/v1/ready" && doubt= || doubt="the node was not ready"
                  # Only a checked file gets a name that counts, also if this job is killed.
                  rm -f unchecked unchecked.incomplete-*
                  is_much_smaller() { [ -e "$1" ] && [ $((2 * $(wc -c <unchecked))) -lt $(wc -c <"$1") ]; }
                  if ! peat-mesh-node backup unchecked --node "$node"; then
                    find . -maxdepth 1 -name 'unchecked.incomplete-*' -exec mv {} unchecked ';'
                    [ -e unchecked ] || exit 1
                    # While one blob is lost, such a file is the only recent backup.
                    if ! tar -xOf unchecked backup.json | grep '"missing_blobs":0[,}]' >/dev/null; then
                      is_much_smaller newest.tar.incomplete && file=smaller || file=newest
                      mv unchecked $file.tar.incomplete
                      echo "Saved as $file.tar.incomplete"
                      exit 1
                    fi
                    doubt="the node is missing data that its peers may have"
                  fi
                  collections=$(peat-mesh-node ls --node "$node" -o ndjson)
                  # After a loss, the value `apply` brings back collections without their documents.
                  collections=$(echo "$collections" | sed '/"documents":0[,}]/d')
                  if [ -z "$collections" ]; then
                    doubt="the node has no documents"
                  elif is_much_smaller "$good"; then
                    doubt="it has less than half the size of ${good#./}"
                  fi
                  # Suspect files replace only each other, and one of a day is enough: a failed job is repeated.
                  ending=.tar${doubt:+.suspect}
                  if [ -n "$doubt" ]; then rm -f "${now%T*}"T*.tar.suspect; fi
                  mv unchecked "$now$ending"
                  echo "Saved as $now$ending"
                  named "$ending" | head -n -{{ .Values.backup.keep }} | xargs -r rm --
                  # A new release has nothing to lose.
                  if [ -n "$doubt" ] && [ -n "$good$collections" ]; then
                    echo "This backup is suspect, because $doubt. All good ones stay. Restore one if data was lost;" \
                      "if the data has shrunk on purpose, run this job with RESTORE=accept" >&2
                    exit 1
                  fi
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
