formationSecret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=
maxPeers: 32
startAlone: true
httpHosts: [mesh.example.com]
httpOrigins: [https://app.example.org, capacitor://localhost]
httpProxies: [10.0.0.0/8]
tlsSecret: node-tls
auth:
  issuers: "corp: issuer=https://login.example.org audience=peat-mesh"
  roles: "dispatch: read=* write=orders; ops: admin"
  metricsTokenSecret: metrics
prometheusRule:
  deviceSilentHours: 96
  enabled: true
backup:
  enabled: true
service:
  type: LoadBalancer
  nodePort: 31081
  loadBalancerSourceRanges: [192.0.2.0/24]
ingress:
  enabled: true
  className: nginx
  hosts: [mesh.example.org, "*.mesh.example.org"]
  tls:
    - secretName: mesh-tls
      hosts: [mesh.example.org, "*.mesh.example.org"]
  annotations:
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/proxy-body-size: 10m
networkPolicy:
  enabled: true
  brokerFrom:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: ingress-nginx}
podMonitor:
  enabled: true
extraVolumes:
  - name: shared
    emptyDir: {}
extraVolumeMounts:
  - name: shared
    mountPath: /shared
initContainers:
  - name: prepare
    image: registry.example/tool:1
    command: ["true"]
    securityContext: &restricted
      allowPrivilegeEscalation: false
      readOnlyRootFilesystem: true
      capabilities: {drop: [ALL]}
    resources: &resources
      limits: {cpu: 100m, memory: 32Mi}
sidecars:
  - name: exporter
    image: registry.example/tool:1
    securityContext: *restricted
    resources: *resources
    volumeMounts:
      - name: shared
        mountPath: /shared
