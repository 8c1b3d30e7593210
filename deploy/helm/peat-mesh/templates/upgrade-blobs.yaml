{{- /* Pods of earlier charts hand over no blobs, and an upgrade stops the last of them before a new pod exists. So this hook copies
their blobs to the first pod, which stops last. Without a cluster, `lookup` finds nothing, and there is no hook. */ -}}
{{- $name := include "peat-mesh.fullname" . -}}
{{- $nodes := list -}}
{{- $secret := dict -}}
{{- if and .Release.IsUpgrade (not .Values.persistence.enabled) -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | default dict -}}
{{- $pod := dig "spec" "template" "spec" dict $installed -}}
{{- if and $pod (not (contains "PEAT_HANDOVER_SECS" (toJson $pod))) -}}
{{- /* The upgrade can change the secret, the port and TLS. The running pods have the installed ones. */ -}}
{{- range $pod.volumes }}{{ if eq .name "formation-secret" }}{{ $secret = . }}{{ end }}{{ end -}}
{{- $container := first $pod.containers -}}
{{- $scheme := dig "readinessProbe" "httpGet" "scheme" "HTTP" $container | lower -}}
{{- $port := 0 -}}
{{- range $container.ports }}{{ if eq .name "http" }}{{ $port = int .containerPort }}{{ end }}{{ end -}}
{{- range $number := until (int $installed.spec.replicas) -}}
{{- /* A pod that is not ready must not block the upgrade that repairs it. */ -}}
{{- range dig "status" "conditions" list (lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name $number) | default dict) -}}
{{- if and (eq .type "Ready") (eq .status "True") -}}
{{- $nodes = append $nodes (printf "%s://%s-%d.%s.%s.svc:%d/api/v1" $scheme $name $number $name $.Release.Namespace $port) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if and $secret (gt (len $nodes) 1) }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-blobs
  labels:
    {{- include "peat-mesh.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  template:
    metadata:
      labels:
        {{- include "peat-mesh.labels" . | nindent 8 }}
        # The installed network policy admits only this component in all cases.
        app.kubernetes.io/component: test
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "peat-mesh.podSecurityContext" . | nindent 8 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      volumes:
        - {{ toYaml $secret | nindent 10 | trim }}
        - name: lists
          emptyDir: {}
      containers:
        - name: blobs
          image: {{ include "peat-mesh.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          resources:
            requests: {cpu: 50m, memory: 32Mi}
            limits: {memory: 128Mi}
          env:
            - name: PEAT_FORMATION_SECRET_FILE
              value: /etc/peat-mesh/formation-secret
          volumeMounts:
            - {{ include "peat-mesh.secretMount" . | nindent 14 | trim }}
            - name: lists
              mountPath: /lists
          command: [sh, -euc]
          args:
            - |
              target={{ first $nodes }}
              sources="{{ rest $nodes | join " " }}"
              cd /lists
              token=$(peat-mesh-node token create --name helm-upgrade --admin --expires 12h)
              curl() { command curl -sS -f --fail-early -m 60{{ if hasPrefix "https" (first $nodes) }} --insecure{{ end }} -H "authorization: Bearer $token" "$@"; }
              hashes() { sed -n 's/^[^{]*{"hash":"\([0-9a-f]*\)".*/\1/p'; }
              list() {
                after=
                while :; do
                  # Some network plugins let a new pod connect only after some seconds.
                  curl --retry 60 --retry-delay 1 --retry-max-time 60 --retry-all-errors -o page "$1/blobs?limit=1000$after"
                  tr '[}' '\n\n' < page | hashes
                  after=$(sed -n 's/.*"next":"\([0-9a-f]*\)".*/\&after=\1/p' page)
                  [ -n "$after" ] || break
                done
              }
              fetches() { sed "s|.*|url=$target/blobs/&/fetch|" "$2" | curl -X "$1" -w '\n' -K -; }
              # Waits until the target has the blobs in a file. Gives up after a minute without progress.
              copy() {
                last=
                while [ -s "$1" ]; do
                  fetches POST "$1" > replies
                  sed '/"state":"complete"/d' replies > open
                  hashes < open > "$1"
                  progress=$(cut -d, -f1-4 open | cksum)
                  if [ "$progress" != "$last" ]; then last=$progress; end=$(($(date +%s) + 60)); fi
                  if [ "$(date +%s)" -gt "$end" ]; then
                    echo "FAIL: $target cannot fetch these blobs. Remove the cause, or upgrade with --no-hooks and lose them:"
                    cat open
                    fetches DELETE "$1" > /dev/null
                    exit 1
                  fi
                  [ ! -s "$1" ] || sleep 0.2
                done
              }
              # Later rounds copy what clients have uploaded during the one before.
              for round in 1 2 3; do
                for source in $sources; do list "$source"; done > theirs
                list "$target" > own
                sort -u -o theirs theirs
                comm -23 theirs own > missing
                [ -s missing ] || break
                echo "round $round: copying $(wc -l < missing) blobs to $target"
                split -l 256 -a 6 missing part-
                for part in part-*; do copy "$part"; rm "$part"; done
              done
              echo "PASS: $target has the blobs of the other pods"
{{- end }}
