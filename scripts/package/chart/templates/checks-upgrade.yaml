{{- /*
Rejects the changes that would break the installed cluster. This template has no output.

The installed values may themselves be wrong, and must stay correctable. Only ready pods and bound claims prove a value.
*/}}
{{- with $installed := include "phonond.installed" . | fromJson }}
{{- $region := include "phonond.region" $ | fromJson }}
{{- $ready := include "phonond.readyPods" (dict "root" $ "name" .name) | fromJson }}
{{- $claims := include "phonond.claims" (dict "root" $ "name" .name) | fromJson }}
{{- $see := "see %q in docs/operate/kubernetes.md" }}
{{- $seeRefused := `see "Refused changes" in docs/reference/chart.md` }}

{{- /* A node starts only with the data of its own cluster, region and name. */}}
{{- $own := list (print "--cluster-name=" $.Values.cluster) (print "--region=" $region.name) "--node=$(POD)" "--data-dir=/data/node" }}
{{- $flags := concat $own ($.Values.flags | default list) | include "phonond.flags" | fromJson }}
{{- range $flag, $what := dict "cluster-name" "the cluster's name" "region" "this release's region" "node" "--node" "data-dir" "--data-dir" }}
{{- $working := list }}
{{- range $ready }}{{ $working = append $working (get . $flag) }}{{ end }}
{{- if and $working (not (has (get $flags $flag) $working)) }}
{{- fail (printf "%s cannot change from %s to %s, because the nodes could not use their data. Keep it, or %s"
  $what (first $working) (get $flags $flag) $seeRefused) }}
{{- end }}
{{- end }}

{{- /*
Under another name, a region's nodes would start without their data, and the others would not find them. A dropped
region would lose its place in --regions, the network policy and a shared budget.
*/}}
{{- $names := dict }}
{{- range include "phonond.regions" $ | fromYamlArray }}{{ $_ := set $names .name .resource }}{{ end }}
{{- range join " " .container.args | regexFind `--regions=\S+` | trimPrefix "--regions=" | splitList ";" }}
{{- $listed := splitList "=" . | first }}
{{- $had := regexFind `=[^.]+` . | trimPrefix "=" | trimSuffix "-0" }}
{{- if eq $had $installed.name }}{{ $listed = $region.name }}{{ end }}
{{- $wanted := get $names $listed }}
{{- if and $wanted (ne $wanted $had) (include "phonond.readyPods" (dict "root" $ "name" $had) | fromJson) }}
{{- fail (printf "this would rename the StatefulSet %s to %s: add \"fullnameOverride: %s\" to the region %s" $had $wanted $had $listed) }}
{{- else if and (not $wanted) (not (values $names | has $had)) (lookup "v1" "Service" $.Release.Namespace (print $had "-nodes")) }}
{{- fail (printf "regions omits %s, which is still installed as %s. Pass all your values with -f, or %s" $listed $had (printf $see "Remove a region")) }}
{{- end }}
{{- end }}

{{- /*
A StatefulSet deletes its surplus pods at once, regardless of the budget. A node that has left is not ready. But neither
is one that lags, so the number of pods is limited too. A growth counts once a pod that started after it is ready.
*/}}
{{- $size := int $region.size }}
{{- $reached := 0 }}
{{- range $ready }}{{ $reached = regexFindAll (printf `[=,]%s-\d+\.` $installed.name) .regions -1 | len | max $reached }}{{ end }}
{{- if and $claims.bound (gt ($reached | default .size | min .size) (mul $size 2)) }}
{{- fail (printf "size %d would delete %d of %d pods at once. Have the nodes leave, and remove at most half in one upgrade: %s"
  $size (sub .size $size) (int .size) (printf $see "Shrink a region")) }}
{{- end }}
{{- range untilStep $size (int .size) 1 }}
{{- $pod := printf "%s-%d" $installed.name . }}
{{- if hasKey $ready $pod }}
{{- fail (printf "size %d would delete %s, which is still serving. Have it leave first: %s" $size $pod (printf $see "Shrink a region")) }}
{{- end }}
{{- end }}

{{- /* The claim template can differ from the claims, as after an installation over kept disks. */}}
{{- $wanted := $.Values.storage.size }}
{{- $bytes := include "phonond.quantityBytes" (list "storage.size" $wanted) | int64 }}
{{- $smallest := dict }}
{{- $classes := list }}
{{- range $claims.bound }}
{{- $has := include "phonond.quantityBytes" (list "a claim" .resources.requests.storage) | int64 }}
{{- if or (not $smallest) (lt $has $smallest.bytes) }}{{ $smallest = dict "bytes" $has "size" .resources.requests.storage }}{{ end }}
{{- $classes = append $classes (.storageClassName | default "") }}
{{- end }}
{{- $resized := or (not .claim) (include "phonond.quantityBytes" (list "a claim" .claim.resources.requests.storage) | int64 | ne $bytes) }}
{{- if and $resized $smallest (lt $bytes $smallest.bytes) }}
{{- fail (printf "storage.size cannot shrink from %s to %s. Keep it: %s" $smallest.size $wanted $seeRefused) }}
{{- end }}

{{- /* Kubernetes rejects another claim template too, but only after Helm has changed other objects, and without a remedy. */}}
{{- $had := (.claim).storageClassName | default "" }}
{{- $class := $.Values.storage.class | default "" | trimAll `"'` }}
{{- if and .claim (or $resized (ne $class $had)) }}
{{- $replace := print "Run this, and upgrade again: kubectl delete -n " $.Release.Namespace " statefulset/" .name }}
{{- if not $claims.bound }}
{{- fail (print "storage cannot change in place, but no node has a volume yet. " (prepend $claims.pending $replace | join " pvc/")) }}
{{- else if and (ne $class $had) (not (has $class $classes)) (or $class (has $had $classes)) }}
{{- fail (printf "storage.class cannot change from %q. Keep it: %s" (first $classes) $seeRefused) }}
{{- else if and $resized (gt $bytes $smallest.bytes) }}
{{- fail (printf "storage.size cannot grow from %s to %s by an upgrade alone: %s" $smallest.size $wanted (printf $see "Enlarge the disks")) }}
{{- end }}
{{- fail (print "storage fits the volumes, but the StatefulSet's claim template is immutable. " $replace " --cascade=orphan") }}
{{- end }}
{{- end }}
