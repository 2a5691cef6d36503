{{- /*
The nodes before an upgrade: their container, their number (size), and the spec of their claim template. It is empty for
an installation and for "helm template". The release of a parent chart can have several StatefulSets of nodes, so a
subchart also goes by the name, or else by the cluster and the region.
*/}}
{{- define "phonond.installed" }}
{{- $found := dict }}
{{- if .Release.IsUpgrade }}
{{- $region := include "phonond.region" . | fromJson }}
{{- range $set := (lookup "apps/v1" "StatefulSet" .Release.Namespace "").items }}
{{- if eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $.Release.Name }}
{{- range .spec.template.spec.containers }}
{{- $same := and (has (print "--cluster-name=" $.Values.cluster) .args) (has (print "--region=" $region.name) .args) }}
{{- if and (eq .name "phonond") (or $.Chart.IsRoot (eq $set.metadata.name $region.resource) (and $same (not $found))) }}
{{- $found = dict "container" . "size" $set.spec.replicas "claim" (first $set.spec.volumeClaimTemplates).spec }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- /* While their disks are enlarged, the pods have no StatefulSet. */}}
{{- if not $found }}
{{- range (lookup "v1" "Pod" .Release.Namespace "").items }}
{{- if regexMatch (printf `^%s-\d+$` $region.resource) .metadata.name }}
{{- $size := splitList "-" .metadata.name | last | add1 | max $found.size }}
{{- range .spec.containers }}{{ if eq .name "phonond" }}{{ $found = dict "container" . "size" $size }}{{ end }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- toJson $found }}
{{- end }}
