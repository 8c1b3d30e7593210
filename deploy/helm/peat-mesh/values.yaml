# The comment above a value is its documentation: deploy/helm/generate-readme.py makes README.md from it.
# A line that starts with "##" begins a section.

## Nodes

# Number of nodes. Each has all documents and their files.
replicaCount: 3
image:
  # Name of the image, with the registry if there is one.
  repository: peat-mesh-node
  # In production, set a version: with `latest`, two pods can run two versions.
  tag: latest
  # `sha256:…`, used instead of the tag.
  digest: ""
  # `IfNotPresent` also works for imported images.
  pullPolicy: IfNotPresent
# Secrets for the registry, as `- name: …`.
imagePullSecrets: []

## Formation secret

# Secret that all nodes share: base64 of 16 to 1,024 bytes. Required without `existingSecret`. Give the same one at
# every upgrade.
formationSecret: ""
# The installed secret, in the first of the two upgrades that change it. Pods trust both.
previousSecret: ""
# Lines that `peat-mesh-node revoke` has printed, and `revoked:token:NAME` for tokens. Running pods apply them, and they
# outlast the loss of all pods.
revoked: []
# Lines that `peat-mesh-node secret retire` has printed. With them, devices in a group return after a change of the secret, also if
# all pods were lost. They have only public data.
retired: []
# Name of your own Secret, instead of the four values above. It can have an invitation for each pod.
# Changes of this Secret do not restart the pods.
existingSecret: ""
# Key in `existingSecret`.
existingSecretKey: formation-secret

## Discovery

# How to find peers: `kubernetes`, `mdns` (needs multicast between pods), `static`, or several: `--set
# 'discoveryMode=kubernetes\,mdns'`. `staticPeers` adds `static`.
discoveryMode: kubernetes
# Peers outside the cluster, such as `bravo/peat-mesh-0@192.0.2.7:31204`.
staticPeers: []
# Prefix of the node names (`alpha/peat-mesh-0`). Each cluster or namespace of a formation needs its own.
clusterName: ""
# Largest formation, in nodes, in which each node connects to all others. 3 to 256, the same on all nodes.
maxPeers: 16
# Name of the site. Peers with the same site are near, all others far. Empty: the pods of this release and its network are near.
site: ""
# Most bytes per second between each pod and a peer, blobs included, such as `ship-7=50KB` or `bravo/*=1MB`.
peerBandwidth: []
# `true`: an empty node becomes ready even if it cannot reach its peers. Only for the first install of a site whose
# peers are offline: afterwards, a rolling restart behind a blocked network can delete every document. Also allows upgrades
# that end all pods at the same moment, which deletes every document.
startAlone: false
# When a pod fetches the blobs of documents, by collection, such as `maps=lazy,archive=pinned`. Without an entry for `*`, other
# collections are `eager`, so that each pod has their files. With `lazy` or `small`, a rollout without persistence can lose files.
blobPolicy: ""
# Relays, separated by commas, such as `https://relay.example:3340`. Empty: the one of `relay.enabled`, or none.
irohRelayUrls: ""

## Federation

federation:
  # Connect this cluster with others through gateway pods. See docs/reference/federation.md.
  enabled: false
  # Name of this cluster, and prefix of the node names. Each cluster needs its own.
  cluster: ""
  # Number of gateways, from the first pod on. With 2, one can fail.
  gateways: 1
  # NodePort (UDP) of the first gateway. The others have the next numbers.
  nodePortBase: 31204
  # External addresses or host names of the machines of this cluster.
  externalHosts: []
  # Gateways of the other clusters, such as `bravo/peat-mesh-0@192.0.2.7:31204`.
  staticPeers: []
  # `Cluster`: the NodePort is open on every machine. `Local`: only on the machine of the gateway, which then sees the
  # real addresses of peers.
  externalTrafficPolicy: Cluster
  # Collections to sync with other clusters, as in `PEAT_SYNC_SCOPES`. Empty: all.
  syncScopes: ""
  # The Service of each gateway.
  service:
    # `NodePort` or `LoadBalancer`. A load balancer must pass UDP, at `irohBindPort`.
    type: NodePort
    # Annotations of these Services.
    annotations: {}
    # Class of the load balancers. Empty: default of the cluster.
    loadBalancerClass: ""
    # Networks of the peers that the load balancers admit, such as `192.0.2.0/24`. Empty: all.
    loadBalancerSourceRanges: []
    # For the load balancers, in the order of the gateways: `host` (its address or name, instead of `externalHosts`),
    # `loadBalancerIP` and more `annotations`. All are optional.
    perGateway: []

## Relay

relay:
  # Run a relay. Nodes of this release use it, unless you set `irohRelayUrls`. See docs/guides/networks.md.
  enabled: false
  # TCP and UDP port of the relay.
  port: 3340
  # `false` behind a TLS proxy. Nodes then use `http://`.
  tls: true
  # Use `NodePort` or `LoadBalancer` for nodes outside the cluster. Set `nodePort` then: with 0, Kubernetes picks two
  # random ports, which nodes cannot know.
  service:
    type: ClusterIP
    nodePort: 0
    annotations: {}
  # CPU and memory of the relay.
  resources:
    requests:
      cpu: 50m
      memory: 32Mi
    limits:
      cpu: 500m
      memory: 128Mi

## Ports and log

# TCP port of the HTTP API.
brokerPort: 8081
# Address of the HTTP API: `0.0.0.0`, or `::` for IPv6.
brokerBind: 0.0.0.0
# More host names under which clients reach the HTTP API, such as the DNS name of a load balancer. `*.example.org`
# allows every name below `example.org`.
httpHosts: []
# Web sites and apps that can use the HTTP API, such as `https://app.example.org` or `capacitor://localhost`.
httpOrigins: []
# Addresses or networks of the proxies in front of the HTTP API, such as the pods of the ingress controller: `10.0.0.0/8`. Limits
# then count their clients one by one.
httpProxies: []
# Name of a Secret of the type `kubernetes.io/tls`, for HTTPS. Empty: HTTP. Renewed certificates are used within two minutes.
tlsSecret: ""
# DNS domain of the cluster.
clusterDomain: cluster.local
# UDP port of QUIC.
irohBindPort: 11204
# `text`, or `json` for one object per line.
logFormat: text
# Log filter, as in `RUST_LOG`.
rustLog: "info,peat_mesh=debug"
# More variables for the node, as in a pod. Helm refuses variables that the chart sets.
extraEnv: []
# More sources of variables, as in a pod.
extraEnvFrom: []

## Access to the HTTP API

auth:
  # `token`: clients need a token, see docs/guides/access.md. `open`: every client that reaches the API can do everything.
  access: token
  # Rights of clients without a token, such as `read=maps,weather`.
  anonymous: ""
  # Accept logins of an OpenID Connect provider: `corp: issuer=https://login.example.org audience=peat-mesh`.
  issuers: ""
  # What the roles and groups of these logins allow: `dispatch: read=* write=orders; ops: admin`.
  roles: ""
  # Name of a Secret with the key `token`, which clients need for `/metrics`. The monitors of this chart use it. Empty: `/metrics`
  # is open.
  metricsTokenSecret: ""

## HTTP clients

service:
  # `ClusterIP`, `NodePort` or `LoadBalancer`, for the Service `<name>-broker`.
  type: ClusterIP
  # Port for `NodePort`; 0 for any free port.
  nodePort: 0
  # Networks of the clients of a `LoadBalancer`, such as `192.0.2.0/24`. Empty: all.
  loadBalancerSourceRanges: []
  # Annotations of `<name>-broker`.
  annotations: {}
  # Annotations of the headless Service `<name>`.
  headlessAnnotations: {}
  # `PreferDualStack` or `RequireDualStack`, for all Services. Empty: default of the cluster.
  ipFamilyPolicy: ""
ingress:
  # Create an Ingress for the HTTP API. Use `tls`, so that the tokens of clients stay secret.
  enabled: false
  # IngressClass. Empty: default of the cluster.
  className: ""
  # Host names, such as `mesh.example.org`.
  hosts: []
  # Path prefix that clients can reach: `/`, or `/api/v1` to leave out `/metrics`.
  path: /
  # As in an Ingress: `- secretName: …`, `hosts: […]`.
  tls: []
  # More annotations. The chart sets those that Traefik and ingress-nginx need.
  annotations: {}

## Data

persistence:
  # `false`: documents are stored in the pods, and are lost when all pods are deleted. `true`: each pod has a volume.
  # This cannot change for an installed release.
  enabled: false
  # Size of each volume.
  size: 1Gi
  # StorageClass. Empty: default of the cluster.
  storageClassName: ""
  # Access modes of the volumes.
  accessModes: [ReadWriteOnce]
  # Annotations of the claims.
  annotations: {}
  # When to delete the claims, such as `{whenDeleted: Delete, whenScaled: Retain}` (Kubernetes 1.27). Empty: never.
  retentionPolicy: {}
  # Disk space of a pod without persistence, such as `1Gi`. Blobs can use 80 % of it, and a compaction begins only if its copy of the documents fits. Empty: no limit.
  ephemeralSizeLimit: ""
backup:
  # Save all documents and blobs regularly, in a file that `peat-mesh-node restore` can read.
  enabled: false
  # When, as in a CronJob.
  schedule: "0 3 * * *"
  # Number of good files to keep. Empty and much smaller ones do not count.
  keep: 7
  # Age of the last good file at which `prometheusRule` alerts, in hours. It must be longer than the interval of `schedule`.
  maxAgeHours: 30
  # Size of the volume for the files.
  size: 5Gi
  # StorageClass. Empty: default of the cluster.
  storageClassName: ""
  # Use this PersistentVolumeClaim instead of a new one.
  existingClaim: ""

## Collections, indexes and rules

apply:
  # Collections by name, each with `history`, `ttl`, `delete_after`, `purge_after`, `indexes`, `schema` and `rule`. A pod has
  # them before it serves documents, and applies each change. See docs/reference/apply.md.
  collections: {}
  # Also remove the indexes, rules and settings that `collections` does not name, in the whole formation.
  prune: false
  # The whole settings file as a text, as with `--set-file apply.file=mesh.yaml`, instead of the values above. Helm does not
  # parse it, so `NO` and `on` in a schema stay texts.
  file: ""

## Starting, updating and stopping

# As in a StatefulSet. By default, one pod at a time.
updateStrategy:
  type: RollingUpdate
# Seconds that a new pod must be ready before the next one is replaced (Kubernetes 1.22).
minReadySeconds: 3
# Seconds that a pod still answers before it stops, so that Services stop sending requests to it.
preStopSleepSeconds: 3
# At least `preStopSleepSeconds` plus 25. A pod that stops uses the time to hand over the files that only it has.
terminationGracePeriodSeconds: 40
# Time until the node first answers: 5 minutes. It answers after 5 s also while it checks its store after a crash.
startupProbe:
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 150
# Restarts a pod if its node does not answer, or could not write for 10 minutes.
livenessProbe:
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 3
# Only ready pods get requests. See docs/reference/monitoring.md.
readinessProbe:
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 3
# Limits how many pods a drain can remove at the same time, as a number or a percentage. `minAvailable` replaces
# `maxUnavailable`.
podDisruptionBudget:
  enabled: true
  maxUnavailable: 1
  minAvailable: ""

## Where pods run

# CPU and memory of each pod. Large writes, reads, live queries and tables each have a memory budget, 400 MiB in all. If your
# clients use several of them fully at the same time, set the limit to `1Gi`.
resources:
  requests:
    cpu: 100m
    memory: 128Mi
  limits:
    cpu: 500m
    memory: 256Mi
# Spreads the pods over machines, or over other groups by their label. With `DoNotSchedule`, pods that would exceed
# `maxSkew` stay pending.
topologySpread:
  enabled: true
  topologyKey: kubernetes.io/hostname
  maxSkew: 1
  whenUnsatisfiable: ScheduleAnyway
# More constraints, as in a pod.
topologySpreadConstraints: []
# As in a pod.
nodeSelector: {}
# As in a pod.
tolerations: []
# As in a pod.
affinity: {}
# PriorityClass of the pods.
priorityClassName: ""

## Additions to the pods

# More volumes, as in a pod.
extraVolumes: []
# More volume mounts of the node.
extraVolumeMounts: []
# Init containers, as in a pod.
initContainers: []
# More containers, as in a pod.
sidecars: []

## More objects

# More objects of the release, each as a map or as text. They are templates, so `{{ .Release.Name }}` works.
extraObjects: []

## Names, labels and annotations

# Replaces the name of the chart in object names and in `app.kubernetes.io/name`.
nameOverride: ""
# Replaces the full name of the objects.
fullnameOverride: ""
# Labels for all objects.
commonLabels: {}
# Labels for the pods.
podLabels: {}
# Annotations for the pods.
podAnnotations: {}

## Access

serviceAccount:
  # Create a ServiceAccount.
  create: true
  # Name of the ServiceAccount. Empty: the name of the other objects, or `default` if none is created.
  name: ""
  # Annotations of the ServiceAccount.
  annotations: {}
rbac:
  # Create a Role to list and watch EndpointSlices of the namespace, if `discoveryMode` needs it.
  create: true
# `true`: the cluster assigns the user and group, so pods do not ask for 65532. `auto`: if the cluster is OpenShift.
openshift: auto
# Security context of the pods.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
# Security context of the containers.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
networkPolicy:
  # Allow only the traffic that the nodes need, if the network plugin supports policies.
  enabled: false
  # Clients of the HTTP API, as `from` of a NetworkPolicy. Empty: all pods of the namespace.
  brokerFrom: []
  # Networks of peers outside the release, such as `192.0.2.0/24`.
  peerCidrs: []
  # Networks of the API server. Empty: all.
  apiServerCidrs: []

## Metrics

# ServiceMonitor, with which the Prometheus operator reads `/metrics` of every pod. The operator selects by `labels`,
# such as `{release: prometheus}`.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
# PodMonitor, for operators that do not select ServiceMonitors.
podMonitor:
  enabled: false
  interval: 30s
  labels: {}
# Alerts. See docs/kubernetes.md. A silent device raises one after the silence limit of its group. If its group has set none, it does so after `deviceSilentHours`; with 0, never.
prometheusRule:
  enabled: false
  labels: {}
  deviceSilentHours: 0
# ConfigMap with a dashboard, which the sidecar of Grafana's chart finds by its labels. Use `annotations` for other
# settings of the sidecar, such as `{grafana_folder: Mesh}`.
grafanaDashboard:
  enabled: false
  labels: {grafana_dashboard: "1"}
  annotations: {}
