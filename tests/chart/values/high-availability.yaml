replicaCount: 5
image:
  repository: registry.example/peat-mesh-node
  tag: 0.8.0
imagePullSecrets:
  - name: registry
formationSecret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=
persistence:
  enabled: true
  size: 20Gi
  storageClassName: fast
  annotations:
    example.com/backup: daily
  retentionPolicy: {whenDeleted: Retain, whenScaled: Delete}
podDisruptionBudget:
  minAvailable: 4
resources:
  requests: {cpu: 500m, memory: 512Mi}
  limits: {cpu: "2", memory: 1Gi}
topologySpread:
  whenUnsatisfiable: DoNotSchedule
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway
    labelSelector:
      matchLabels: {app: peat-mesh}
tolerations:
  - key: dedicated
    operator: Equal
    value: mesh
    effect: NoSchedule
nodeSelector: {kubernetes.io/os: linux}
affinity:
  nodeAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      - weight: 1
        preference:
          matchExpressions: [{key: disk, operator: In, values: [ssd]}]
priorityClassName: important
commonLabels: {team: mesh}
podLabels: {tier: data}
podAnnotations: {example.com/owner: mesh}
service:
  annotations: {example.com/exposed: "no"}
  headlessAnnotations: {example.com/exposed: never}
  ipFamilyPolicy: PreferDualStack
serviceAccount:
  annotations: {example.com/role: mesh}
brokerBind: "::"
logFormat: json
extraEnv:
  - name: RUST_BACKTRACE
    value: "1"
extraEnvFrom:
  - configMapRef: {name: more, optional: true}
networkPolicy:
  enabled: true
  brokerFrom:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}
  apiServerCidrs: [10.0.0.1/32]
serviceMonitor:
  enabled: true
  interval: 15s
  labels: {release: prometheus}
prometheusRule:
  enabled: true
  labels: {release: prometheus}
grafanaDashboard:
  enabled: true
  annotations: {grafana_folder: Mesh}
