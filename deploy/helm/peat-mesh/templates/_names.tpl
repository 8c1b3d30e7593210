{{- /* Names and labels. */ -}}

{{- define "peat-mesh.name" -}}
{{- default .Chart.Name .Values.nameOverride | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- /* 52: a label can have 63 characters, and a StatefulSet adds "-" and a hash of 10 characters to its name there. */ -}}
{{- define "peat-mesh.fullname" -}}
{{- $name := default .Chart.Name .Values.nameOverride -}}
{{- $full := contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name) -}}
{{- default $full .Values.fullnameOverride | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- /* The name of a CronJob can have 52 characters. The hash keeps releases apart whose names begin alike. */ -}}
{{- define "peat-mesh.backupJob" -}}
{{- $name := include "peat-mesh.fullname" . -}}
{{- le (len $name) 45 | ternary $name (printf "%s-%s" (trunc 38 $name) (sha256sum $name | trunc 6)) }}-backup
{{- end -}}

{{- /* OpenShift assigns ids from the range of the namespace, and refuses pods with others. Ids that the user has chosen stay. */ -}}
{{- define "peat-mesh.podSecurityContext" -}}
{{- $context := .Values.podSecurityContext -}}
{{- if kindIs "bool" .Values.openshift | ternary .Values.openshift (.Capabilities.APIVersions.Has "security.openshift.io/v1") -}}
{{- range list "runAsUser" "runAsGroup" "fsGroup" -}}
{{- if eq (get $context . | int) 65532 }}{{ $context = omit $context . }}{{ end -}}
{{- end -}}
{{- end -}}
{{- toYaml $context -}}
{{- end -}}

{{- define "peat-mesh.serviceAccount" -}}
{{- default (.Values.serviceAccount.create | ternary (include "peat-mesh.fullname" .) "default") .Values.serviceAccount.name -}}
{{- end -}}

{{- define "peat-mesh.image" -}}
{{- with .Values.image -}}
{{- empty .digest | ternary (printf "%s:%s" .repository .tag) (printf "%s@%s" .repository .digest) -}}
{{- end -}}
{{- end -}}

{{- /* Labels that select the pods of this release. They cannot change for an installed release. */ -}}
{{- define "peat-mesh.selector" -}}
app: peat-mesh
app.kubernetes.io/name: {{ include "peat-mesh.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- /* Labels of all objects except pods. They do not include `app`: see service-broker.yaml. */ -}}
{{- define "peat-mesh.labels" -}}
app.kubernetes.io/name: {{ include "peat-mesh.name" . }}
app.kubernetes.io/instance: {{ .Release.Name }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- with .Values.commonLabels }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{- /* "true" when peers are found through the API of Kubernetes. */ -}}
{{- define "peat-mesh.asksKubernetes" -}}
{{- has "kubernetes" (splitList "," .Values.discoveryMode) | ternary "true" "" -}}
{{- end -}}

{{- define "peat-mesh.secretName" -}}
{{- default (include "peat-mesh.fullname" .) .Values.existingSecret -}}
{{- end -}}

{{- define "peat-mesh.secretKey" -}}
{{- empty .Values.existingSecret | ternary "formation-secret" .Values.existingSecretKey -}}
{{- end -}}

{{- /* The secret as a file, for containers that mount this volume. fsGroup lets the pod's user read it. */ -}}
{{- define "peat-mesh.secretVolume" -}}
name: formation-secret
secret:
  secretName: {{ include "peat-mesh.secretName" . }}
  defaultMode: 0440
  items:
    - key: {{ include "peat-mesh.secretKey" . }}
      path: formation-secret
{{- end -}}

{{- define "peat-mesh.secretMount" -}}
name: formation-secret
mountPath: /etc/peat-mesh
readOnly: true
{{- end -}}

{{- /* A secret without the quotes, line breaks and byte order mark that it was pasted with. */ -}}
{{- define "peat-mesh.bareSecret" -}}
{{- regexReplaceAll "\\s*\\n\\s*|[\"'\\x{feff}]" (. | default "") "" | trim -}}
{{- end -}}

{{- define "peat-mesh.secretLines" -}}
{{- include "peat-mesh.bareSecret" .Values.formationSecret -}}
{{- with include "peat-mesh.bareSecret" .Values.previousSecret }}{{ printf "\nprevious:%s" . }}{{ end -}}
{{- range .Values.retired }}{{ printf "\n%s" . }}{{ end -}}
{{- end -}}

{{- /* Changes with the secret. Made with scrypt, so that users who can read the pod but not the Secret cannot quickly guess a
weak secret. */ -}}
{{- define "peat-mesh.secretChecksum" -}}
{{- derivePassword 1 "maximum" (include "peat-mesh.secretLines" .) .Release.Name .Release.Namespace | sha256sum -}}
{{- end -}}

{{- /* "true" for a name that cannot be a public top-level domain: these have letters only, or begin with xn--. */ -}}
{{- define "peat-mesh.isPrivate" -}}
{{- or (eq . "default") (and (regexMatch "[0-9-]" .) (not (hasPrefix "xn--" .))) | ternary "true" "" -}}
{{- end -}}

{{- /* The host names that the HTTP API accepts. Short names that could be public domains are left out: an attacker could
register `peat-mesh-broker.cloud` and point it at a node. */ -}}
{{- define "peat-mesh.httpHosts" -}}
{{- $name := include "peat-mesh.fullname" . -}}
{{- $namespace := .Release.Namespace -}}
{{- $places := list (printf ".%s.svc" $namespace) (printf ".%s.svc.%s" $namespace .Values.clusterDomain) -}}
{{- if include "peat-mesh.isPrivate" $namespace -}}
{{- $places = prepend $places (printf ".%s" $namespace) -}}
{{- end -}}
{{- $hosts := list (printf "%s-broker" $name) $name -}}
{{- if include "peat-mesh.isPrivate" $name -}}
{{- $hosts = append $hosts (printf "*.%s" $name) -}}
{{- end -}}
{{- range $place := $places -}}
{{- $hosts = concat $hosts (list (printf "%s-broker%s" $name $place) (printf "%s%s" $name $place) (printf "*.%s%s" $name $place)) -}}
{{- end -}}
{{- if .Values.ingress.enabled -}}
{{- $hosts = concat $hosts .Values.ingress.hosts -}}
{{- end -}}
{{- concat $hosts .Values.httpHosts | uniq | join "," -}}
{{- end -}}

{{- define "peat-mesh.cluster" -}}
{{- .Values.federation.enabled | ternary (default .Values.clusterName .Values.federation.cluster) .Values.clusterName -}}
{{- end -}}

{{- define "peat-mesh.staticPeers" -}}
{{- join "," (.Values.federation.enabled | ternary .Values.federation.staticPeers .Values.staticPeers) -}}
{{- end -}}

{{- /* The names of the gateway pods. */ -}}
{{- define "peat-mesh.gateways" -}}
{{- $names := list -}}
{{- range $number := until (int .Values.federation.gateways) -}}
{{- $names = append $names (printf "%s-%d" (include "peat-mesh.fullname" $) $number) -}}
{{- end -}}
{{- join "," $names -}}
{{- end -}}

{{- define "peat-mesh.hasLoadBalancers" -}}
{{- if and .Values.federation.enabled (eq (toString (.Values.federation.service).type) "LoadBalancer") }}true{{ end -}}
{{- end -}}

{{- /* The entry of federation.service.perGateway for the gateway with this number, as JSON. */ -}}
{{- define "peat-mesh.perGateway" -}}
{{- $all := ((first .).Values.federation.service).perGateway | default list -}}
{{- if lt (last .) (len $all) }}{{ index $all (last .) | toJson }}{{ else }}{}{{ end -}}
{{- end -}}

{{- /* The external addresses of the gateways, each as `name@host:port`. */ -}}
{{- define "peat-mesh.externalAddresses" -}}
{{- $all := list -}}
{{- range $number := until (int .Values.federation.gateways) -}}
{{- $hosts := $.Values.federation.externalHosts -}}
{{- $port := add $.Values.federation.nodePortBase $number -}}
{{- if include "peat-mesh.hasLoadBalancers" $ -}}
{{- $hosts = list (include "peat-mesh.perGateway" (list $ $number) | fromJson).host | compact -}}
{{- $port = int $.Values.irohBindPort -}}
{{- end -}}
{{- range $host := $hosts -}}
{{- $place := and (contains ":" $host) (not (hasPrefix "[" $host)) | ternary (printf "[%s]" $host) $host -}}
{{- $all = append $all (printf "%s-%d@%s:%d" (include "peat-mesh.fullname" $) $number $place $port) -}}
{{- end -}}
{{- end -}}
{{- join "," $all -}}
{{- end -}}

{{- /* Labels that select the pod of the relay. */ -}}
{{- define "peat-mesh.relaySelector" -}}
app.kubernetes.io/name: {{ include "peat-mesh.name" . }}-relay
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- /* "true" if the installed Service of the relay lacks a port that it must have. */ -}}
{{- define "peat-mesh.relayPortsChange" -}}
{{- with lookup "v1" "Service" .Release.Namespace (printf "%s-relay" (include "peat-mesh.fullname" .)) -}}
{{- $nodePort := eq $.Values.relay.service.type "NodePort" | ternary $.Values.relay.service.nodePort 0 | int -}}
{{- $missing := list "TCP" "UDP" -}}
{{- range .spec.ports -}}
{{- if and (eq (int .port) (int $.Values.relay.port)) (eq $nodePort 0 (int .nodePort)) -}}
{{- $missing = without $missing .protocol -}}
{{- end -}}
{{- end -}}
{{- if $missing }}true{{ end -}}
{{- end -}}
{{- end -}}

{{- define "peat-mesh.relayUrls" -}}
{{- $scheme := .Values.relay.tls | ternary "https" "http" -}}
{{- $own := printf "%s://%s-relay.%s:%d" $scheme (include "peat-mesh.fullname" .) .Release.Namespace (int .Values.relay.port) -}}
{{- default (.Values.relay.enabled | ternary $own "") .Values.irohRelayUrls -}}
{{- end -}}

{{- /* The scheme of the HTTP API for clients in other pods. */ -}}
{{- define "peat-mesh.scheme" -}}
{{- .Values.tlsSecret | empty | ternary "http" "https" -}}
{{- end }}

{{- /* What the pods of jobs have in common. */ -}}
{{- define "peat-mesh.clientPod" -}}
restartPolicy: Never
automountServiceAccountToken: false
enableServiceLinks: false
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
securityContext:
  {{- include "peat-mesh.podSecurityContext" . | nindent 2 }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- /* The certificates of the Secret with this name, without its key. With `optional`, it need not have ca.crt. */ -}}
{{- define "peat-mesh.certificatesVolume" -}}
{name: tls, secret: {secretName: {{ . }}, optional: true, items: [{key: ca.crt, path: ca.crt}, {key: tls.crt, path: tls.crt}]}}
{{- end }}

{{- /* Shell commands after which curl and the program accept the certificate of the nodes. */ -}}
{{- define "peat-mesh.trustNodes" -}}
# A Secret from `kubectl create secret tls` has no ca.crt. The public authorities stay, for the time of a renewal.
trusted=/etc/peat-mesh-tls/ca.crt
[ -s $trusted ] || trusted=/etc/peat-mesh-tls/tls.crt
export SSL_CERT_FILE=$trusted CURL_CA_BUNDLE=$trusted SSL_CERT_DIR=/etc/ssl/certs
{{- end }}
