{{- /* Rejects the changes that would break the installed cluster. This template has no output. */}}
{{- $installed := include "phonond.installed" . | fromJson }}
{{- $region := include "phonond.region" . | fromJson }}
{{- $see := "see %q in docs/operate/kubernetes.md" }}

{{- /* Under another name, a region's nodes would start without their data, and the others would not find them. */}}
{{- with ($installed.container).args }}
{{- $flags := join " " . }}
{{- $runs := regexFind `--region=\S+` $flags | trimPrefix "--region=" }}
{{- $wanted := $region.name }}
{{- if ne $runs $wanted }}
{{- fail (printf "this release runs the region %s, and cannot change to %s: to remove a region, uninstall its release" $runs $wanted) }}
{{- end }}
{{- $hosts := regexFind `--regions=\S+` $flags }}
{{- range include "phonond.regions" $ | fromYamlArray }}
{{- $name := regexFind (printf `[=;]%s=[^.]+` .name) $hosts | splitList "=" | last | trimSuffix "-0" }}
{{- if and $name (ne $name .resource) }}
{{- fail (printf "this would rename the StatefulSet %s to %s: add \"fullnameOverride: %s\" to the region %s" $name .resource $name .name) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* A node starts only with the data of its own cluster and name. */}}
{{- with ($installed.container).args }}
{{- $had := include "phonond.flags" . | fromJson }}
{{- $own := list (print "--cluster-name=" $.Values.cluster) "--node=$(POD)" "--data-dir=/data/node" }}
{{- $wanted := concat $own ($.Values.flags | default list) | include "phonond.flags" | fromJson }}
{{- range $flag, $what := dict "cluster-name" "the cluster's name" "node" "--node" "data-dir" "--data-dir" }}
{{- if ne (get $had $flag) (get $wanted $flag) }}
{{- fail (printf "%s cannot change from %s to %s, because the nodes could not use their data. Keep it, or restore a backup into a new cluster: %s"
  $what (get $had $flag) (get $wanted $flag) (printf $see "Refused changes")) }}
{{- end }}
{{- end }}
{{- end }}

{{- /*
A StatefulSet deletes its surplus pods at once, regardless of the budget. A node that has left is not ready. But neither
is one that lags, so the number of pods is limited too.
*/}}
{{- $size := int $region.size }}
{{- $had := int $installed.size }}
{{- if gt $had (mul $size 2) }}
{{- fail (printf "size %d would delete %d of %d pods at once. Have the nodes leave, and remove at most half in one upgrade: %s"
  $size (sub $had $size) $had (printf $see "Shrink a region")) }}
{{- end }}
{{- range untilStep $size $had 1 }}
{{- $pod := printf "%s-%d" $region.resource . }}
{{- range lookup "v1" "Pod" $.Release.Namespace $pod | dig "status" "conditions" list }}
{{- if and (eq .type "Ready") (eq .status "True") }}
{{- fail (printf "size %d would delete %s, which is still serving. Have it leave first: %s" $size $pod (printf $see "Shrink a region")) }}
{{- end }}
{{- end }}
{{- end }}

{{- /* Kubernetes rejects these too, but only after Helm has changed other objects, and without a remedy. */}}
{{- with $installed.claim }}
{{- $had := .resources.requests.storage }}
{{- $wanted := $.Values.storage.size }}
{{- $growth := sub (include "phonond.quantityBytes" (list "storage.size" $wanted)) (include "phonond.quantityBytes" (list "storage.size" $had)) }}
{{- if gt $growth 0 }}
{{- fail (printf "storage.size cannot grow from %s to %s by an upgrade alone: %s" $had $wanted (printf $see "Enlarge the disks")) }}
{{- else if lt $growth 0 }}
{{- fail (printf "storage.size cannot shrink from %s to %s. Keep it: %s" $had $wanted (printf $see "Refused changes")) }}
{{- end }}
{{- $class := .storageClassName | default "" }}
{{- if ne $class ($.Values.storage.class | default "" | trimAll `"'`) }}
{{- fail (printf "storage.class cannot change from %q. Keep it: %s" $class (printf $see "Refused changes")) }}
{{- end }}
{{- end }}
