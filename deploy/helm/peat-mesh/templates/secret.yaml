{{- if not .Values.existingSecret }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "peat-mesh.secretName" . }}
  labels:
    {{- include "peat-mesh.labels" . | nindent 4 }}
type: Opaque
# Not `data`: after `kubectl patch`, as for a stolen secret, that field belongs to kubectl, and Helm 4 refuses to change it.
stringData:
  formation-secret: {{ prepend (.Values.revoked | default list) (include "peat-mesh.secretLines" .) | join "\n" | toJson }}
{{- end }}
