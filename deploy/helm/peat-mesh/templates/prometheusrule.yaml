{{- if .Values.prometheusRule.enabled }}
{{- $name := include "peat-mesh.fullname" . }}
{{- $pods := printf "namespace=%q, pod=~%q" .Release.Namespace (printf "%s-[0-9]+" $name) }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels:
    {{- include "peat-mesh.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  groups:
    - name: {{ $name }}
      # docs/kubernetes.md describes what to do about each.
      rules:
        - alert: PeatMeshNodeMissing
          expr: (count(peat_node_uptime_seconds{ {{- $pods -}} }) or vector(0)) < {{ .Values.replicaCount }}
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: 'Only {{ "{{ $value }}" }} of {{ .Values.replicaCount }} nodes of {{ $name }} answer.'
        - alert: PeatMeshNodeNotReady
          expr: min by (namespace, pod, check) (peat_node_ready_check{ {{- $pods -}} }) == 0
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: '{{ "{{ $labels.pod }}" }} is not ready, check {{ "{{ $labels.check }}" }}.'
        - alert: PeatMeshPartition
          expr: max by (namespace) (peat_formation_nodes{ {{- $pods -}} , state="unreachable"}) > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: '{{ "{{ $value }}" }} nodes of the formation of {{ $name }} are unreachable.'
        - alert: PeatMeshSyncStalled
          expr: min_over_time(peat_peer_documents_to_send{ {{- $pods -}} }[15m]) > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: '{{ "{{ $labels.pod }}" }} has had documents to send to {{ "{{ $labels.peer }}" }} for more than 15 minutes.'
        - alert: PeatMeshDocumentsRefused
          expr: peat_documents_quarantined{ {{- $pods -}} } > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: '{{ "{{ $labels.pod }}" }} refuses {{ "{{ $value }}" }} documents that its peers send.'
        - alert: PeatMeshClockWrong
          expr: peat_clock_difference_seconds{ {{- $pods -}} } > 60
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: 'The clocks of {{ "{{ $labels.pod }}" }} and a peer differ by {{ "{{ $value | humanizeDuration }}" }}. Its /api/v1/sync names the peer.'
        - alert: PeatMeshSpaceLow
          expr: peat_space_warning{ {{- $pods -}} } > 0
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: '{{ "{{ $labels.pod }}" }} is running out of space ({{ "{{ $labels.resource }}" }}). `peat-mesh-node status` names the remedy.'
        - alert: PeatMeshDeviceOverShare
          expr: max by (namespace, device) (peat_fleet_over_share{ {{- $pods -}} }) > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: 'Documents or files wait on {{ "{{ $labels.device }}" }}, because they do not fit into its share of the hubs.'
        {{- $silent := printf "min by (namespace, device) (peat_fleet_silent_seconds{%s})" $pods }}
        {{- $limit := printf "max by (namespace, device) (peat_fleet_silence_limit_seconds{%s})" $pods }}
        # A hub that was away can have an old report, so the hub with the latest contact counts. The limit of a group comes first.
        - alert: PeatMeshDeviceSilent
          expr: >-
            {{ $silent }}
            > {{ $limit }}
            {{- with .Values.prometheusRule.deviceSilentHours }}
            or {{ $silent }} > {{ int . }} * 3600
            unless {{ $limit }}
            {{- end }}
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: '{{ "{{ $labels.device }}" }} has been silent for {{ "{{ $value | humanizeDuration }}" }}. `peat-mesh-node device` shows how its last connection ended.'
        - alert: PeatMeshBlobsMissing
          expr: peat_blob_missing{ {{- $pods -}} } > 0
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: '{{ "{{ $labels.pod }}" }} lacks {{ "{{ $value }}" }} files that documents reference. Its /api/v1/sync names them.'
        {{- if or (gt (int .Values.replicaCount) 1) (include "peat-mesh.staticPeers" .) }}
        - alert: PeatMeshBlobsOnOneNode
          expr: peat_blob_only_here{ {{- $pods -}} } > 0
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: '{{ "{{ $labels.pod }}" }} has {{ "{{ $value }}" }} files that no other node is known to have. Its /api/v1/sync names them.'
        {{- end }}
        {{- if .Values.backup.enabled }}
        {{- $job := printf "{namespace=%q, cronjob=%q}" .Release.Namespace (include "peat-mesh.backupJob" .) }}
        # The series are those of kube-state-metrics. A job succeeds only with a good backup.
        - alert: PeatMeshBackupOld
          expr: time() - (max(kube_cronjob_status_last_successful_time{{ $job }}) or max(kube_cronjob_created{{ $job }})) > {{ .Values.backup.maxAgeHours }} * 3600
          labels: {severity: warning}
          annotations:
            summary: '{{ $name }} has had no good backup for {{ "{{ $value | humanizeDuration }}" }}.'
        {{- end }}
{{- end }}
