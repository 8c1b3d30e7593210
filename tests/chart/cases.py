"""Values that the chart is rendered with, and values that it must refuse."""

# 32 bytes whose base64 has every character that a shell or `--set` could misread.
SECRET = "++//+/0123456789abcdefABCDEFghijklmnop/+//8="

# Golden file → (values file or None, `--set` expressions)
RENDERED = {
    # The shortest `helm install` that operators use.
    "default": (None, [f"formationSecret={SECRET}", "replicaCount=3"]),
    "high-availability": ("high-availability.yaml", []),
    "existing-secret": ("existing-secret.yaml", []),
    "static-peers": ("static-peers.yaml", []),
    "federation": ("federation.yaml", []),
    "relay": ("relay.yaml", []),
    "additions": ("additions.yaml", []),
    "web": ("web.yaml", []),
}

GOOD = f"formationSecret={SECRET}"

RETIRED = "retired:" + "A" * 171

# Name → (`--set` expressions, texts that the message must contain with every version of Helm)
REFUSED = {
    "no-secret": ([], ["formationSecret is not set", '--set formationSecret="$(openssl rand -base64 32)"']),
    "unknown-blob-policy": ([GOOD, "blobPolicy=maps=now"], ["blobPolicy"]),
    "revoked-token-with-a-space": ([GOOD, "revoked={revoked:token:my app}"], ["revoked"]),
    "retired-line-cut-off": ([GOOD, f"retired={{{RETIRED[:-1]}}}"], ["retired"]),
    "retired-and-existing-secret": (["existingSecret=mine", f"retired={{{RETIRED}}}"], ["retired does not change existingSecret"]),
    "secret-no-base64": (["formationSecret=%%%%%%%%%%%%%%%%%%%%%%%%"], ["formationSecret is not base64"]),
    "secret-half-a-byte": (["formationSecret=AAAAAAAAAAAAAAAAAAAAAAAAA"], ["formationSecret is not base64"]),
    "secret-too-short": (["formationSecret=MDEyMzQ1Njc4OWFiY2Rl"], ["formationSecret is 15 bytes", "at least 16"]),
    "secret-too-long": (["formationSecret=" + "A" * 1368], ["formationSecret is 1026 bytes", "at most 1024"]),
    "previous-secret-too-short": ([GOOD, "previousSecret=MDEy"], ["previousSecret is 3 bytes"]),
    "previous-and-existing-secret": (["existingSecret=mine", f"previousSecret={SECRET}"], ["do not change existingSecret"]),
    "invitation-as-secret": (["formationSecret=peat1:AAAA"], ["put invitations into existingSecret"]),
    "two-secrets": ([GOOD, "existingSecret=mine"], ["formationSecret and existingSecret are both set"]),
    "typo": ([GOOD, "replicas=3"], ["replicas"]),
    "typo-inside": ([GOOD, "image.version=3"], ["image", "version"]),
    "negative-replicas": ([GOOD, "replicaCount=-1"], ["replicaCount", "0"]),
    "replicas-in-words": ([GOOD, "replicaCount=three"], ["replicaCount", "integer"]),
    "unknown-discovery": ([GOOD, "discoveryMode=dns"], ["discoveryMode", "kubernetes", "mdns", "static"]),
    "static-without-peers": ([GOOD, "discoveryMode=static"], ["staticPeers is empty", "discoveryMode asks for static"]),
    "peer-without-a-name": ([GOOD, "staticPeers={192.0.2.7:31204}"], ["staticPeers", "@"]),
    "peers-behind-the-policy": (
        [GOOD, "networkPolicy.enabled=true", "staticPeers={a@192.0.2.7:31204}"],
        ["networkPolicy.peerCidrs is empty"],
    ),
    "federation-without-a-name": (
        [GOOD, "federation.enabled=true", "federation.staticPeers={b/a-0@192.0.2.7:31204}"],
        ["federation.cluster is not set", "--set federation.cluster=alpha"],
    ),
    "federation-with-peers-of-all-pods": (
        [GOOD, "federation.enabled=true", "federation.cluster=alpha", "staticPeers={b/a-0@192.0.2.7:31204}"],
        ["staticPeers and federation are both set"],
    ),
    "federation-with-two-names": (
        [GOOD, "federation.enabled=true", "federation.cluster=alpha", "clusterName=beta"],
        ["clusterName and federation.cluster differ"],
    ),
    "more-gateways-than-pods": (
        [GOOD, "federation.enabled=true", "federation.cluster=alpha", "federation.gateways=4"],
        ["federation.gateways is 4", "only 3 pods"],
    ),
    "machines-behind-load-balancers": (
        [GOOD, "federation.enabled=true,federation.cluster=a,federation.service.type=LoadBalancer,federation.externalHosts={a}"],
        ["federation.externalHosts is for NodePorts"],
    ),
    "load-balancers-without-their-type": (
        [GOOD, "federation.enabled=true,federation.cluster=a,federation.service.perGateway[0].host=a,federation.service.perGateway[1].host=b"],
        ["need federation.service.type=LoadBalancer", "more entries than federation.gateways"],
    ),
    "typo-in-a-collection": ([GOOD, "apply.collections.orders.histroy=full"], ["histroy"]),
    "file-beside-collections": ([GOOD, "apply.file=a,apply.collections.orders.history=full"], ["apply.file replaces"]),
    "port-too-high": ([GOOD, "irohBindPort=70000"], ["irohBindPort"]),
    "port-for-root": ([GOOD, "brokerPort=80"], ["brokerPort"]),
    "persistence-in-words": ([GOOD, "persistence.enabled=always"], ["persistence", "enabled", "auto"]),
    "pull-policy": ([GOOD, "image.pullPolicy=never"], ["pullPolicy", "Never"]),
    "log-format": ([GOOD, "logFormat=xml"], ["logFormat", "json"]),
    "too-little-time-to-stop": (
        [GOOD, "terminationGracePeriodSeconds=30", "preStopSleepSeconds=10"],
        ["terminationGracePeriodSeconds is 30", "at least 35"],
    ),
    "ingress-without-a-host": ([GOOD, "ingress.enabled=true"], ["ingress.hosts is empty"]),
    "clients-behind-the-policy": (
        [GOOD, "networkPolicy.enabled=true", "service.type=NodePort"],
        ["networkPolicy.brokerFrom is empty"],
    ),
    "two-monitors": (
        [GOOD, "serviceMonitor.enabled=true", "podMonitor.enabled=true"],
        ["serviceMonitor and podMonitor are both enabled"],
    ),
    "too-few-peers": ([GOOD, "maxPeers=2"], ["maxPeers", "3"]),
    "variable-of-the-chart": ([GOOD, "extraEnv[0].name=RUST_LOG"], ["extraEnv: RUST_LOG", "use the value rustLog"]),
    "label-of-the-chart": ([GOOD, "commonLabels.app=mine"], ["commonLabels: the label app is reserved for the chart"]),
    "several-at-once": (
        ["podLabels.app=mine", "terminationGracePeriodSeconds=1"],
        ["formationSecret is not set", "terminationGracePeriodSeconds is 1", "podLabels: the label app"],
    ),
}

# Secrets of the user in the cluster of these tests.
IN_CLUSTER = {"same": SECRET + "\n", "other": "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY="}
IN_CLUSTER["both"] = f'\ufeff"{IN_CLUSTER["other"]}"\r\nprevious: {SECRET[:20]}\r\n{SECRET[20:]}\r\nrevoked:AAAA\r\n'
OWN = ["existingSecret=", GOOD]
NEW = ["existingSecret=", f"formationSecret={IN_CLUSTER['other']}"]
BOTH = [*NEW, f"previousSecret={SECRET}"]
# With this value, the cluster reports that one pod is not updated yet.
HALF_WAY = "updateStrategy.rollingUpdate.partition=1"
# Name → (`--set` expressions of the installed release, those of the upgrade, texts that the refusal must contain, or None if the
# upgrade must work). An upgrade that ends all pods at the same moment deletes all documents.
ENDS_ALL = ["replaces all pods at the same moment", "set replicaCount=2 for this upgrade", "startAlone=true"]
UPGRADES = {
    "one pod, without a change": (["replicaCount=1"], ["replicaCount=1"], None),
    "one pod, and only a Service changes": (["replicaCount=1"], ["replicaCount=1", "service.type=NodePort"], None),
    "one pod, and a quantity is written in another way": (
        ["replicaCount=1", "resources.limits.memory=1024Mi", "resources.limits.cpu=0.5"],
        ["replicaCount=1", "resources.limits.memory=1Gi", "resources.limits.cpu=500m"],
        None,
    ),
    "one pod, with a new image": (["replicaCount=1"], ["replicaCount=1", "image.tag=new"], [*ENDS_ALL, ".image"]),
    "one pod, with more memory": (
        ["replicaCount=1"],
        ["replicaCount=1", "resources.limits.memory=1Gi"],
        [*ENDS_ALL, "resources.limits.memory"],
    ),
    "one pod, without its old node selector": (
        ["replicaCount=1", "nodeSelector.disk=ssd"],
        ["replicaCount=1"],
        [*ENDS_ALL, "spec.nodeSelector"],
    ),
    "one pod, without its old variable": (
        ["replicaCount=1", "extraEnv[0].name=A,extraEnv[0].value=a"],
        ["replicaCount=1"],
        [*ENDS_ALL, "peat-mesh-node.env"],
    ),
    "from one pod to two, with a new image": (["replicaCount=1"], ["replicaCount=2", "image.tag=new"], None),
    "from three pods to one": (["replicaCount=3"], ["replicaCount=1"], None),
    "from three pods to one, with a new image": (["replicaCount=3"], ["replicaCount=1", "image.tag=new"], ENDS_ALL),
    "from three pods to none": (["replicaCount=3"], ["replicaCount=0"], ["replicaCount is 0", "startAlone=true"]),
    "from no pod to one, with a new image": (["replicaCount=0"], ["replicaCount=1", "image.tag=new"], None),
    "three pods, with a new image": (["replicaCount=3"], ["replicaCount=3", "image.tag=new"], None),
    "three pods, of which all can be replaced together": (
        ["replicaCount=3"],
        ["replicaCount=3", "image.tag=new", "updateStrategy.rollingUpdate.maxUnavailable=70%"],
        ["replaces all pods at the same moment", "maxUnavailable below replicaCount"],
    ),
    "three pods, of which two can be replaced together": (
        ["replicaCount=3"],
        ["replicaCount=3", "image.tag=new", "updateStrategy.rollingUpdate.maxUnavailable=60%"],
        None,
    ),
    "one pod that is replaced only when a user deletes it": (
        ["replicaCount=1"],
        ["replicaCount=1", "image.tag=new", "updateStrategy.type=OnDelete"],
        None,
    ),
    "one pod whose documents are not needed": (
        ["replicaCount=1"],
        ["replicaCount=1", "image.tag=new", "startAlone=true"],
        None,
    ),
    "one pod with a volume": (
        ["replicaCount=1", "persistence.enabled=true"],
        ["replicaCount=1", "persistence.enabled=true", "image.tag=new"],
        None,
    ),
    "the secret moves to a Secret of the user": (OWN, [], None),
    "the secret moves from a Secret of the user": ([], OWN, None),
    "another secret in a Secret of the user": (OWN, ["existingSecret=other"], ["existingSecret is not the installed one"]),
    "another secret than in the Secret of the user": (
        ["existingSecret=other"],
        OWN,
        ["formationSecret is not the installed one", "kubectl get secret -n default other -o go-template="],
    ),
    "the first step to a new secret": (OWN, BOTH, None),
    "the second step to a new secret": (["existingSecret=both"], NEW, None),
    "the second step with the line of the retired secret": (["existingSecret=both"], [*NEW, f"retired={{{RETIRED}}}"], None),
    "the second step before the first has finished": (["existingSecret=both", HALF_WAY], NEW, ["only the previous secret"]),
    "back from an unfinished first step": (["existingSecret=both", HALF_WAY], [], None),
    "another Secret of the user with another secret": ([], ["existingSecret=other"], ["is not the installed one"]),
    "another secret in a Secret of the user, with persistence": (
        [*OWN, "persistence.enabled=true"],
        ["existingSecret=other", "persistence.enabled=true"],
        ["existingSecret is not the installed one"],
    ),
    "another secret": (
        OWN,
        ["existingSecret=", f"formationSecret={IN_CLUSTER['other']}"],
        ["formationSecret is not the installed one", "kubectl get secret -n default peat-mesh -o go-template="],
    ),
}

# Release, namespace, `--set` expressions → host names that PEAT_HTTP_HOSTS must contain, and names that it must not contain
# because an attacker could register them as a public domain.
HTTP_HOSTS = (
    (
        ("peat-mesh", "team-1", []),
        ["peat-mesh-broker", "peat-mesh-broker.team-1", "*.peat-mesh", "*.peat-mesh.team-1.svc.cluster.local"],
        [],
    ),
    (
        ("peat-mesh", "cloud", ["clusterDomain=k8s.internal"]),
        ["peat-mesh-broker.cloud.svc", "*.peat-mesh.cloud.svc.k8s.internal"],
        ["peat-mesh-broker.cloud", "peat-mesh.cloud", "*.peat-mesh.cloud"],
    ),
    (("app", "default", ["fullnameOverride=app"]), ["app-broker", "app", "app-broker.default"], ["*.app"]),
    (("peat-mesh", "xn--p1ai", []), ["peat-mesh-broker.xn--p1ai.svc"], ["peat-mesh-broker.xn--p1ai"]),
)

# The values that operators rely on, with their promised defaults.
PROMISED = {
    "replicaCount": 3,
    "image": {"repository": "peat-mesh-node", "tag": "latest", "pullPolicy": "IfNotPresent"},
    "formationSecret": "",
    "discoveryMode": "kubernetes",
    "brokerPort": 8081,
    "irohBindPort": 11204,
    "irohRelayUrls": "",
    "rustLog": "info,peat_mesh=debug",
    "resources": {
        "requests": {"cpu": "100m", "memory": "128Mi"},
        "limits": {"cpu": "500m", "memory": "256Mi"},
    },
}
