{{- /* The regions, each with the name of its resources, and the DNS name below which its pods are found. */}}
{{- define "phonond.regions" }}
{{- $names := list }}
{{- range $i, $region := .Values.regions }}
{{- $name := eq $i 0 | ternary $.Values.name (printf "%s-%s" $.Values.name $region.name) }}
{{- $name = $region.fullnameOverride | default $name }}
{{- if has $name $names }}{{ fail (printf "two regions would have the StatefulSet %s" $name) }}{{ end }}
{{- $names = append $names $name }}
{{- $pods := list (printf "%s-nodes" $name) $region.domain | compact | join "." }}
- {{ merge (dict "resource" $name "pods" $pods) $region | toJson }}
{{- end }}
{{- end }}

{{- /* The region of this release. */}}
{{- define "phonond.region" }}
{{- $all := include "phonond.regions" . | fromYamlArray }}
{{- $wanted := .Values.region | default (first $all).name }}
{{- $found := list }}
{{- range $all }}{{ if eq .name $wanted }}{{ $found = append $found . }}{{ end }}{{ end }}
{{- if ne (len $found) 1 }}{{ fail (printf "regions must list the region %s once" $wanted) }}{{ end }}
{{- first $found | toJson }}
{{- end }}

{{- /* The names of the StatefulSets in this namespace, which the regions with the same domain share. */}}
{{- define "phonond.together" }}
{{- $domain := (include "phonond.region" . | fromJson).domain | default "" }}
{{- range include "phonond.regions" . | fromYamlArray }}
{{- if eq (.domain | default "") $domain }}
- {{ quote .resource }}
{{- end }}
{{- end }}
{{- end }}

{{- /*
How many pods of this namespace may be evicted at once. A budget sees no other namespace, so only that of the first
region allows one, unless every group survives an eviction in each region: that takes two regions of three or more
nodes, whose groups have their voters at home. Fewer than three nodes can spare none.
*/}}
{{- define "phonond.evictions" }}
{{- $regions := include "phonond.regions" . | fromYamlArray }}
{{- $goal := get (include "phonond.flags" .Values.flags | fromJson) "survival-goal" | lower }}
{{- $independent := and (eq (len $regions) 2) (ne $goal "region") }}
{{- $nodes := 0 }}
{{- range $regions }}
{{- $nodes = add $nodes .size }}
{{- $independent = and $independent (ge (int .size) 3) }}
{{- end }}
{{- $withFirst := include "phonond.together" . | fromYamlArray | has (first $regions).resource }}
{{- and (ge $nodes 3) (or $withFirst $independent) | ternary 1 0 }}
{{- end }}

{{- /* The value of --regions. */}}
{{- define "phonond.hosts" }}
{{- range $i, $region := include "phonond.regions" . | fromYamlArray }}
{{- if $i }};{{ end }}{{ $region.name }}=
{{- range $n := until (int $region.size) }}{{ if $n }},{{ end }}{{ $region.resource }}-{{ $n }}.{{ $region.pods }}{{ end }}
{{- end }}
{{- end }}

{{- /*
The flags in a list of arguments, by name, as the server parses them: a flag's value follows "="
or is the next argument, and the last occurrence counts. The schema admits only --name=value, but Helm can skip it.
*/}}
{{- define "phonond.flags" }}
{{- $flags := dict }}
{{- $pending := "" }}
{{- range . | default list | toStrings }}
{{- $flag := print $pending . }}
{{- $pending = "" }}
{{- if regexMatch `^-.*=` $flag }}
{{- $parts := trimPrefix "--" $flag | splitn "=" 2 }}
{{- $_ := set $flags $parts._0 $parts._1 }}
{{- else if hasPrefix "-" $flag }}
{{- $pending = print $flag "=" }}
{{- end }}
{{- end }}
{{- toJson $flags }}
{{- end }}

{{- /* The metadata of an object. Takes root and name, and optionally app, labels and annotations. */}}
{{- define "phonond.metadata" }}
{{- $labels := merge (pick . "app") (.labels | default dict) (.root.Values.commonLabels | default dict) }}
{{- $annotations := merge dict (.annotations | default dict) (.root.Values.commonAnnotations | default dict) }}
{{- $fields := list }}
{{- with .name }}{{ $fields = append $fields (dict "name" . | toYaml) }}{{ end }}
{{- with $labels }}{{ $fields = append $fields (dict "labels" . | toYaml) }}{{ end }}
{{- with $annotations }}{{ $fields = append $fields (dict "annotations" . | toYaml) }}{{ end }}
{{- join "\n" $fields }}
{{- end }}

{{- /* The credentials of phononctl, as environment variables. */}}
{{- define "phonond.credentials" -}}
- {name: PHONONCTL_PASSWORD_FILE, value: /secrets/password}
{{- if ne .Values.tls.clients "none" }}
- {name: PHONONCTL_CACERT, value: /secrets/clients-ca.crt}
{{- end }}
{{- if eq .Values.tls.clients "mutual" }}
- {name: PHONONCTL_CERT, value: /secrets/client.crt}
- {name: PHONONCTL_KEY, value: /secrets/client.key}
{{- end }}
{{- end }}
