{{- if .Values.grafanaDashboard.enabled }}
{{- $name := include "peat-mesh.fullname" . }}
{{- $pods := printf "namespace=%q, pod=~%q" .Release.Namespace (printf "%s-[0-9]+" $name) }}
{{- /* Title, unit, legend, query. `PODS` stands for the labels of this release's pods. */ -}}
{{- $graphs := list
  (list "Ready (1) or not (0)" "none" "{{pod}}" "min by (pod) (peat_node_ready_check{PODS})")
  (list "Nodes of the formation" "none" "{{state}}" "max by (state) (peat_formation_nodes{PODS})")
  (list "Documents" "none" "{{pod}}" "peat_store_documents{PODS}")
  (list "Changes per second" "ops" "{{pod}}" "rate(peat_store_changes_total{PODS}[$__rate_interval])")
  (list "Documents to send" "none" "{{pod}} to {{peer}}" "peat_peer_documents_to_send{PODS}")
  (list "Round-trip time" "s" "{{pod}} to {{peer}}" "peat_peer_round_trip_seconds{PODS}")
  (list "Packet loss" "percentunit" "{{pod}} to {{peer}}" "peat_peer_loss_ratios{PODS}")
  (list "Refused documents" "none" "{{pod}}" "peat_documents_quarantined{PODS}")
  (list "Blobs on disk" "bytes" "{{pod}}" "peat_blob_stored_bytes{PODS}")
  (list "Blobs received" "Bps" "{{pod}}" "rate(peat_blob_received_bytes_total{PODS}[$__rate_interval])")
  (list "Corrupt blobs" "none" "{{pod}}" "peat_blob_corrupt{PODS}")
  (list "Memory" "bytes" "{{pod}}" "process_resident_memory_bytes{PODS}")
  (list "Space used" "percentunit" "{{pod}}: {{resource}}" "peat_space_used_bytes{PODS} / peat_space_max_bytes{PODS} or peat_space_used_inodes{PODS} / peat_space_max_inodes{PODS}")
  (list "Time until full, if within 30 days" "s" "{{pod}}: {{resource}}" "peat_space_full_in_seconds{PODS} < 30 * 86400")
}}
{{- $source := dict "type" "prometheus" "uid" "${source}" }}
{{- $panels := list }}
{{- range $number, $graph := $graphs }}
{{- $panels = append $panels (dict
  "type" "timeseries"
  "title" (index $graph 0)
  "datasource" $source
  "gridPos" (dict "x" (mul 12 (mod $number 2)) "y" (mul 8 (div $number 2)) "w" 12 "h" 8)
  "fieldConfig" (dict "defaults" (dict "unit" (index $graph 1) "min" 0))
  "targets" (list (dict "refId" "A" "legendFormat" (index $graph 2) "expr" (index $graph 3 | replace "PODS" $pods)))
) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  labels:
    {{- include "peat-mesh.labels" . | nindent 4 }}
    {{- with .Values.grafanaDashboard.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with .Values.grafanaDashboard.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
data:
  {{ .Release.Namespace }}-{{ $name }}.json: |
    {{- dict
      "uid" (printf "%s/%s" .Release.Namespace $name | sha1sum)
      "title" (printf "peat-mesh: %s/%s" .Release.Namespace $name)
      "schemaVersion" 39
      "refresh" "30s"
      "time" (dict "from" "now-3h" "to" "now")
      "templating" (dict "list" (list (dict "name" "source" "label" "Data source" "type" "datasource" "query" "prometheus")))
      "panels" $panels
    | toPrettyJson | nindent 4 }}
{{- end }}
