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
    team: mesh
data:
  mesh.json: |
    {
      "collections": {}
    }
---
# dashboard.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: peat-mesh-dashboard
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
    team: mesh
    grafana_dashboard: "1"
  annotations:
    grafana_folder: Mesh
data:
  default-peat-mesh.json: |
    {
      "panels": [
        {
          "datasource": {
            "type": "prometheus",
            "uid": "${source}"
          },
          "fieldConfig": {
            "defaults": {
              "min": 0,
              "unit": "none"
            }
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 0,
            "y": 0
          },
          "targets": [
            {
              "expr": "min by (pod) (peat_node_ready_check{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"})",
              "legendFormat": "{{pod}}",
              "refId": "A"
            }
          ],
          "title": "Ready (1) or not (0)",
          "type": "timeseries"
        },
        {
          "datasource": {
            "type": "prometheus",
            "uid": "${source}"
          },
          "fieldConfig": {
            "defaults": {
              "min": 0,
              "unit": "none"
            }
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 12,
            "y": 0
          },
          "targets": [
            {
              "expr": "max by (state) (peat_formation_nodes{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"})",
              "legendFormat": "{{state}}",
              "refId": "A"
            }
          ],
          "title": "Nodes of the formation",
          "type": "timeseries"
        },
        {
          "datasource": {
            "type": "prometheus",
            "uid": "${source}"
          },
          "fieldConfig": {
            "defaults": {
              "min": 0,
              "unit": "none"
            }
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 0,
            "y": 8
          },
          "targets": [
            {
              "expr": "peat_store_documents{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"}",
              "legendFormat": "{{pod}}",
              "refId": "A"
            }
          ],
          "title": "Documents",
          "type": "timeseries"
        },
        {
          "datasource": {
            "type": "prometheus",
            "uid": "${source}"
          },
          "fieldConfig": {
            "defaults": {
              "min": 0,
              "unit": "ops"
            }
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 12,
            "y": 8
          },
          "targets": [
            {
              "expr": "rate(peat_store_changes_total{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"}[$__rate_interval])",
              "legendFormat": "{{pod}}",
              "refId": "A"
            }
          ],
          "title": "Changes per second",
          "type": "timeseries"
        },
        {
          "datasource": {
            "type": "prometheus",
            "uid": "${source}"
          },
          "fieldConfig": {
            "defaults": {
              "min": 0,
              "unit": "none"
            }
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 0,
            "y": 16
          },
          "targets": [
            {
              "expr": "peat_peer_documents_to_send{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"}",
              "legendFormat": "{{pod}} to {{peer}}",
              "refId": "A"
            }
          ],
          "title": "Documents to send",
          "type": "timeseries"
        },
        {
          "datasource": {
            "type": "prometheus",
            "uid": "${source}"
          },
          "fieldConfig": {
            "defaults": {
              "min": 0,
              "unit": "s"
            }
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 12,
            "y": 16
          },
          "targets": [
            {
              "expr": "peat_peer_round_trip_seconds{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"}",
              "legendFormat": "{{pod}} to {{peer}}",
              "refId": "A"
            }
          ],
          "title": "Round-trip time",
          "type": "timeseries"
        },
        {
          "datasource": {
            "type": "prometheus",
            "uid": "${source}"
          },
          "fieldConfig": {
            "defaults": {
              "min": 0,
              "unit": "percentunit"
            }
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 0,
            "y": 24
          },
          "targets": [
            {
              "expr": "peat_peer_loss_ratios{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"}",
              "legendFormat": "{{pod}} to {{peer}}",
              "refId": "A"
            }
          ],
          "title": "Packet loss",
          "type": "timeseries"
        },
        {
          "datasource": {
            "type": "prometheus",
            "uid": "${source}"
          },
          "fieldConfig": {
            "defaults": {
              "min": 0,
              "unit": "none"
            }
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 12,
            "y": 24
          },
          "targets": [
            {
              "expr": "peat_documents_quarantined{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"}",
              "legendFormat": "{{pod}}",
              "refId": "A"
            }
          ],
          "title": "Refused documents",
          "type": "timeseries"
        },
        {
          "datasource": {
            "type": "prometheus",
            "uid": "${source}"
          },
          "fieldConfig": {
            "defaults": {
              "min": 0,
              "unit": "bytes"
            }
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 0,
            "y": 32
          },
          "targets": [
            {
              "expr": "peat_blob_stored_bytes{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"}",
              "legendFormat": "{{pod}}",
              "refId": "A"
            }
          ],
          "title": "Blobs on disk",
          "type": "timeseries"
        },
        {
          "datasource": {
            "type": "prometheus",
            "uid": "${source}"
          },
          "fieldConfig": {
            "defaults": {
              "min": 0,
              "unit": "Bps"
            }
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 12,
            "y": 32
          },
          "targets": [
            {
              "expr": "rate(peat_blob_received_bytes_total{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"}[$__rate_interval])",
              "legendFormat": "{{pod}}",
              "refId": "A"
            }
          ],
          "title": "Blobs received",
          "type": "timeseries"
        },
        {
          "datasource": {
            "type": "prometheus",
            "uid": "${source}"
          },
          "fieldConfig": {
            "defaults": {
              "min": 0,
              "unit": "none"
            }
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 0,
            "y": 40
          },
          "targets": [
            {
              "expr": "peat_blob_corrupt{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"}",
              "legendFormat": "{{pod}}",
              "refId": "A"
            }
          ],
          "title": "Corrupt blobs",
          "type": "timeseries"
        },
        {
          "datasource": {
            "type": "prometheus",
            "uid": "${source}"
          },
          "fieldConfig": {
            "defaults": {
              "min": 0,
              "unit": "bytes"
            }
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 12,
            "y": 40
          },
          "targets": [
            {
              "expr": "process_resident_memory_bytes{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"}",
              "legendFormat": "{{pod}}",
              "refId": "A"
            }
          ],
          "title": "Memory",
          "type": "timeseries"
        },
        {
          "datasource": {
            "type": "prometheus",
            "uid": "${source}"
          },
          "fieldConfig": {
            "defaults": {
              "min": 0,
              "unit": "percentunit"
            }
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 0,
            "y": 48
          },
          "targets": [
            {
              "expr": "peat_space_used_bytes{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"} / peat_space_max_bytes{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"} or peat_space_used_inodes{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"} / peat_space_max_inodes{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"}",
              "legendFormat": "{{pod}}: {{resource}}",
              "refId": "A"
            }
          ],
          "title": "Space used",
          "type": "timeseries"
        },
        {
          "datasource": {
            "type": "prometheus",
            "uid": "${source}"
          },
          "fieldConfig": {
            "defaults": {
              "min": 0,
              "unit": "s"
            }
          },
          "gridPos": {
            "h": 8,
            "w": 12,
            "x": 12,
            "y": 48
          },
          "targets": [
            {
              "expr": "peat_space_full_in_seconds{namespace=\"default\", pod=~\"peat-mesh-[0-9]+\"} \u003c 30 * 86400",
              "legendFormat": "{{pod}}: {{resource}}",
              "refId": "A"
            }
          ],
          "title": "Time until full, if within 30 days",
          "type": "timeseries"
        }
      ],
      "refresh": "30s",
      "schemaVersion": 39,
      "templating": {
        "list": [
          {
            "label": "Data source",
            "name": "source",
            "query": "prometheus",
            "type": "datasource"
          }
        ]
      },
      "time": {
        "from": "now-3h",
        "to": "now"
      },
      "title": "peat-mesh: default/peat-mesh",
      "uid": "a8f812bee41957d1855a5227ab38d1dd1f7e21b4"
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
    team: mesh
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
              kubernetes.io/metadata.name: monitoring
        # The pod of `helm test`
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: peat-mesh
              app.kubernetes.io/component: test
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
      to:
        - ipBlock:
            cidr: 10.0.0.1/32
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
    team: mesh
spec:
  selector:
    matchLabels:
      app: peat-mesh
      app.kubernetes.io/name: peat-mesh
      app.kubernetes.io/instance: peat-mesh
  minAvailable: 4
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
    team: mesh
    release: prometheus
spec:
  groups:
    - name: peat-mesh
      # docs/kubernetes.md describes what to do about each.
      rules:
        - alert: PeatMeshNodeMissing
          expr: (count(peat_node_uptime_seconds{namespace="default", pod=~"peat-mesh-[0-9]+"}) or vector(0)) < 5
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: 'Only {{ $value }} of 5 nodes of peat-mesh answer.'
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
    team: mesh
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
    team: mesh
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
    team: mesh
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
    team: mesh
    app.kubernetes.io/component: broker
  annotations:
    example.com/exposed: "no"
spec:
  type: ClusterIP
  ipFamilyPolicy: PreferDualStack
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
    team: mesh
  annotations:
    example.com/exposed: never
spec:
  clusterIP: None
  ipFamilyPolicy: PreferDualStack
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
    team: mesh
  annotations:
    example.com/role: mesh
# Each pod sets whether it needs a token.
automountServiceAccountToken: false
---
# servicemonitor.yaml
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: peat-mesh
  labels:
    app.kubernetes.io/name: peat-mesh
    app.kubernetes.io/instance: peat-mesh
    app.kubernetes.io/version: "0.8.0"
    app.kubernetes.io/managed-by: Helm
    helm.sh/chart: peat-mesh-0.8.0
    team: mesh
    release: prometheus
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: peat-mesh
      app.kubernetes.io/instance: peat-mesh
      app.kubernetes.io/component: broker
  endpoints:
    - port: http
      path: /metrics
      interval: 15s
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
    team: mesh
spec:
  serviceName: peat-mesh
  replicas: 5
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
        team: mesh
        tier: data
      annotations:
        # A new secret replaces the pods, because it changes this annotation.
        checksum/secret: 262883cd1548202ea1803bfb980589f57a7ce037caa0d3c27bc623a322f613e8
        example.com/owner: mesh
    spec:
      serviceAccountName: peat-mesh
      automountServiceAccountToken: true
      # Kubernetes would add variables with service names, which could look like variables of the node.
      enableServiceLinks: false
      imagePullSecrets:
        - name: registry
      priorityClassName: important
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
          image: "registry.example/peat-mesh-node:0.8.0"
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
              value: "::"
            - name: PEAT_BROKER_PORT
              value: "8081"
            - name: PEAT_HTTP_HOSTS
              value: "peat-mesh-broker,peat-mesh,*.peat-mesh,peat-mesh-broker.default,peat-mesh.default,*.peat-mesh.default,peat-mesh-broker.default.svc,peat-mesh.default.svc,*.peat-mesh.default.svc,peat-mesh-broker.default.svc.cluster.local,peat-mesh.default.svc.cluster.local,*.peat-mesh.default.svc.cluster.local"
            - name: PEAT_HTTP_ACCESS
              value: token
            - name: PEAT_IROH_BIND_PORT
              value: "11204"
            - name: PEAT_LOG_FORMAT
              value: json
            - name: RUST_LOG
              value: "info,peat_mesh=debug"
            - name: RUST_BACKTRACE
              value: "1"
          envFrom:
            - configMapRef:
                name: more
                optional: true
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
              cpu: "2"
              memory: 1Gi
            requests:
              cpu: 500m
              memory: 512Mi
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
          whenUnsatisfiable: DoNotSchedule
          labelSelector:
            matchLabels:
              app: peat-mesh
              app.kubernetes.io/name: peat-mesh
              app.kubernetes.io/instance: peat-mesh
        - labelSelector:
            matchLabels:
              app: peat-mesh
          maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
        - effect: NoSchedule
          key: dedicated
          operator: Equal
          value: mesh
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - preference:
              matchExpressions:
              - key: disk
                operator: In
                values:
                - ssd
            weight: 1
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Delete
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
        annotations:
          example.com/backup: daily
      spec:
        accessModes:
          - ReadWriteOnce
        storageClassName: fast
        resources:
          requests:
            storage: 20Gi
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
    team: mesh
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    # The pod of the last run stays, so that `helm test --logs` and `kubectl logs` can show its output.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  enableServiceLinks: false
  imagePullSecrets:
    - name: registry
  securityContext:
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    runAsGroup: 65532
    runAsNonRoot: true
    runAsUser: 65532
    seccompProfile:
      type: RuntimeDefault
  nodeSelector:
    kubernetes.io/os: linux
  tolerations:
    - effect: NoSchedule
      key: dedicated
      operator: Equal
      value: mesh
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
      image: "registry.example/peat-mesh-node:0.8.0"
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
          last=http://peat-mesh-4.peat-mesh.default.svc:8081/api/v1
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
