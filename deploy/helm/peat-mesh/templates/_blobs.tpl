{{- /* Settings for blobs. */ -}}

{{- /* The variables of `extraEnv` as YAML, by name. Those with `valueFrom` have no value. */ -}}
{{- define "peat-mesh.extraVariables" -}}
{{- range .Values.extraEnv }}
{{ .name | quote }}: {{ .value | default "" | quote }}
{{- end -}}
{{- end -}}

{{- /* `blobPolicy`, with `eager` for the collections that it does not name. Empty if `extraEnv` has the policy. */ -}}
{{- define "peat-mesh.blobPolicy" -}}
{{- if not (hasKey (include "peat-mesh.extraVariables" . | fromYaml) "PEAT_BLOB_POLICY") -}}
{{- $entries := .Values.blobPolicy | default "" | nospace | splitList "," | compact -}}
{{- regexMatch "(^|,)[*]=" (join "," $entries) | ternary $entries (append $entries "*=eager") | join "," -}}
{{- end -}}
{{- end -}}

{{- /* The entries of the policy with which some blobs are not on all pods. */ -}}
{{- define "peat-mesh.partialPolicies" -}}
{{- $policy := include "peat-mesh.blobPolicy" . | default (get (include "peat-mesh.extraVariables" . | fromYaml) "PEAT_BLOB_POLICY") | nospace -}}
{{- $entries := regexFindAll "[^,]+=(lazy|small)" $policy -1 -}}
{{- regexMatch "(^|,)[*]=" $policy | ternary $entries (append $entries "*=lazy") | join "," -}}
{{- end -}}

{{- /* Seconds after SIGTERM for the handover of blobs. The node needs the last 7 s to disconnect and to close its stores. */ -}}
{{- define "peat-mesh.handoverSeconds" -}}
{{- sub .Values.terminationGracePeriodSeconds (add .Values.preStopSleepSeconds 7) | max 0 -}}
{{- end -}}

{{- /* A part of the disk space of a pod without a volume, in bytes; empty without a limit, or if `extraEnv` has the variable. The node
cannot see this limit, and Kubernetes deletes the data of a pod that exceeds it. Takes the root, the variable and the part. */ -}}
{{- define "peat-mesh.ephemeralBytes" -}}
{{- $root := index . 0 -}}
{{- $part := index . 2 -}}
{{- if not (or (include "peat-mesh.hasVolumes" $root) (hasKey (include "peat-mesh.extraVariables" $root | fromYaml) (index . 1))) -}}
{{- $least := 0 -}}
{{- range list $root.Values.persistence.ephemeralSizeLimit (dig "limits" "ephemeral-storage" "" ($root.Values.resources | default dict)) | compact -}}
{{- $bytes := mulf (include "peat-mesh.quantity" .) $part | int64 -}}
{{- $least = empty $least | ternary $bytes (min $least $bytes) -}}
{{- end -}}
{{- with $least }}{{ . }}{{ end -}}
{{- end -}}
{{- end -}}
