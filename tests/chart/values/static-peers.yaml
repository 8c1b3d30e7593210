formationSecret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=
replicaCount: 2
clusterName: alpha
blobPolicy: "maps=eager,*=small"
discoveryMode: kubernetes
staticPeers:
  - bravo/peat-mesh-0@192.0.2.7:31204
  - bravo/peat-mesh-1@[2001:db8::7]:31205
networkPolicy:
  enabled: true
  peerCidrs: [192.0.2.0/24, "2001:db8::/32"]
