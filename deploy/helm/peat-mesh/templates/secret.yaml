{{- if not .Values.existingSecret }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "peat-mesh.secretName" . }}
  labels:
    {{- include "peat-mesh.labels" . | nindent 4 }}
type: Opaque
data:
  formation-secret: {{ prepend (.Values.revoked | default list) (include "peat-mesh.secretLines" .) | join "\n" | b64enc | quote }}
{{- end }}
