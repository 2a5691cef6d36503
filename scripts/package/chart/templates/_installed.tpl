{{- /*
The nodes before an upgrade: the name of their StatefulSet, their container, their number (size), and the spec of their
claim template. It is empty for an installation and for "helm template".

While their disks are enlarged, the pods have no StatefulSet, so it is their headless Service that ties them to the
release. The release of a parent chart can have several, so a subchart also goes by the name, or else by the cluster and
the region.
*/}}
{{- define "phonond.installed" }}
{{- $found := dict }}
{{- if .Release.IsUpgrade }}
{{- $region := include "phonond.region" . | fromJson }}
{{- range (lookup "v1" "Service" .Release.Namespace "").items }}
{{- if and (hasSuffix "-nodes" .metadata.name) (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" .) $.Release.Name) }}
{{- $name := trimSuffix "-nodes" .metadata.name }}
{{- $nodes := dict }}
{{- $containers := list }}
{{- with (lookup "apps/v1" "StatefulSet" $.Release.Namespace $name).spec }}
{{- $nodes = dict "size" .replicas "claim" (.volumeClaimTemplates | default list | first).spec }}
{{- $containers = .template.spec.containers }}
{{- else }}
{{- range (lookup "v1" "Pod" $.Release.Namespace "").items }}
{{- if regexMatch (printf `^%s-\d+$` $name) .metadata.name }}
{{- $nodes = dict "size" (splitList "-" .metadata.name | last | add1 | max $nodes.size) }}
{{- $containers = .spec.containers }}
{{- end }}
{{- end }}
{{- end }}
{{- range $containers }}
{{- $same := and (has (print "--cluster-name=" $.Values.cluster) .args) (has (print "--region=" $region.name) .args) }}
{{- if and (eq .name "phonond") (or (eq $name $region.resource) (and (not $found) (or $.Chart.IsRoot $same))) }}
{{- $found = merge (dict "name" $name "container" .) $nodes }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- toJson $found }}
{{- end }}

{{- /* The flags of a StatefulSet's ready pods, by the pod's name. Takes root and name. */}}
{{- define "phonond.readyPods" }}
{{- $pods := dict }}
{{- range $pod := (lookup "v1" "Pod" .root.Release.Namespace "").items }}
{{- if regexMatch (printf `^%s-\d+$` $.name) .metadata.name }}
{{- range dig "status" "conditions" list . }}
{{- if and (eq .type "Ready") (eq .status "True") }}
{{- range $pod.spec.containers }}
{{- if eq .name "phonond" }}{{ $_ := include "phonond.flags" .args | fromJson | set $pods $pod.metadata.name }}{{ end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- toJson $pods }}
{{- end }}

{{- /*
The specs of the nodes' claims that have a volume (bound), and the names of the claims that have none (pending), among
them the backup's. Takes root and the StatefulSet's name.
*/}}
{{- define "phonond.claims" }}
{{- $bound := list }}
{{- $pending := list }}
{{- range (lookup "v1" "PersistentVolumeClaim" .root.Release.Namespace "").items }}
{{- $data := regexMatch (printf `^data-%s-\d+$` $.name) .metadata.name }}
{{- if .spec.volumeName }}{{ if $data }}{{ $bound = append $bound .spec }}{{ end }}
{{- else if or $data (eq .metadata.name (print $.name "-backup")) }}{{ $pending = append $pending .metadata.name }}
{{- end }}
{{- end }}
{{- dict "bound" $bound "pending" $pending | toJson }}
{{- end }}
