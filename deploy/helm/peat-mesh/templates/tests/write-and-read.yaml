{{- $name := include "peat-mesh.fullname" . -}}
{{- $last := sub (max 1 (int .Values.replicaCount)) 1 -}}
# `helm test`: a document that is written on the first pod is read on the last one.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  labels:
    {{- include "peat-mesh.labels" . | nindent 4 }}
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    # The pod of the last run stays, so that `helm test --logs` and `kubectl logs` can show its output.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  {{- include "peat-mesh.clientPod" . | nindent 2 }}
  volumes:
    - {{ include "peat-mesh.secretVolume" . | nindent 6 | trim }}
  containers:
    - name: test
      image: {{ include "peat-mesh.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      securityContext:
        {{- toYaml .Values.securityContext | nindent 8 }}
      resources:
        requests: {cpu: 10m, memory: 16Mi}
        limits: {cpu: 100m, memory: 64Mi}
      env:
        - name: PEAT_FORMATION_SECRET_FILE
          value: /etc/peat-mesh/formation-secret
      volumeMounts:
        - {{ include "peat-mesh.secretMount" . | nindent 10 | trim }}
      command: [sh, -euc]
      args:
        - |
          first={{ include "peat-mesh.scheme" . }}://{{ $name }}-0.{{ $name }}.{{ .Release.Namespace }}.svc:{{ .Values.brokerPort }}/api/v1
          last={{ include "peat-mesh.scheme" . }}://{{ $name }}-{{ $last }}.{{ $name }}.{{ .Release.Namespace }}.svc:{{ .Values.brokerPort }}/api/v1
          document=documents/helm-test/$(date +%s)
          token=$(peat-mesh-node token create --name helm-test --admin --expires 10m)
          curl() { command curl -sS -m 10{{ if .Values.tlsSecret }} --insecure{{ end }} -H "authorization: Bearer $token" "$@"; }
          echo "write $first/$document"
          # Some network plugins let a new pod connect only after some seconds.
          curl -f --retry 60 --retry-delay 1 --retry-max-time 60 --retry-all-errors -X PUT -H 'content-type: application/json' -d '{"written by":"helm test"}' "$first/$document"
          echo
          tries=0
          until curl -f "$last/$document" 2>/dev/null; do
            tries=$((tries + 1))
            if [ "$tries" -ge 60 ]; then
              echo "FAIL: $last/$document is missing after a minute. The peers of this node:"
              curl "$last/peers" || true
              exit 1
            fi
            sleep 1
          done
          echo
          curl -f -X DELETE "$last/$document"
          echo "PASS: $last has the document that was written on $first"
