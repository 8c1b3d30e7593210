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
      "collections": {
        "orders": {
          "indexes": {
            "by-state": {
              "fields": [
                "doc.state"
              ]
            }
          },
          "rule": {
            "read": "doc.total \u003c 100 \u0026\u0026 doc.note != '$(HOME) {{ x }}'"
          }
        },
        "positions": {
          "history": "latest",
          "ttl": 2592000
        }
      }
    }
---
# Runs `peat-mesh-node apply` at the first pod: it makes Helm fail on a mistake, prunes, and returns to an earlier file.
# The last job stays, because its log says what it has changed.
apiVersion: batch/v1
kind: Job
metadata:
  name: peat-mesh-apply
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  # The rollout can replace the pod while the job runs.
  backoffLimit: 2
  template:
    metadata:
      labels:
        app.kubernetes.io/name: peat-mesh
        app.kubernetes.io/instance: peat-mesh
        app.kubernetes.io/version: "0.8.0"
        app.kubernetes.io/managed-by: Helm
        helm.sh/chart: peat-mesh-0.8.0
        app.kubernetes.io/component: apply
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
        - {name: apply, configMap: {name: peat-mesh-apply}}
      containers:
        - name: apply
          image: "peat-mesh-node:latest"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 128Mi}
          env:
            - {name: PEAT_FORMATION_SECRET_FILE, value: /etc/peat-mesh/formation-secret}
          volumeMounts:
            - name: formation-secret
              mountPath: /etc/peat-mesh
              readOnly: true
            - {name: apply, mountPath: /etc/peat-mesh-apply, readOnly: true}
          command: [sh, -euc]
          args:
            - |
              PEAT_TOKEN=$(peat-mesh-node token create --name helm-apply --admin --expires 1h)
              export PEAT_TOKEN
              node=http://peat-mesh-0.peat-mesh.default.svc:8081
              curl -sS -f -m 10 -o /dev/null --retry 120 --retry-delay 2 --retry-max-time 240 --retry-all-errors "$node/api/v1/health"
              exec peat-mesh-node apply /etc/peat-mesh-apply/mesh.json --node "$node" --wait 60 --prune
---
# extra-objects.yaml
---
apiVersion: v1
data:
  a: b
kind: ConfigMap
metadata:
  name: 'peat-mesh-object'
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: peat-mesh-text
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
        - podSelector:
            matchLabels:
              app: client
        # The pod of `helm test`
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: peat-mesh
              app.kubernetes.io/component: test
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: peat-mesh
              app.kubernetes.io/component: apply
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
spec:
  type: ClusterIP
  selector:
    app: peat-mesh
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
  ports:
    - name: http
      port: 8081
      targetPort: http
      protocol: TCP
---
# service-gateways.yaml
---
# QUIC from other clusters to one gateway. Each gateway has its own service, because all packets of a connection must
# reach the same pod.
apiVersion: v1
kind: Service
metadata:
  name: peat-mesh-0-gateway
  labels:
    # No label `app: peat-mesh` here, as in service-broker.yaml.
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
    app.kubernetes.io/component: gateway
  annotations:
    address: first
    pool: edge
spec:
  type: LoadBalancer
  loadBalancerClass: "example.org/udp"
  loadBalancerIP: "2001:db8::1"
  loadBalancerSourceRanges:
    - 192.0.2.0/24
  externalTrafficPolicy: Cluster
  # Includes a gateway that is not ready yet, because it may need documents from the other cluster.
  publishNotReadyAddresses: true
  selector:
    app: peat-mesh
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    statefulset.kubernetes.io/pod-name: peat-mesh-0
  ports:
    - name: quic
      port: 11204
      targetPort: quic
      protocol: UDP
---
# QUIC from other clusters to one gateway. Each gateway has its own service, because all packets of a connection must
# reach the same pod.
apiVersion: v1
kind: Service
metadata:
  name: peat-mesh-1-gateway
  labels:
    # No label `app: peat-mesh` here, as in service-broker.yaml.
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
    app.kubernetes.io/component: gateway
  annotations:
    address: any
    pool: edge
spec:
  type: LoadBalancer
  loadBalancerClass: "example.org/udp"
  loadBalancerSourceRanges:
    - 192.0.2.0/24
  externalTrafficPolicy: Cluster
  # Includes a gateway that is not ready yet, because it may need documents from the other cluster.
  publishNotReadyAddresses: true
  selector:
    app: peat-mesh
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    statefulset.kubernetes.io/pod-name: peat-mesh-1
  ports:
    - name: quic
      port: 11204
      targetPort: quic
      protocol: UDP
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
            - name: PEAT_CLUSTER
              value: "alpha"
            - name: PEAT_DISCOVERY
              value: "kubernetes"
            - name: PEAT_K8S_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: PEAT_K8S_LABEL_SELECTOR
              value: "app=peat-mesh,app.kubernetes.io/instance=peat-mesh"
            # All pods have the same variables. Each pod looks for its own name in these.
            - name: PEAT_GATEWAYS
              value: "peat-mesh-0,peat-mesh-1"
            - name: PEAT_EXTERNAL_ADDR
              value: "peat-mesh-0@[2001:db8::1]:11204"
            - name: PEAT_MAX_PEERS
              value: "16"
            - name: PEAT_BLOB_POLICY
              value: "*=eager"
            - name: PEAT_HANDOVER_SECS
              value: "30"
            - name: PEAT_APPLY_FILE
              value: /etc/peat-mesh-apply/mesh.json
            - name: PEAT_DATA_DIR
              value: /data
            - name: PEAT_BROKER_BIND
              value: "0.0.0.0"
            - name: PEAT_BROKER_PORT
              value: "8081"
            - name: PEAT_HTTP_HOSTS
              value: "peat-mesh-broker,peat-mesh,*.peat-mesh,peat-mesh-broker.default,peat-mesh.default,*.peat-mesh.default,peat-mesh-broker.default.svc,peat-mesh.default.svc,*.peat-mesh.default.svc,peat-mesh-broker.default.svc.cluster.local,peat-mesh.default.svc.cluster.local,*.peat-mesh.default.svc.cluster.local"
            - name: PEAT_HTTP_ACCESS
              value: token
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
            failureThreshold: 150
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet:
              path: /api/v1/health?starting=ok
              port: http
            failureThreshold: 3
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet:
              path: /api/v1/ready
              port: http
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
          first=http://peat-mesh-0.peat-mesh.default.svc:8081/api/v1
          last=http://peat-mesh-2.peat-mesh.default.svc:8081/api/v1
          document=documents/helm-test/$(date +%s)
          token=$(peat-mesh-node token create --name helm-test --admin --expires 10m)
          curl() { command curl -sS -m 10 -H "authorization: Bearer $token" "$@"; }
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
