{{- /* Makes no object. Refuses an upgrade that ends all pods at the same moment, because documents are then lost. This is a file
of its own, because it renders statefulset.yaml to compare it with the installed one. Without a cluster, `lookup` finds nothing:
`helm template` and `--dry-run=client` never refuse. */ -}}
{{- if not (or (include "peat-mesh.hasVolumes" .) .Values.startAlone) -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "peat-mesh.fullname" .) | default dict -}}
{{- $count := int .Values.replicaCount -}}
{{- $anyway := "or set startAlone=true if you do not need the documents" -}}
{{- if not (dig "spec" "replicas" 0 $installed) -}}
{{- /* There is no pod that could have documents. */ -}}
{{- else if eq $count 0 -}}
{{- fail (printf "replicaCount is 0, and without persistence all documents would be lost: keep at least 1 pod, %s" $anyway) -}}
{{- else if and (eq .Values.updateStrategy.type "RollingUpdate") (ge (include "peat-mesh.replacedTogether" . | int) $count) -}}
{{- $pod := (include (print .Template.BasePath "/statefulset.yaml") . | fromYaml).spec.template -}}
{{- with include "peat-mesh.differences" (dict "installed" $installed.spec.template "wanted" $pod "at" "") | trim | splitList " " | compact -}}
{{- $remedy := "set updateStrategy.rollingUpdate.maxUnavailable below replicaCount" -}}
{{- if eq $count 1 -}}
{{- $remedy = "set replicaCount=2 for this upgrade, and 1 again for the next one" -}}
{{- end -}}
{{- fail (printf "this upgrade replaces all pods at the same moment, and without persistence all documents would be lost: %s, %s. What changes in the pods: %s" $remedy $anyway (join ", " .)) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- /* The number of pods that an update replaces at the same moment. */ -}}
{{- define "peat-mesh.replacedTogether" -}}
{{- $update := .Values.updateStrategy.rollingUpdate | default dict -}}
{{- $most := get $update "maxUnavailable" | default 1 | toString -}}
{{- if get $update "partition" -}}
0
{{- else if hasSuffix "%" $most -}}
{{- div (add 99 (mul (trimSuffix "%" $most | int) .Values.replicaCount)) 100 | max 1 -}}
{{- else -}}
{{- $most -}}
{{- end -}}
{{- end -}}

{{- /* Lists the fields of an installed object that change when `wanted` is applied. The API server has added defaults to the
installed object, removed empty fields, and normalized quantities. */ -}}
{{- define "peat-mesh.differences" -}}
{{- $defaults := list "apiVersion" "defaultMode" "dnsPolicy" "expirationSeconds" "failureThreshold" "imagePullPolicy"
    "kubectl.kubernetes.io/restartedAt" "path" "periodSeconds" "protocol" "restartPolicy" "schedulerName" "scheme" "serviceAccount"
    "successThreshold" "terminationMessagePath" "terminationMessagePolicy" "timeoutSeconds" "volumeMode" -}}
{{- $installed := .installed -}}
{{- $wanted := .wanted -}}
{{- $at := .at -}}
{{- if and (kindIs "map" $installed) (kindIs "map" $wanted) -}}
{{- range $key := concat (keys $wanted) (keys $installed) | uniq | sortAlpha -}}
{{- $inside := printf "%s.%s" $at $key | trimPrefix "." -}}
{{- if and (hasKey $installed $key) (hasKey $wanted $key) -}}
{{- include "peat-mesh.differences" (dict "installed" (get $installed $key) "wanted" (get $wanted $key) "at" $inside) -}}
{{- else if or (get $wanted $key) (and (get $installed $key) (not (has $key $defaults))) }} {{ $inside }}
{{- end -}}
{{- end -}}
{{- else if and (kindIs "slice" $installed) (kindIs "slice" $wanted) (eq (len $installed) (len $wanted)) -}}
{{- range $index, $value := $wanted -}}
{{- $name := kindIs "map" $value | ternary $value dict | dig "name" $index -}}
{{- $inside := printf "%s.%v" $at $name -}}
{{- include "peat-mesh.differences" (dict "installed" (index $installed $index) "wanted" $value "at" $inside) -}}
{{- end -}}
{{- else if regexMatch "[.]((requests|limits)[.][^.]+|sizeLimit)$" $at -}}
{{- if ne (include "peat-mesh.quantity" $installed) (include "peat-mesh.quantity" $wanted) }} {{ $at }}{{ end -}}
{{- else if ne (toJson $installed) (toJson $wanted) }} {{ $at }}
{{- end -}}
{{- end -}}

{{- /* Converts a quantity of Kubernetes, such as `500m` or `1Gi`, to a number. */ -}}
{{- define "peat-mesh.quantity" -}}
{{- $unit := toString . | regexFind "[a-zA-Z]*$" -}}
{{- $factors := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824
    "Ti" 1099511627776 "Pi" 1125899906842624 "Ei" 1152921504606846976 -}}
{{- mulf (toString . | trimSuffix $unit | float64) (get $factors $unit) -}}
{{- end -}}
