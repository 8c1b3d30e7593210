{{- if .Values.networkPolicy.enabled }}
{{- $modes := splitList "," .Values.discoveryMode }}
{{- $peerPorts := list }}
{{- range splitList "," (include "peat-mesh.staticPeers" .) }}
{{- with regexFind "[0-9]+$" . }}
{{- $peerPorts = append $peerPorts . }}
{{- end }}
{{- end }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "peat-mesh.fullname" . }}
  labels:
    {{- include "peat-mesh.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "peat-mesh.selector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    # QUIC from the other nodes
    - from:
        - podSelector:
            matchLabels:
              {{- include "peat-mesh.selector" . | nindent 14 }}
        {{- range .Values.networkPolicy.peerCidrs }}
        - ipBlock:
            cidr: {{ . }}
        {{- end }}
      ports:
        - port: {{ .Values.irohBindPort }}
          protocol: UDP
    # HTTP
    - from:
        {{- with .Values.networkPolicy.brokerFrom }}
        {{- toYaml . | nindent 8 }}
        # The pod of `helm test`
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: {{ $.Release.Name }}
              app.kubernetes.io/component: test
        {{- if $.Values.backup.enabled }}
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: {{ $.Release.Name }}
              app.kubernetes.io/component: backup
        {{- end }}
        {{- if or ($.Values.apply).collections ($.Values.apply).file ($.Values.apply).prune }}
        - podSelector:
            matchLabels:
              app.kubernetes.io/instance: {{ $.Release.Name }}
              app.kubernetes.io/component: apply
        {{- end }}
        {{- else }}
        - podSelector: {}
        {{- end }}
      ports:
        - port: {{ .Values.brokerPort }}
          protocol: TCP
        # Istio's ambient mode tunnels the same requests through this port. Without Istio, nothing listens on it.
        - port: 15008
          protocol: TCP
    # Traffic from a pod's own machine is always allowed, but ambient mode gives the kubelet's probes these source addresses.
    - from:
        - ipBlock:
            cidr: 169.254.7.127/32
        - ipBlock:
            cidr: fd16:9254:7127:1337:ffff:ffff:ffff:ffff/128
      ports:
        - port: {{ .Values.brokerPort }}
          protocol: TCP
    {{- if has "mdns" $modes }}
    # mDNS
    - ports:
        - port: 5353
          protocol: UDP
    {{- end }}
  egress:
    # QUIC to the other nodes
    - to:
        - podSelector:
            matchLabels:
              {{- include "peat-mesh.selector" . | nindent 14 }}
      ports:
        - port: {{ .Values.irohBindPort }}
          protocol: UDP
    {{- if and $peerPorts .Values.networkPolicy.peerCidrs }}
    # QUIC to peers outside of the release, at the ports of staticPeers
    - to:
        {{- range .Values.networkPolicy.peerCidrs }}
        - ipBlock:
            cidr: {{ . }}
        {{- end }}
      ports:
        {{- range $peerPorts | uniq }}
        - port: {{ . }}
          protocol: UDP
        {{- end }}
    {{- end }}
    {{- with include "peat-mesh.relayUrls" . }}
    # Relays at any address, by TCP and UDP
    - ports:
        {{- range splitList "," . }}
        {{- $port := default (hasPrefix "https:" (trim .) | ternary "443" "80") (regexFind "[0-9]+$" (trimSuffix "/" (trim .))) }}
        - port: {{ $port }}
          protocol: TCP
        - port: {{ $port }}
          protocol: UDP
        {{- end }}
    {{- end }}
    {{- if .Values.relay.enabled }}
    # The chart's relay, through the tunnel of Istio's ambient mode
    - to:
        - podSelector:
            matchLabels:
              {{- include "peat-mesh.relaySelector" . | nindent 14 }}
      ports:
        - port: 15008
          protocol: TCP
    {{- end }}
    {{- with regexFindAll "https?://[][A-Za-z0-9._:-]+" .Values.auth.issuers -1 }}
    {{- /* A provider can have its keys on another host. */}}
    {{- $ports := list "443" }}
    {{- range . }}
    {{- $ports = append $ports (default (hasPrefix "https:" . | ternary "443" "80") (regexFind ":[0-9]+$" . | trimPrefix ":")) }}
    {{- end }}
    # Keys of auth.issuers
    - ports:
        {{- range uniq $ports }}
        - port: {{ . }}
          protocol: TCP
        {{- end }}
    {{- end }}
    # DNS. The server can be in any namespace, on the machine or outside, so the rule has only ports. Policies see
    # the port of its pod, which is 5353 on OpenShift. mDNS uses that port, too.
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
        - port: 5353
          protocol: UDP
        - port: 5353
          protocol: TCP
    {{- if has "kubernetes" $modes }}
    # The API server. It runs outside the pod network, and network plugins see different addresses for it: that of the
    # service (443), its own (6443), or none that a policy can name. So by default, the rule has only the ports.
    - ports:
        - port: 443
          protocol: TCP
        - port: 6443
          protocol: TCP
        # minikube
        - port: 8443
          protocol: TCP
        # MicroK8s
        - port: 16443
          protocol: TCP
      {{- with .Values.networkPolicy.apiServerCidrs }}
      to:
        {{- range . }}
        - ipBlock:
            cidr: {{ . }}
        {{- end }}
      {{- end }}
    {{- end }}
{{- end }}
