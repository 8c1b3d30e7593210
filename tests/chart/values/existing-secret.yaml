existingSecret: mesh-secrets
existingSecretKey: mesh
replicaCount: 1
serviceAccount:
  create: false
  name: shared
discoveryMode: mdns
networkPolicy:
  enabled: true
persistence:
  enabled: false
  ephemeralSizeLimit: 1Gi
