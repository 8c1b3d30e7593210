# For HTTP clients that can use any pod.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "peat-mesh.fullname" . }}-broker
  labels:
    # No label `app: peat-mesh` here: the EndpointSlices of this service would inherit it, and the nodes would find
    # their peers a second time, without the port for QUIC.
    {{- include "peat-mesh.labels" . | nindent 4 }}
    app.kubernetes.io/component: broker
  {{- /* Traefik reads these from the Service. A client stays at one pod, because the positions of events differ between pods. */}}
  {{- $traefik := dict }}
  {{- if .Values.ingress.enabled }}
  {{- $traefik = dict
    "traefik.ingress.kubernetes.io/service.sticky.cookie" "true"
    "traefik.ingress.kubernetes.io/service.serversscheme" (include "peat-mesh.scheme" .)
  }}
  {{- end }}
  {{- with merge (dict) .Values.service.annotations $traefik }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  selector:
    {{- include "peat-mesh.selector" . | nindent 4 }}
  ports:
    - name: http
      port: {{ .Values.brokerPort }}
      targetPort: http
      {{- if and (ne .Values.service.type "ClusterIP") .Values.service.nodePort }}
      nodePort: {{ .Values.service.nodePort }}
      {{- end }}
      protocol: TCP
