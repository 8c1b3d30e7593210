---
# apply.yaml
# The pods apply this file themselves. They also have it while it is empty, so that the first rule replaces no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: peat-mesh-apply
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
data:
  mesh.json: |
    {
      "collections": {}
    }
---
# backup-bind.yaml
# Most storage binds a claim only when a pod uses it, and `helm --wait` and Argo CD wait until it is bound. A hook would run
# after that wait. The pod of a Job cannot change, so the name has its hash.
apiVersion: batch/v1
kind: Job
metadata:
  name: peat-mesh-bind-8e421
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
spec:
  template:
    metadata:
      labels:
        app.kubernetes.io/name: peat-mesh
        app.kubernetes.io/instance: peat-mesh
        app.kubernetes.io/version: "0.8.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: peat-mesh-0.8.0
        app.kubernetes.io/component: bind
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      volumes:
        - {name: backups, persistentVolumeClaim: {claimName: peat-mesh-backup}}
      containers:
        - name: bind
          image: "peat-mesh-node:latest"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            requests: {cpu: 10m, memory: 16Mi}
            limits: {cpu: 100m, memory: 64Mi}
          volumeMounts:
            - {name: backups, mountPath: /backups}
          command: [df, -h]
          args: [/backups]
---
# backup.yaml
# Saves all documents and blobs in a file on a volume, regularly. With the variable RESTORE, a job restores a file instead.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: peat-mesh-backup
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
spec:
  schedule: "0 3 * * *"
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      template:
        metadata:
          labels:
            app.kubernetes.io/name: peat-mesh
            app.kubernetes.io/instance: peat-mesh
            app.kubernetes.io/version: "0.8.0"
            app.kubernetes.io/managed-by: Helm
            helm.sh/chart: peat-mesh-0.8.0
            app.kubernetes.io/component: backup
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          securityContext:
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            runAsGroup: 65532
            runAsNonRoot: true
            runAsUser: 65532
            seccompProfile:
              type: RuntimeDefault
          volumes:
            - name: formation-secret
              secret:
                secretName: peat-mesh
                defaultMode: 0440
                items:
                  - key: formation-secret
                    path: formation-secret
            - name: backups
              persistentVolumeClaim:
                claimName: peat-mesh-backup
            - {name: tls, secret: {secretName: node-tls, optional: true, items: [{key: ca.crt, path: ca.crt}, {key: tls.crt, path: tls.crt}]}}
          containers:
            - name: backup
              image: "peat-mesh-node:latest"
              imagePullPolicy: IfNotPresent
              securityContext:
                allowPrivilegeEscalation: false
                capabilities:
                  drop:
                  - ALL
                readOnlyRootFilesystem: true
              resources:
                requests: {cpu: 50m, memory: 64Mi}
                limits: {memory: 256Mi}
              env:
                - name: PEAT_FORMATION_SECRET_FILE
                  value: /etc/peat-mesh/formation-secret
              volumeMounts:
                - name: formation-secret
                  mountPath: /etc/peat-mesh
                  readOnly: true
                - name: backups
                  mountPath: /backups
                - name: tls
                  mountPath: /etc/peat-mesh-tls
                  readOnly: true
              command: [sh, -euc]
              args:
                - |
                  # A Secret from `kubectl create secret tls` has no ca.crt. The public authorities stay, for the time of a renewal.
                  trusted=/etc/peat-mesh-tls/ca.crt
                  [ -s $trusted ] || trusted=/etc/peat-mesh-tls/tls.crt
                  export SSL_CERT_FILE=$trusted CURL_CA_BUNDLE=$trusted SSL_CERT_DIR=/etc/ssl/certs
                  PEAT_TOKEN=$(peat-mesh-node token create --name backup --admin --expires 12h)
                  export PEAT_TOKEN
                  node=https://peat-mesh-0.peat-mesh.default.svc:8081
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
                  named "$ending" | head -n -7 | xargs -r rm --
                  # A new release has nothing to lose.
                  if [ -n "$doubt" ] && [ -n "$good$collections" ]; then
                    echo "This backup is suspect, because $doubt. All good ones stay. Restore one if data was lost;" \
                      "if the data has shrunk on purpose, run this job with RESTORE=accept" >&2
                    exit 1
                  fi
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: peat-mesh-backup
  labels:
    # Without the label of the release, by which users delete everything that an uninstall leaves.
    app.kubernetes.io/managed-by: Helm
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/version: 0.8.0
    helm.sh/chart: peat-mesh-0.8.0
  annotations:
    # Backups must survive an uninstall.
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 5Gi
---
# ingress.yaml
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: peat-mesh
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
  annotations:
    nginx.ingress.kubernetes.io/affinity: cookie
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/backend-protocol: HTTPS
    nginx.ingress.kubernetes.io/proxy-body-size: 10m
    nginx.ingress.kubernetes.io/proxy-buffering: "off"
    nginx.ingress.kubernetes.io/proxy-read-timeout: "3600"
    nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
    nginx.ingress.kubernetes.io/proxy-send-timeout: "3600"
spec:
  ingressClassName: nginx
  tls:
    - hosts:
      - mesh.example.org
      - '*.mesh.example.org'
      secretName: mesh-tls
  rules:
    - host: "mesh.example.org"
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: peat-mesh-broker
                port:
                  name: http
    - host: "*.mesh.example.org"
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: peat-mesh-broker
                port:
                  name: http
---
# networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: peat-mesh
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
spec:
  podSelector:
    matchLabels:
      app: peat-mesh
      app.kubernetes.io/name: peat-mesh
      app.kubernetes.io/instance: peat-mesh
  policyTypes: [Ingress, Egress]
  ingress:
    # QUIC from the other nodes
    - from:
        - podSelector:
            matchLabels:
              app: peat-mesh
              app.kubernetes.io/name: peat-mesh
              app.kubernetes.io/instance: peat-mesh
      ports:
        - port: 11204
          protocol: UDP
    # HTTP
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: ingress-nginx
        # The pod of `helm test`
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: peat-mesh
              app.kubernetes.io/component: test
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: peat-mesh
              app.kubernetes.io/component: backup
      ports:
        - port: 8081
          protocol: TCP
        # Istio's ambient mode tunnels the same requests through this port. Without Istio, nothing listens on it.
        - port: 15008
          protocol: TCP
    # Traffic from a pod's own machine is always allowed, but ambient mode gives the kubelet's probes these source addresses.
    - from:
        - ipBlock:
            cidr: 169.254.7.127/32
        - ipBlock:
            cidr: fd16:9254:7127:1337:ffff:ffff:ffff:ffff/128
      ports:
        - port: 8081
          protocol: TCP
  egress:
    # QUIC to the other nodes
    - to:
        - podSelector:
            matchLabels:
              app: peat-mesh
              app.kubernetes.io/name: peat-mesh
              app.kubernetes.io/instance: peat-mesh
      ports:
        - port: 11204
          protocol: UDP
    # Keys of auth.issuers
    - ports:
        - port: 443
          protocol: TCP
    # DNS. The server can be in any namespace, on the machine or outside, so the rule has only ports. Policies see
    # the port of its pod, which is 5353 on OpenShift. mDNS uses that port, too.
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
        - port: 5353
          protocol: UDP
        - port: 5353
          protocol: TCP
    # The API server. It runs outside the pod network, and network plugins see different addresses for it: that of the
    # service (443), its own (6443), or none that a policy can name. So by default, the rule has only the ports.
    - ports:
        - port: 443
          protocol: TCP
        - port: 6443
          protocol: TCP
        # minikube
        - port: 8443
          protocol: TCP
        # MicroK8s
        - port: 16443
          protocol: TCP
---
# poddisruptionbudget.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: peat-mesh
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
spec:
  selector:
    matchLabels:
      app: peat-mesh
      app.kubernetes.io/name: peat-mesh
      app.kubernetes.io/instance: peat-mesh
  maxUnavailable: 1
---
# podmonitor.yaml
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: peat-mesh
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
spec:
  selector:
    matchLabels:
      app: peat-mesh
      app.kubernetes.io/name: peat-mesh
      app.kubernetes.io/instance: peat-mesh
  podMetricsEndpoints:
    - port: http
      path: /metrics
      # Pods are reached by their addresses, which are not in the certificate.
      scheme: https
      tlsConfig: {insecureSkipVerify: true}
      authorization:
        credentials: {name: metrics, key: token}
      interval: 30s
---
# prometheusrule.yaml
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: peat-mesh
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
spec:
  groups:
    - name: peat-mesh
      # docs/kubernetes.md describes what to do about each.
      rules:
        - alert: PeatMeshNodeMissing
          expr: (count(peat_node_uptime_seconds{namespace="default", pod=~"peat-mesh-[0-9]+"}) or vector(0)) < 3
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: 'Only {{ $value }} of 3 nodes of peat-mesh answer.'
        - alert: PeatMeshNodeNotReady
          expr: min by (namespace, pod, check) (peat_node_ready_check{namespace="default", pod=~"peat-mesh-[0-9]+"}) == 0
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: '{{ $labels.pod }} is not ready, check {{ $labels.check }}.'
        - alert: PeatMeshPartition
          expr: max by (namespace) (peat_formation_nodes{namespace="default", pod=~"peat-mesh-[0-9]+", state="unreachable"}) > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: '{{ $value }} nodes of the formation of peat-mesh are unreachable.'
        - alert: PeatMeshSyncStalled
          expr: min_over_time(peat_peer_documents_to_send{namespace="default", pod=~"peat-mesh-[0-9]+"}[15m]) > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.pod }} has had documents to send to {{ $labels.peer }} for more than 15 minutes.'
        - alert: PeatMeshDocumentsRefused
          expr: peat_documents_quarantined{namespace="default", pod=~"peat-mesh-[0-9]+"} > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.pod }} refuses {{ $value }} documents that its peers send.'
        - alert: PeatMeshClockWrong
          expr: peat_clock_difference_seconds{namespace="default", pod=~"peat-mesh-[0-9]+"} > 60
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: 'The clocks of {{ $labels.pod }} and a peer differ by {{ $value | humanizeDuration }}. Its /api/v1/sync names the peer.'
        - alert: PeatMeshSpaceLow
          expr: peat_space_warning{namespace="default", pod=~"peat-mesh-[0-9]+"} > 0
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.pod }} is running out of space ({{ $labels.resource }}). `peat-mesh-node status` names the remedy.'
        - alert: PeatMeshDeviceOverShare
          expr: max by (namespace, device) (peat_fleet_over_share{namespace="default", pod=~"peat-mesh-[0-9]+"}) > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: 'Documents or files wait on {{ $labels.device }}, because they do not fit into its share of the hubs.'
        # A hub that was away can have an old report, so the hub with the latest contact counts. The limit of a group comes first.
        - alert: PeatMeshDeviceSilent
          expr: >-
            min by (namespace, device) (peat_fleet_silent_seconds{namespace="default", pod=~"peat-mesh-[0-9]+"})
            > max by (namespace, device) (peat_fleet_silence_limit_seconds{namespace="default", pod=~"peat-mesh-[0-9]+"})
            or min by (namespace, device) (peat_fleet_silent_seconds{namespace="default", pod=~"peat-mesh-[0-9]+"}) > 96 * 3600
            unless max by (namespace, device) (peat_fleet_silence_limit_seconds{namespace="default", pod=~"peat-mesh-[0-9]+"})
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.device }} has been silent for {{ $value | humanizeDuration }}. `peat-mesh-node device` shows how its last connection ended.'
        - alert: PeatMeshBlobsMissing
          expr: peat_blob_missing{namespace="default", pod=~"peat-mesh-[0-9]+"} > 0
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.pod }} lacks {{ $value }} files that documents reference. Its /api/v1/sync names them.'
        - alert: PeatMeshBlobsOnOneNode
          expr: peat_blob_only_here{namespace="default", pod=~"peat-mesh-[0-9]+"} > 0
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.pod }} has {{ $value }} files that no other node is known to have. Its /api/v1/sync names them.'
        # The series are those of kube-state-metrics. A job succeeds only with a good backup.
        - alert: PeatMeshBackupOld
          expr: time() - (max(kube_cronjob_status_last_successful_time{namespace="default", cronjob="peat-mesh-backup"}) or max(kube_cronjob_created{namespace="default", cronjob="peat-mesh-backup"})) > 30 * 3600
          labels: {severity: warning}
          annotations:
            summary: 'peat-mesh has had no good backup for {{ $value | humanizeDuration }}.'
---
# role.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: peat-mesh
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
rules:
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
---
# rolebinding.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: peat-mesh
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: peat-mesh
subjects:
  - kind: ServiceAccount
    name: peat-mesh
    namespace: default
---
# secret.yaml
apiVersion: v1
kind: Secret
metadata:
  name: peat-mesh
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
type: Opaque
# Not `data`: after `kubectl patch`, as for a stolen secret, that field belongs to kubectl, and Helm 4 refuses to change it.
stringData:
  formation-secret: "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="
---
# service-broker.yaml
# For HTTP clients that can use any pod.
apiVersion: v1
kind: Service
metadata:
  name: peat-mesh-broker
  labels:
    # No label `app: peat-mesh` here: the EndpointSlices of this service would inherit it, and the nodes would find
    # their peers a second time, without the port for QUIC.
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
    app.kubernetes.io/component: broker
  annotations:
    traefik.ingress.kubernetes.io/service.serversscheme: https
    traefik.ingress.kubernetes.io/service.sticky.cookie: "true"
spec:
  type: LoadBalancer
  loadBalancerSourceRanges:
    - 192.0.2.0/24
  selector:
    app: peat-mesh
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
  ports:
    - name: http
      port: 8081
      targetPort: http
      nodePort: 31081
      protocol: TCP
---
# service-headless.yaml
# Gives the pods their DNS names, and creates the EndpointSlices in which they find each other.
apiVersion: v1
kind: Service
metadata:
  name: peat-mesh
  labels:
    # EndpointSlices inherit the labels of their service, and the nodes search for this one.
    app: peat-mesh
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
spec:
  clusterIP: None
  # A pod must find its peers before it is ready, because it becomes ready only when it has their documents.
  publishNotReadyAddresses: true
  selector:
    app: peat-mesh
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
  ports:
    - name: quic
      port: 11204
      targetPort: quic
      protocol: UDP
    - name: http
      port: 8081
      targetPort: http
      protocol: TCP
---
# serviceaccount.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: peat-mesh
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
# Each pod sets whether it needs a token.
automountServiceAccountToken: false
---
# statefulset.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: peat-mesh
  labels:
    app: peat-mesh
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
spec:
  serviceName: peat-mesh
  replicas: 3
  # All pods start together: an empty node is ready only when it has reached the others, and a pod that cannot start
  # must not block the next ones. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  # maxUnavailable is 1 by default. Old API servers do not know the field.
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 3
  selector:
    matchLabels:
      app: peat-mesh
      app.kubernetes.io/name: peat-mesh
      app.kubernetes.io/instance: peat-mesh
  template:
    metadata:
      labels:
        app: peat-mesh
        app.kubernetes.io/name: peat-mesh
        app.kubernetes.io/instance: peat-mesh
      annotations:
        # A new secret replaces the pods, because it changes this annotation.
        checksum/secret: 262883cd1548202ea1803bfb980589f57a7ce037caa0d3c27bc623a322f613e8
        # For `kubectl describe pod`, because Argo CD and a failed `helm install --wait` show no notes.
        peat-mesh/if-pending: Without a default StorageClass, set persistence.storageClassName or persistence.enabled=false
    spec:
      serviceAccountName: peat-mesh
      automountServiceAccountToken: true
      # Kubernetes would add variables with service names, which could look like variables of the node.
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 40
      initContainers:
        - command:
          - "true"
          image: registry.example/tool:1
          name: prepare
          resources:
            limits:
              cpu: 100m
              memory: 32Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
      containers:
        - name: peat-mesh-node
          image: "peat-mesh-node:latest"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          env:
            - name: PEAT_FORMATION_SECRET_FILE
              value: /etc/peat-mesh/formation-secret
            - name: HOSTNAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: PEAT_DISCOVERY
              value: "kubernetes"
            - name: PEAT_K8S_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: PEAT_K8S_LABEL_SELECTOR
              value: "app=peat-mesh,app.kubernetes.io/instance=peat-mesh"
            - name: PEAT_MAX_PEERS
              value: "32"
            - name: PEAT_BLOB_POLICY
              value: "*=eager"
            - name: PEAT_HANDOVER_SECS
              value: "30"
            - name: PEAT_START_ALONE
              value: "true"
            - name: PEAT_APPLY_FILE
              value: /etc/peat-mesh-apply/mesh.json
            - name: PEAT_DATA_DIR
              value: /data
            - name: PEAT_BROKER_BIND
              value: "0.0.0.0"
            - name: PEAT_BROKER_PORT
              value: "8081"
            - name: PEAT_HTTP_HOSTS
              value: "peat-mesh-broker,peat-mesh,*.peat-mesh,peat-mesh-broker.default,peat-mesh.default,*.peat-mesh.default,peat-mesh-broker.default.svc,peat-mesh.default.svc,*.peat-mesh.default.svc,peat-mesh-broker.default.svc.cluster.local,peat-mesh.default.svc.cluster.local,*.peat-mesh.default.svc.cluster.local,mesh.example.org,*.mesh.example.org,mesh.example.com"
            - name: PEAT_HTTP_ACCESS
              value: token
            - name: PEAT_JWT_ISSUERS
              value: "corp: issuer=https://login.example.org audience=peat-mesh"
            - name: PEAT_ROLES
              value: "dispatch: read=* write=orders; ops: admin"
            - name: PEAT_METRICS_TOKEN_FILE
              value: /etc/peat-mesh-metrics/token
            - name: PEAT_HTTP_ORIGINS
              value: "https://app.example.org,capacitor://localhost"
            - name: PEAT_HTTP_PROXIES
              value: "10.0.0.0/8"
            - name: PEAT_TLS_CERT
              value: /etc/peat-mesh-tls/tls.crt
            - name: PEAT_TLS_KEY
              value: /etc/peat-mesh-tls/tls.key
            - name: PEAT_IROH_BIND_PORT
              value: "11204"
            - name: PEAT_LOG_FORMAT
              value: text
            - name: RUST_LOG
              value: "info,peat_mesh=debug"
          ports:
            - name: quic
              containerPort: 11204
              protocol: UDP
            - name: http
              containerPort: 8081
              protocol: TCP
          startupProbe:
            httpGet:
              path: /api/v1/health?starting=ok
              port: http
              scheme: HTTPS
            failureThreshold: 150
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet:
              path: /api/v1/health?starting=ok
              port: http
              scheme: HTTPS
            failureThreshold: 3
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /api/v1/ready
              port: http
              scheme: HTTPS
            failureThreshold: 3
            periodSeconds: 2
            timeoutSeconds: 5
          # Services stop sending requests while the node still answers. Then it gets SIGTERM and disconnects.
          lifecycle:
            preStop:
              exec:
                command: [sleep, "3"]
          resources:
            limits:
              cpu: 500m
              memory: 256Mi
            requests:
              cpu: 100m
              memory: 128Mi
          volumeMounts:
            - name: data
              mountPath: /data
            - name: formation-secret
              mountPath: /etc/peat-mesh
              readOnly: true
            - name: peat-mesh-apply
              mountPath: /etc/peat-mesh-apply
              readOnly: true
            - name: metrics-token
              mountPath: /etc/peat-mesh-metrics
              readOnly: true
            - name: tls
              mountPath: /etc/peat-mesh-tls
              readOnly: true
            - mountPath: /shared
              name: shared
        - image: registry.example/tool:1
          name: exporter
          resources:
            limits:
              cpu: 100m
              memory: 32Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
          - mountPath: /shared
            name: shared
      volumes:
        - name: formation-secret
          secret:
            secretName: peat-mesh
            defaultMode: 0440
            items:
              - key: formation-secret
                path: formation-secret
        - name: peat-mesh-apply
          configMap:
            name: peat-mesh-apply
        - name: metrics-token
          secret:
            secretName: metrics
            defaultMode: 0440
        - name: tls
          secret:
            secretName: node-tls
            defaultMode: 0440
        - emptyDir: {}
          name: shared
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app: peat-mesh
              app.kubernetes.io/name: peat-mesh
              app.kubernetes.io/instance: peat-mesh
  volumeClaimTemplates:
    # The API server would add apiVersion and kind. Without them, some tools always report a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        # Only labels that never change: this part of a StatefulSet cannot be updated.
        labels:
          app: peat-mesh
          app.kubernetes.io/name: peat-mesh
          app.kubernetes.io/instance: peat-mesh
      spec:
        accessModes:
          - ReadWriteOnce
        resources:
          requests:
            storage: 1Gi
---
# tests/write-and-read.yaml
# `helm test`: a document that is written on the first pod is read on the last one.
apiVersion: v1
kind: Pod
metadata:
  name: peat-mesh-test
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    # The pod of the last run stays, so that `helm test --logs` and `kubectl logs` can show its output.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  securityContext:
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 65532
    runAsNonRoot: true
    runAsUser: 65532
    seccompProfile:
      type: RuntimeDefault
  volumes:
    - name: formation-secret
      secret:
        secretName: peat-mesh
        defaultMode: 0440
        items:
          - key: formation-secret
            path: formation-secret
  containers:
    - name: test
      image: "peat-mesh-node:latest"
      imagePullPolicy: IfNotPresent
      securityContext:
        allowPrivilegeEscalation: false
        capabilities:
          drop:
          - ALL
        readOnlyRootFilesystem: true
      resources:
        requests: {cpu: 10m, memory: 16Mi}
        limits: {cpu: 100m, memory: 64Mi}
      env:
        - name: PEAT_FORMATION_SECRET_FILE
          value: /etc/peat-mesh/formation-secret
      volumeMounts:
        - name: formation-secret
          mountPath: /etc/peat-mesh
          readOnly: true
      command: [sh, -euc]
      args:
        - |
          first=https://peat-mesh-0.peat-mesh.default.svc:8081/api/v1
          last=https://peat-mesh-2.peat-mesh.default.svc:8081/api/v1
          document=documents/helm-test/$(date +%s)
          token=$(peat-mesh-node token create --name helm-test --admin --expires 10m)
          curl() { command curl -sS -m 10 --insecure -H "authorization: Bearer $token" "$@"; }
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
