formationSecret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=
apply:
  prune: true
  collections:
    orders:
      indexes:
        by-state: {fields: [doc.state]}
      rule:
        read: doc.total < 100 && doc.note != '$(HOME) {{ x }}'
    positions: {history: latest, ttl: 2592000}
extraObjects:
  - apiVersion: v1
    kind: ConfigMap
    metadata:
      name: "{{ .Release.Name }}-object"
    data: {a: b}
  - |
    apiVersion: v1
    kind: ConfigMap
    metadata:
      name: {{ include "peat-mesh.fullname" . }}-text
federation:
  enabled: true
  cluster: alpha
  gateways: 2
  service:
    type: LoadBalancer
    annotations: {pool: edge, address: any}
    loadBalancerClass: example.org/udp
    loadBalancerSourceRanges: [192.0.2.0/24]
    perGateway:
      - {host: "2001:db8::1", loadBalancerIP: "2001:db8::1", annotations: {address: first}}
networkPolicy:
  enabled: true
  brokerFrom:
    - podSelector: {matchLabels: {app: client}}
