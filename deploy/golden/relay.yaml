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
        - podSelector: {}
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
    # Relays at any address, by TCP and UDP
    - ports:
        - port: 3340
          protocol: TCP
        - port: 3340
          protocol: UDP
    # The chart's relay, through the tunnel of Istio's ambient mode
    - to:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: peat-mesh-relay
              app.kubernetes.io/instance: peat-mesh
      ports:
        - port: 15008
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
# relay.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: peat-mesh-relay
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
    app.kubernetes.io/component: relay
spec:
  # Two relays behind one address would not know each other's nodes. For more relays, install more releases.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: peat-mesh-relay
      app.kubernetes.io/instance: peat-mesh
  template:
    metadata:
      labels:
        app.kubernetes.io/name: peat-mesh-relay
        app.kubernetes.io/instance: peat-mesh
      annotations:
        checksum/secret: 262883cd1548202ea1803bfb980589f57a7ce037caa0d3c27bc623a322f613e8
    spec:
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
      terminationGracePeriodSeconds: 10
      # The relay can be reached from outside, so it gets only its keys and not the secret.
      initContainers:
        - name: relay-keys
          image: "peat-mesh-node:latest"
          imagePullPolicy: IfNotPresent
          args: [relay-keys, /run/peat-relay/keys]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          env:
            - name: PEAT_FORMATION_SECRET_FILE
              value: /etc/peat-mesh/formation-secret
          resources:
            limits:
              cpu: 500m
              memory: 128Mi
            requests:
              cpu: 50m
              memory: 32Mi
          volumeMounts:
            - name: formation-secret
              mountPath: /etc/peat-mesh
              readOnly: true
            - name: keys
              mountPath: /run/peat-relay
      containers:
        - name: relay
          image: "peat-mesh-node:latest"
          imagePullPolicy: IfNotPresent
          args: [relay]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          env:
            - name: PEAT_RELAY_KEYS_FILE
              value: /run/peat-relay/keys
            - name: PEAT_RELAY_PORT
              value: "3340"
            - name: PEAT_RELAY_TLS
              value: "true"
            - name: PEAT_LOG_FORMAT
              value: text
            - name: RUST_LOG
              value: "info,peat_mesh=debug"
          ports:
            - name: relay
              containerPort: 3340
              protocol: TCP
            - name: addresses
              containerPort: 3340
              protocol: UDP
          readinessProbe:
            httpGet:
              path: /healthz
              port: relay
              scheme: HTTPS
            periodSeconds: 5
          livenessProbe:
            httpGet:
              path: /healthz
              port: relay
              scheme: HTTPS
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            limits:
              cpu: 500m
              memory: 128Mi
            requests:
              cpu: 50m
              memory: 32Mi
          volumeMounts:
            - name: keys
              mountPath: /run/peat-relay
              readOnly: true
      volumes:
        - name: formation-secret
          secret:
            secretName: peat-mesh
            defaultMode: 0440
            items:
              - key: formation-secret
                path: formation-secret
        - name: keys
          emptyDir:
            medium: Memory
            sizeLimit: 1Mi
---
# One Service for TCP and UDP: nodes use one address and port for both, and two Services share neither an address nor a NodePort.
apiVersion: v1
kind: Service
metadata:
  name: peat-mesh-relay
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
    app.kubernetes.io/component: relay
spec:
  type: NodePort
  # The relay reports to each node the address that it sees, so the source address must be kept.
  externalTrafficPolicy: Local
  selector:
    app.kubernetes.io/name: peat-mesh-relay
    app.kubernetes.io/instance: peat-mesh
  ports:
    - name: relay
      port: 3340
      targetPort: relay
      nodePort: 31340
      protocol: TCP
    # Address discovery (QUIC). Must be the same port number.
    - name: addresses
      port: 3340
      targetPort: addresses
      nodePort: 31340
      protocol: UDP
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
            - name: PEAT_DISCOVERY
              value: "kubernetes"
            - name: PEAT_K8S_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: PEAT_K8S_LABEL_SELECTOR
              value: "app=peat-mesh,app.kubernetes.io/instance=peat-mesh"
            - name: PEAT_IROH_RELAY_URLS
              value: "https://peat-mesh-relay.default:3340"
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
