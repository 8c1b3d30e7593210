{{- if .Values.federation.enabled }}
{{- $service := .Values.federation.service | default dict }}
{{- $isBalanced := include "peat-mesh.hasLoadBalancers" . }}
{{- range $number := until (int .Values.federation.gateways) }}
{{- $pod := printf "%s-%d" (include "peat-mesh.fullname" $) $number }}
{{- $own := include "peat-mesh.perGateway" (list $ $number) | fromJson }}
---
# QUIC from other clusters to one gateway. Each gateway has its own service, because all packets of a connection must
# reach the same pod.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-gateway
  labels:
    # No label `app: peat-mesh` here, as in service-broker.yaml.
    {{- include "peat-mesh.labels" $ | nindent 4 }}
    app.kubernetes.io/component: gateway
  {{- with merge (dict) ($own.annotations | default dict) ($service.annotations | default dict) }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if $isBalanced }}
  type: LoadBalancer
  {{- with $service.loadBalancerClass }}
  loadBalancerClass: {{ . | quote }}
  {{- end }}
  {{- with $own.loadBalancerIP }}
  loadBalancerIP: {{ . | quote }}
  {{- end }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- else }}
  type: NodePort
  {{- end }}
  externalTrafficPolicy: {{ $.Values.federation.externalTrafficPolicy }}
  # Includes a gateway that is not ready yet, because it may need documents from the other cluster.
  publishNotReadyAddresses: true
  {{- with $.Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "peat-mesh.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: quic
      port: {{ $.Values.irohBindPort }}
      targetPort: quic
      {{- if not $isBalanced }}
      nodePort: {{ add $.Values.federation.nodePortBase $number }}
      {{- end }}
      protocol: UDP
{{- end }}
{{- end }}
