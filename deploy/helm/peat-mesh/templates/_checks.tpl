{{- /* Checks that values.schema.json cannot make, or only with the secret in the message. Reports all mistakes at once. */ -}}

{{- define "peat-mesh.check" -}}
{{- $problems := concat
  (include "peat-mesh.check.secret" . | fromYamlArray)
  (include "peat-mesh.check.discovery" . | fromYamlArray)
  (include "peat-mesh.check.clients" . | fromYamlArray)
  (include "peat-mesh.check.pods" . | fromYamlArray)
  (include "peat-mesh.check.volumes" . | fromYamlArray)
-}}
{{- with $problems }}{{ fail (join "\n" .) }}{{ end -}}
{{- end -}}

{{- define "peat-mesh.check.secret" -}}
{{- $problems := list -}}
{{- $make := "--set formationSecret=\"$(openssl rand -base64 32)\"" -}}
{{- if .Values.existingSecret -}}
{{- if trim .Values.formationSecret -}}
{{- $problems = append $problems "formationSecret and existingSecret are both set: set one of them" -}}
{{- else if or .Values.previousSecret .Values.revoked -}}
{{- $problems = append $problems "previousSecret and revoked do not change existingSecret: add the lines previous:… and revoked:… to your Secret" -}}
{{- else if .Values.retired -}}
{{- $problems = append $problems "retired does not change existingSecret: add the lines retired:… to your Secret" -}}
{{- end -}}
{{- else if not (include "peat-mesh.bareSecret" .Values.formationSecret) -}}
{{- $problems = append $problems (printf "formationSecret is not set. For a new formation: %s; for an existing one: set the same secret again, or name its Secret in existingSecret" $make) -}}
{{- end -}}
{{- range $value := list "formationSecret" "previousSecret" -}}
{{- with $secret := include "peat-mesh.bareSecret" (get $.Values $value) -}}
{{- $digits := trimAll "=" $secret -}}
{{- $bytes := div (mul 3 (len $digits)) 4 -}}
{{- if regexMatch "(peat1|previous|revoked|retired):" $secret -}}
{{- $problems = append $problems (printf "%s takes one secret: put invitations into existingSecret, and other lines into previousSecret, revoked and retired" $value) -}}
{{- else if or
    (not (regexMatch "^([A-Za-z0-9+/]+|[A-Za-z0-9_-]+)={0,2}$" $secret))
    (eq (mod (len $digits) 4) 1)
    (and (ne $secret $digits) (ne (mod (len $secret) 4) 0))
-}}
{{- $problems = append $problems (printf "%s is not base64. To make one: %s" $value $make) -}}
{{- else if lt $bytes 16 -}}
{{- $problems = append $problems (printf "%s is %d bytes long, but at least 16 are needed. To make one: %s" $value $bytes $make) -}}
{{- else if gt $bytes 1024 -}}
{{- $problems = append $problems (printf "%s is %d bytes long, but at most 1024 are allowed. To make one: %s" $value $bytes $make) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- with include "peat-mesh.check.secretChange" . -}}
{{- $problems = append $problems . -}}
{{- end -}}
{{- toYaml $problems -}}
{{- end -}}

{{- /* Why new pods would share no secret with the running ones. Without a cluster, `lookup` finds nothing. */ -}}
{{- define "peat-mesh.check.secretChange" -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "peat-mesh.fullname" .) | default dict -}}
{{- $mayPart := or (and .Values.startAlone (include "peat-mesh.hasVolumes" .)) (not (dig "spec" "replicas" 0 $installed)) -}}
{{- range dig "spec" "template" "spec" "volumes" list $installed -}}
{{- if and (eq .name "formation-secret") (not $mayPart) -}}
{{- $key := (first .secret.items).key -}}
{{- /* Users who keep their own Secret need no right to read it. */ -}}
{{- if or (ne .secret.secretName $.Values.existingSecret) (ne $key $.Values.existingSecretKey) -}}
{{- $lines := include "peat-mesh.secretLines" $ -}}
{{- with $.Values.existingSecret -}}
{{- $lines = include "peat-mesh.storedSecret" (list $ . $.Values.existingSecretKey) -}}
{{- end -}}
{{- $before := include "peat-mesh.storedSecret" (list $ .secret.secretName $key) | include "peat-mesh.secretsIn" | fromYamlArray -}}
{{- $after := include "peat-mesh.secretsIn" $lines | fromYamlArray -}}
{{- $all := concat $before $after -}}
{{- if not (and $before $after) -}}
{{- else if eq (len (uniq $all)) (len $all) -}}
{{- printf "%s is not the installed one, so new pods could not sync with the running ones. The installed one: kubectl get secret -n %s %s -o go-template='{{index .data \"%s\" | base64decode}}'; to change it, keep it as the previous one for one upgrade: see \"Change the secret\" in docs/kubernetes.md" (empty $.Values.existingSecret | ternary "formationSecret" "the secret in existingSecret") $.Release.Namespace .secret.secretName $key -}}
{{- else if and (not (has (last $before) $after)) (lt (dig "status" "updatedReplicas" 0 $installed | int) (dig "status" "replicas" 0 $installed | int)) -}}
{{- printf "some pods may have only the previous secret: keep it until kubectl rollout status -n %s statefulset/%s has finished" $.Release.Namespace $installed.metadata.name -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* The secrets in a secret file, newest first, each in one spelling. None if it has invitations, which only a node can compare. */ -}}
{{- define "peat-mesh.secretsIn" -}}
{{- $text := regexReplaceAll "#.*|revoked:.*|retired:.*|(export +)?PEAT_FORMATION_SECRET *[=:]" (replace "\x00" "" .) "" -}}
{{- $text = regexReplaceAll "[^A-Za-z0-9+/:]" ($text | replace "-" "+" | replace "_" "/") "" -}}
{{- contains "peat1:" $text | ternary "" $text | splitList "previous:" | compact | uniq | toYaml -}}
{{- end -}}

{{- define "peat-mesh.storedSecret" -}}
{{- $stored := lookup "v1" "Secret" (first .).Release.Namespace (index . 1) | default dict -}}
{{- get (get $stored "data" | default dict) (last .) | b64dec | trim -}}
{{- end -}}

{{- define "peat-mesh.check.discovery" -}}
{{- $problems := list -}}
{{- if and (has "static" (splitList "," .Values.discoveryMode)) (not (include "peat-mesh.staticPeers" .)) -}}
{{- $problems = append $problems "staticPeers is empty, but discoveryMode asks for static: name at least one peer, for example --set 'staticPeers={bravo/peat-mesh-0@192.0.2.7:31204}'" -}}
{{- end -}}
{{- if .Values.federation.enabled -}}
{{- if not (include "peat-mesh.cluster" .) -}}
{{- $problems = append $problems "federation.cluster is not set: pods of two clusters have equal names, and the key of a node depends on its name. Give each cluster its own, for example --set federation.cluster=alpha" -}}
{{- end -}}
{{- if .Values.staticPeers -}}
{{- $problems = append $problems "staticPeers and federation are both set: name the gateways of the other clusters in federation.staticPeers, which only this cluster's gateways dial" -}}
{{- end -}}
{{- if and .Values.clusterName .Values.federation.cluster (ne .Values.clusterName .Values.federation.cluster) -}}
{{- $problems = append $problems "clusterName and federation.cluster differ: set one of them" -}}
{{- end -}}
{{- $service := .Values.federation.service | default dict -}}
{{- if include "peat-mesh.hasLoadBalancers" . -}}
{{- if .Values.federation.externalHosts -}}
{{- $problems = append $problems "federation.externalHosts is for NodePorts: give the address of each load balancer as host in federation.service.perGateway" -}}
{{- end -}}
{{- else if or $service.perGateway $service.loadBalancerClass $service.loadBalancerSourceRanges -}}
{{- $problems = append $problems "perGateway, loadBalancerClass and loadBalancerSourceRanges need federation.service.type=LoadBalancer" -}}
{{- end -}}
{{- if gt (len ($service.perGateway | default list)) (int .Values.federation.gateways) -}}
{{- $problems = append $problems "federation.service.perGateway has more entries than federation.gateways" -}}
{{- end -}}
{{- if gt (int .Values.federation.gateways) (int .Values.replicaCount) -}}
{{- $problems = append $problems (printf "federation.gateways is %d, but there are only %d pods (replicaCount)" (int .Values.federation.gateways) (int .Values.replicaCount)) -}}
{{- end -}}
{{- end -}}
{{- if and .Values.networkPolicy.enabled (include "peat-mesh.staticPeers" .) (not .Values.networkPolicy.peerCidrs) -}}
{{- $problems = append $problems "networkPolicy.peerCidrs is empty, so the policy would block the staticPeers: set their networks, for example --set 'networkPolicy.peerCidrs={192.0.2.0/24}'" -}}
{{- end -}}
{{- toYaml $problems -}}
{{- end -}}

{{- define "peat-mesh.check.clients" -}}
{{- $problems := list -}}
{{- if and .Values.ingress.enabled (not .Values.ingress.hosts) -}}
{{- $problems = append $problems "ingress.hosts is empty: name at least one host, for example --set 'ingress.hosts={mesh.example.org}'" -}}
{{- end -}}
{{- if and .Values.networkPolicy.enabled (not .Values.networkPolicy.brokerFrom) (or .Values.ingress.enabled (ne .Values.service.type "ClusterIP")) -}}
{{- $problems = append $problems "networkPolicy.brokerFrom is empty, so the policy would block clients from outside the namespace: allow the pods of the ingress controller, or the networks of the clients" -}}
{{- end -}}
{{- if and .Values.serviceMonitor.enabled .Values.podMonitor.enabled -}}
{{- $problems = append $problems "serviceMonitor and podMonitor are both enabled, which would read each pod twice: enable one of them" -}}
{{- end -}}
{{- toYaml $problems -}}
{{- end -}}

{{- define "peat-mesh.check.pods" -}}
{{- $problems := list -}}
{{- $least := add .Values.preStopSleepSeconds 25 -}}
{{- if lt (int64 .Values.terminationGracePeriodSeconds) (int64 $least) -}}
{{- $problems = append $problems (printf "terminationGracePeriodSeconds is %d but must be at least %d (preStopSleepSeconds and 25), or nodes can be killed before their peers have all documents" (int64 .Values.terminationGracePeriodSeconds) $least) -}}
{{- end -}}
{{- if and (.Values.apply).file (or .Values.apply.collections .Values.apply.groups) -}}
{{- $problems = append $problems "apply.file replaces apply.collections and apply.groups: move these into the file, and remove them from the values" -}}
{{- end -}}
{{- $values := include "peat-mesh.variables" . | fromYaml -}}
{{- range .Values.extraEnv -}}
{{- if hasKey $values .name -}}
{{- $problems = append $problems (printf "extraEnv: %s is set by the chart; use the value %s" .name (get $values .name)) -}}
{{- end -}}
{{- end -}}
{{- range $value := list "commonLabels" "podLabels" -}}
{{- range $label, $_ := index $.Values $value -}}
{{- if or (has $label (list "app" "helm.sh/chart")) (hasPrefix "app.kubernetes.io/" $label) -}}
{{- $problems = append $problems (printf "%s: the label %s is reserved for the chart, which selects pods and services by it; use another one" $value $label) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $problems -}}
{{- end -}}

{{- /* Variables of the node that the chart sets, each with the chart value that controls it. */ -}}
{{- define "peat-mesh.variables" -}}
PEAT_FORMATION_SECRET: formationSecret
PEAT_FORMATION_SECRET_FILE: existingSecret
HOSTNAME: fullnameOverride
PEAT_CLUSTER: clusterName
PEAT_DISCOVERY: discoveryMode
PEAT_STATIC_PEERS: staticPeers
PEAT_GATEWAYS: federation.gateways
PEAT_EXTERNAL_ADDR: federation.externalHosts
PEAT_SYNC_SCOPES: federation.syncScopes
PEAT_K8S_NAMESPACE: discoveryMode
PEAT_K8S_LABEL_SELECTOR: discoveryMode
PEAT_MAX_PEERS: maxPeers
PEAT_SITE: site
PEAT_PEER_BANDWIDTH: peerBandwidth
PEAT_START_ALONE: startAlone
PEAT_APPLY_FILE: apply
{{- if .Values.blobPolicy }}
PEAT_BLOB_POLICY: blobPolicy
{{- end }}
PEAT_EPHEMERAL: persistence.enabled
PEAT_HANDOVER_SECS: terminationGracePeriodSeconds
PEAT_DATA_DIR: persistence
PEAT_HTTP_HOSTS: httpHosts
PEAT_HTTP_ACCESS: auth.access
PEAT_HTTP_ANONYMOUS: auth.anonymous
PEAT_METRICS_TOKEN_FILE: auth.metricsTokenSecret
PEAT_JWT_ISSUERS: auth.issuers
PEAT_ROLES: auth.roles
PEAT_HTTP_ORIGINS: httpOrigins
PEAT_HTTP_PROXIES: httpProxies
PEAT_TLS_CERT: tlsSecret
PEAT_TLS_KEY: tlsSecret
PEAT_BROKER_BIND: brokerBind
PEAT_BROKER_PORT: brokerPort
PEAT_IROH_BIND_PORT: irohBindPort
PEAT_IROH_RELAY_URLS: irohRelayUrls
PEAT_LOG_FORMAT: logFormat
RUST_LOG: rustLog
{{- end -}}
