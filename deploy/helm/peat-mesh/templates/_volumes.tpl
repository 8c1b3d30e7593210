{{- /* The volumes of the pods. Kubernetes rejects every change to the claim template of a StatefulSet, so an upgrade starts from
the installed one. Without a cluster, `lookup` finds nothing, and every release looks like a new one.

Nothing here looks up StorageClasses or PersistentVolumes. A forbidden `lookup` ends the install, and users whose permissions
cover only one namespace cannot read them. */ -}}

{{- /* "true" if each pod has a volume. */ -}}
{{- define "peat-mesh.hasVolumes" -}}
{{- if kindIs "bool" .Values.persistence.enabled -}}
{{- if .Values.persistence.enabled }}true{{ end -}}
{{- else -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "peat-mesh.fullname" .) -}}
{{- if or (not $installed) (dig "spec" "volumeClaimTemplates" list $installed) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{- /* The settings of the installed claim template as YAML, under the names of their values. Empty if there is none. */ -}}
{{- define "peat-mesh.installedClaim" -}}
{{- $installed := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "peat-mesh.fullname" .) | default dict -}}
{{- with dig "spec" "volumeClaimTemplates" list $installed | first -}}
{{- toYaml (dict
  "size" .spec.resources.requests.storage
  "storageClassName" (.spec.storageClassName | default "")
  "accessModes" .spec.accessModes
  "annotations" (.metadata.annotations | default dict)
) -}}
{{- end -}}
{{- end -}}

{{- /* The settings of the claim template as YAML. A template cannot tell whether the user has set a value, so each value that
equals its default in values.yaml gives way to the installed setting. */ -}}
{{- define "peat-mesh.claim" -}}
{{- $defaults := dict "size" "1Gi" "storageClassName" "" "accessModes" (list "ReadWriteOnce") "annotations" dict -}}
{{- $claim := include "peat-mesh.installedClaim" . | fromYaml -}}
{{- range $key, $default := $defaults -}}
{{- $value := get $.Values.persistence $key | default $default -}}
{{- if or (not (hasKey $claim $key)) (ne (toJson $value) (toJson $default)) -}}
{{- $_ := set $claim $key $value -}}
{{- end -}}
{{- end -}}
{{- toYaml $claim -}}
{{- end -}}

{{- /* The claims that a new StatefulSet would take over, as YAML: the names of those that are `bound` to a volume, of those that
are `pending`, and of the pending ones that an earlier release has made with `anotherClass` than the values ask for. */ -}}
{{- define "peat-mesh.oldClaims" -}}
{{- $name := include "peat-mesh.fullname" . -}}
{{- $bound := list -}}
{{- $pending := list -}}
{{- $anotherClass := list -}}
{{- if and .Release.IsInstall (include "peat-mesh.hasVolumes" .) -}}
{{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items -}}
{{- if or .metadata.deletionTimestamp (not (regexMatch (printf "^data-%s-[0-9]+$" (regexQuoteMeta $name)) .metadata.name)) -}}
{{- else if .spec.volumeName -}}
{{- $bound = append $bound .metadata.name -}}
{{- else if eq (dig "metadata" "labels" "app" "" .) "peat-mesh" -}}
{{- $pending = append $pending .metadata.name -}}
{{- if and $.Values.persistence.storageClassName (ne $.Values.persistence.storageClassName (.spec.storageClassName | default "")) -}}
{{- $anotherClass = append $anotherClass .metadata.name -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml (dict "bound" $bound "pending" $pending "anotherClass" $anotherClass) -}}
{{- end -}}

{{- /* Kubernetes would reject these upgrades too, but without naming the value, and only after Helm has changed other objects. */ -}}
{{- define "peat-mesh.check.volumes" -}}
{{- $problems := list -}}
{{- $installed := include "peat-mesh.installedClaim" . | fromYaml -}}
{{- $again := "If the pods are still waiting for their first volumes, run helm uninstall, and install again with this value" -}}
{{- if not (include "peat-mesh.hasVolumes" .) -}}
{{- if $installed -}}
{{- $problems = append $problems (printf "persistence.enabled is false, but the installed pods have volumes, and an upgrade cannot remove them: set persistence.enabled=true. %s" $again) -}}
{{- end -}}
{{- else if $installed -}}
{{- range $key, $value := include "peat-mesh.claim" . | fromYaml -}}
{{- $before := get $installed $key -}}
{{- if eq $key "size" -}}
{{- if ne (include "peat-mesh.quantity" $before) (include "peat-mesh.quantity" $value) -}}
{{- $problems = append $problems (printf "persistence.size is %v, but the installed size is %v, and an upgrade alone cannot change it: see \"Enlarge the volumes\" in docs/reference/kubernetes.md" $value $before) -}}
{{- end -}}
{{- else if ne (toJson $before) (toJson $value) -}}
{{- $problems = append $problems (printf "persistence.%s is %s, but the installed value is %s, and an upgrade cannot change it: keep the installed value. %s" $key (toJson $value) (toJson $before) $again) -}}
{{- end -}}
{{- end -}}
{{- else if lookup "apps/v1" "StatefulSet" .Release.Namespace (include "peat-mesh.fullname" .) -}}
{{- $problems = append $problems "persistence.enabled is true, but the installed pods have no volumes, and an upgrade alone cannot add them: see \"Add volumes\" in docs/reference/kubernetes.md" -}}
{{- else if .Values.persistence.storageClassName -}}
{{- with (include "peat-mesh.oldClaims" . | fromYaml).anotherClass -}}
{{- $problems = append $problems (printf "persistence.storageClassName would have no effect, because claims of an earlier installation are still waiting for volumes of another class. They contain no data, so delete them: kubectl delete pvc -n %s %s" $.Release.Namespace (join " " .)) -}}
{{- end -}}
{{- end -}}
{{- toYaml $problems -}}
{{- end -}}
