apiVersion: v2
name: peat-mesh
description: Syncs JSON documents and files between pods, clusters and machines, without a central server
type: application
version: 0.8.0
# The version of the node that this chart was made for.
appVersion: "0.8.0"
# The first version with EndpointSlice and PodDisruptionBudget in v1.
kubeVersion: ">=1.21.0-0"
keywords: [crdt, sync, mesh, documents]
