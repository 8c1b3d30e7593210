# deploy/helm/generate-readme.py generates README.md from the comment above each value.
# A line that starts with "##" begins a section.

## Nodes

# Number of nodes. Each node stores all documents and their files.
replicaCount: 3
image:
  # Name of the image, including the registry if there is one.
  repository: peat-mesh-node
  # In production, set a version. With `latest`, two pods can end up running different versions.
  tag: latest
  # Digest of the image, as `sha256:…`. If you set it, the tag is ignored.
  digest: ""
  # When to pull the image. `IfNotPresent` also works for images that you have imported by hand.
  pullPolicy: IfNotPresent
# Secrets for logging in to the registry, each as `- name: …`.
imagePullSecrets: []

## Formation secret

# The secret that all nodes share: 16 to 1,024 bytes in base64. It is required unless you set `existingSecret`. Pass the
# same secret with every upgrade.
formationSecret: ""
# Changing the secret takes two upgrades. In the first one, set this to the secret that is currently installed, so that
# the pods trust both.
previousSecret: ""
# The lines that `peat-mesh-node revoke` has printed, and `revoked:token:NAME` for each revoked token. Running pods
# apply these revocations, and listing them here preserves them even if all pods are lost.
revoked: []
# The lines that `peat-mesh-node secret retire` has printed. They let the devices of a group come back after you have
# changed the secret, even if all pods were lost. These lines contain only public data.
retired: []
# Name of your own Secret, to use instead of the four values above. It can contain an invitation for each pod. Changing
# this Secret doesn't restart the pods.
existingSecret: ""
# The key to read from `existingSecret`.
existingSecretKey: formation-secret

## Discovery

# How nodes find their peers: `kubernetes`, `mdns` (needs multicast between pods) or `static`. To combine several, write
# `--set 'discoveryMode=kubernetes\,mdns'`. Setting `staticPeers` adds `static` automatically.
discoveryMode: kubernetes
# Peers outside the cluster, such as `bravo/peat-mesh-0@192.0.2.7:31204`.
staticPeers: []
# Prefix of the node names, such as `alpha` in `alpha/peat-mesh-0`. If a formation spans several clusters or namespaces,
# give each a different prefix.
clusterName: ""
# In a formation of up to this many nodes, each node connects to all the others. Use a number from 3 to 256, and the
# same one on all nodes.
maxPeers: 16
# Name of the site. Peers with the same site count as near, and all others as far. If empty, the pods of this release
# and the peers in its network count as near.
site: ""
# Limits the bytes per second between each pod and a peer, including files, as in `ship-7=50KB` or `bravo/*=1MB`.
peerBandwidth: []
# If `true`, an empty node becomes ready even if it can't reach its peers. Use this only for the first install of a site
# whose peers are offline. If you leave it on, a rolling restart while the network is blocked can delete every document.
# It also turns off the check against upgrades that stop all pods at once. Without volumes, those delete every document.
startAlone: false
# When a pod fetches the files of each collection's documents, as in `maps=lazy,archive=pinned`. Unless you add an entry
# for `*`, all other collections are `eager`, so that every pod has their files. With `lazy` or `small`, a rollout
# without persistence can lose files.
blobPolicy: ""
# URLs of relays, separated by commas, such as `https://relay.example:3340`. If empty, nodes use the chart's own relay
# if `relay.enabled` is set, and otherwise none.
irohRelayUrls: ""

## Federation

federation:
  # Connect this cluster to others through gateway pods. See docs/reference/federation.md.
  enabled: false
  # Name of this cluster, which becomes the prefix of its node names. Give each cluster a different name.
  cluster: ""
  # How many pods act as gateways, starting with the first pod. With 2, the clusters stay connected if one gateway
  # fails.
  gateways: 1
  # UDP NodePort of the first gateway. Each further gateway uses the next port.
  nodePortBase: 31204
  # External addresses or host names of this cluster's machines.
  externalHosts: []
  # Gateways of the other clusters, such as `bravo/peat-mesh-0@192.0.2.7:31204`.
  staticPeers: []
  # With `Cluster`, the NodePort is open on every machine. With `Local`, it is open only on the gateway's machine, and
  # the gateway sees the real addresses of its peers.
  externalTrafficPolicy: Cluster
  # Collections to sync with other clusters, in the format of `PEAT_SYNC_SCOPES`. If empty, all collections sync.
  syncScopes: ""
  # The Service of each gateway.
  service:
    # `NodePort` or `LoadBalancer`. A load balancer must forward UDP on `irohBindPort`.
    type: NodePort
    # Annotations for these Services.
    annotations: {}
    # Class of the load balancers. If empty, the cluster's default is used.
    loadBalancerClass: ""
    # Networks from which the load balancers accept peers, such as `192.0.2.0/24`. If empty, they accept all.
    loadBalancerSourceRanges: []
    # Settings for each gateway's load balancer, in the order of the gateways. An entry can have `host` (the load
    # balancer's address or name, which replaces `externalHosts`), `loadBalancerIP` and additional `annotations`. All
    # three are optional.
    perGateway: []

## Relay

relay:
  # Run a relay. The nodes of this release use it unless you set `irohRelayUrls`. See docs/guides/networks.md.
  enabled: false
  # TCP and UDP port of the relay.
  port: 3340
  # Set this to `false` if the relay is behind a TLS proxy. Nodes then reach the relay with `http://`.
  tls: true
  # The relay's Service. For nodes outside the cluster, use the type `NodePort` or `LoadBalancer`, and set `nodePort`.
  # If you leave it at 0, Kubernetes picks two random ports, which the nodes can't know.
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
# Address on which the HTTP API listens: `0.0.0.0`, or `::` for IPv6.
brokerBind: 0.0.0.0
# Additional host names under which clients reach the HTTP API, such as the DNS name of a load balancer. `*.example.org`
# allows every name below `example.org`.
httpHosts: []
# Origins of the websites and apps that may use the HTTP API, such as `https://app.example.org` or
# `capacitor://localhost`.
httpOrigins: []
# Addresses or networks of the proxies in front of the HTTP API, such as `10.0.0.0/8` for the pods of the ingress
# controller. The node then applies its limits to each client behind a proxy separately.
httpProxies: []
# To serve HTTPS, name a Secret of the type `kubernetes.io/tls`. If empty, the node serves HTTP. A renewed certificate
# takes effect within two minutes.
tlsSecret: ""
# DNS domain of the cluster.
clusterDomain: cluster.local
# UDP port on which the nodes sync over QUIC.
irohBindPort: 11204
# Format of the log: `text`, or `json` for one object per line.
logFormat: text
# Log filter, as in `RUST_LOG`.
rustLog: "info,peat_mesh=debug"
# Additional environment variables for the node, like `env` in a pod spec. Helm rejects variables that the chart already
# sets.
extraEnv: []
# Additional sources of environment variables, like `envFrom` in a pod spec.
extraEnvFrom: []

## Access to the HTTP API

auth:
  # With `token`, clients need a token (see docs/guides/access.md). With `open`, every client that reaches the API can
  # do everything.
  access: token
  # Permissions of clients without a token, such as `read=maps,weather`.
  anonymous: ""
  # OpenID Connect providers whose logins the nodes accept, as in
  # `corp: issuer=https://login.example.org audience=peat-mesh`.
  issuers: ""
  # Permissions for the roles and groups of these logins, as in `dispatch: read=* write=orders; ops: admin`.
  roles: ""
  # Name of a Secret whose key `token` holds the token that clients need for `/metrics`. The chart's ServiceMonitor and
  # PodMonitor use it. If empty, anyone can read `/metrics`.
  metricsTokenSecret: ""

## HTTP clients

service:
  # Type of the Service `<name>-broker`: `ClusterIP`, `NodePort` or `LoadBalancer`.
  type: ClusterIP
  # Port for the type `NodePort`. With 0, Kubernetes picks a free port.
  nodePort: 0
  # Networks from which a `LoadBalancer` accepts clients, such as `192.0.2.0/24`. If empty, it accepts all.
  loadBalancerSourceRanges: []
  # Annotations for the Service `<name>-broker`.
  annotations: {}
  # Annotations for the headless Service `<name>`.
  headlessAnnotations: {}
  # IP family policy of all Services: `PreferDualStack` or `RequireDualStack`. If empty, the cluster's default is used.
  ipFamilyPolicy: ""
ingress:
  # Create an Ingress for the HTTP API. Also set `tls`, so that nobody can read your clients' tokens in transit.
  enabled: false
  # Name of the IngressClass. If empty, the cluster's default is used.
  className: ""
  # Host names, such as `mesh.example.org`.
  hosts: []
  # Path prefix that clients can reach: `/`, or `/api/v1` to leave out `/metrics`.
  path: /
  # TLS settings as in an Ingress: a list of entries with `secretName` and `hosts`.
  tls: []
  # Additional annotations. The chart already sets the ones that Traefik and ingress-nginx need.
  annotations: {}

## Data

persistence:
  # With `true`, each pod has a persistent volume. With `false`, the data is stored inside the pods, and is lost when all
  # pods are deleted. `auto` means `true` for a new installation, and keeps what is installed during an upgrade. Argo CD
  # and `helm template` can't see what is installed, so for them, `auto` always means `true`.
  enabled: auto
  # Size of each volume. If you leave this value or one of the next three at its default, an upgrade keeps the installed
  # setting.
  size: 1Gi
  # Name of the StorageClass. If empty, the cluster's default is used.
  storageClassName: ""
  # Access modes of the volumes.
  accessModes: [ReadWriteOnce]
  # Annotations for the PersistentVolumeClaims.
  annotations: {}
  # When to delete the claims, such as `{whenDeleted: Delete, whenScaled: Retain}` (needs Kubernetes 1.27). If empty,
  # they are never deleted.
  retentionPolicy: {}
  # Limits the disk space of a pod without persistence, as in `1Gi`. Files can use 80% of this space, and a compaction
  # only starts if there is room for a copy of the documents. If empty, there is no limit.
  ephemeralSizeLimit: ""
backup:
  # Regularly save all documents and their files to an archive that `peat-mesh-node restore` can read.
  enabled: false
  # When to run the backup, in the schedule format of a CronJob.
  schedule: "0 3 * * *"
  # Number of good backups to keep. A backup that is incomplete, empty, or much smaller than the last good one doesn't
  # count.
  keep: 7
  # `prometheusRule` alerts when the last good backup is this many hours old. Choose more than the interval of
  # `schedule`.
  maxAgeHours: 30
  # Size of the volume that holds the backups.
  size: 5Gi
  # Name of the StorageClass. If empty, the cluster's default is used.
  storageClassName: ""
  # Use this PersistentVolumeClaim instead of creating one.
  existingClaim: ""

## Collections, indexes and rules

apply:
  # Settings of your collections, by name. Each can have `history`, `ttl`, `delete_after`, `purge_after`, `indexes`,
  # `schema` and `rule`. A pod applies them before it serves documents, and again whenever they change. If you
  # remove a `ttl` or a retention from a collection here, it ends. See docs/reference/apply.md.
  collections: {}
  # Also remove the indexes, rules and settings that `collections` doesn't list. This affects the whole formation.
  prune: false
  # The whole settings file as a string, to use instead of the values above: `--set-file apply.file=mesh.yaml`. Helm
  # doesn't parse this string, so it can't turn `NO` and `on` in a schema into booleans.
  file: ""

## Starting, updating and stopping

# Update strategy of the StatefulSet. By default, it replaces one pod at a time.
updateStrategy:
  type: RollingUpdate
# How many seconds a new pod must be ready before the next pod is replaced (needs Kubernetes 1.22).
minReadySeconds: 3
# How many seconds a pod keeps responding before it stops. This gives the Services time to stop sending it requests.
preStopSleepSeconds: 3
# How many seconds a pod gets to stop, which must be at least `preStopSleepSeconds` plus 25. The pod uses this time to
# hand over the files of which it has the only copy.
terminationGracePeriodSeconds: 40
# By default, a node gets 5 minutes to respond for the first time. It responds after 5 seconds even if it is still
# checking its store after a crash.
startupProbe:
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 150
# Restarts a pod if its node doesn't respond, or has been unable to write for 10 minutes.
livenessProbe:
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 3
# Only pods that pass this probe receive requests. See docs/reference/monitoring.md.
readinessProbe:
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 3
# Limits how many pods a drain can evict at the same time, as a number or a percentage. If you set `minAvailable`, it
# replaces `maxUnavailable`.
podDisruptionBudget:
  enabled: true
  maxUnavailable: 1
  minAvailable: ""

## Where pods run

# CPU and memory of each pod. Large writes, reads, live queries and tables each have a memory budget, and these budgets
# add up to 400 MiB. If your clients exhaust several of them at the same time, raise the limit to `1Gi`.
resources:
  requests:
    cpu: 100m
    memory: 128Mi
  limits:
    cpu: 500m
    memory: 256Mi
# Spreads the pods across machines, or across whatever the label in `topologyKey` identifies. With `DoNotSchedule`, a
# pod that would exceed `maxSkew` remains pending.
topologySpread:
  enabled: true
  topologyKey: kubernetes.io/hostname
  maxSkew: 1
  whenUnsatisfiable: ScheduleAnyway
# Additional topology spread constraints, as in a pod spec.
topologySpreadConstraints: []
# Node selector of the pods, as in a pod spec.
nodeSelector: {}
# Tolerations of the pods, as in a pod spec.
tolerations: []
# Affinity rules of the pods, as in a pod spec.
affinity: {}
# PriorityClass of the pods.
priorityClassName: ""

## Additions to the pods

# Additional volumes, as in a pod spec.
extraVolumes: []
# Additional volume mounts for the node's container.
extraVolumeMounts: []
# Init containers, as in a pod spec.
initContainers: []
# Additional containers, as in a pod spec.
sidecars: []

## More objects

# Additional objects for the release, each as a map or a string. Helm renders them as templates, so you can use
# `{{ .Release.Name }}`.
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
  # Name of the ServiceAccount. If empty, it has the same name as the other objects, or is `default` if `create` is
  # `false`.
  name: ""
  # Annotations for the ServiceAccount.
  annotations: {}
rbac:
  # Create a Role that lets the pods list and watch the namespace's EndpointSlices, if `discoveryMode` needs that.
  create: true
# If `true`, the pods don't ask for the user and group 65532, because the cluster assigns its own. `auto` does this if
# it detects OpenShift.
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
  # Allow only the traffic that the nodes need. Your network plugin must support network policies.
  enabled: false
  # Who may reach the HTTP API, in the format of a NetworkPolicy's `from`. If empty, all pods in the namespace may.
  brokerFrom: []
  # Networks of peers outside the release, such as `192.0.2.0/24`.
  peerCidrs: []
  # Networks in which the pods may reach the Kubernetes API server. If empty, all networks are allowed.
  apiServerCidrs: []

## Metrics

# A ServiceMonitor, which makes the Prometheus operator scrape `/metrics` on every pod. Set `labels` to what your
# operator selects, such as `{release: prometheus}`.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
# A PodMonitor, for operators that don't select ServiceMonitors.
podMonitor:
  enabled: false
  interval: 30s
  labels: {}
# A PrometheusRule with the alerts that docs/kubernetes.md lists. A silent device raises an alert when it exceeds its
# group's silence limit. If the group has no such limit, `deviceSilentHours` applies, where 0 means never.
prometheusRule:
  enabled: false
  labels: {}
  deviceSilentHours: 0
# A ConfigMap with a dashboard, which the sidecar of Grafana's chart finds by its labels. Use `annotations` for the
# sidecar's other settings, such as `{grafana_folder: Mesh}`.
grafanaDashboard:
  enabled: false
  labels: {grafana_dashboard: "1"}
  annotations: {}
