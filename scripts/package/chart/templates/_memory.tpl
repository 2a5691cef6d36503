{{- /* The value maxMemory as text. Helm reads a number in a file as a float, which it would print with an exponent. */}}
{{- define "phonond.maxMemory" }}
{{- $value := .Values.maxMemory }}
{{- kindIs "float64" $value | ternary (int64 $value) $value | toString | nospace }}
{{- end }}

{{- /* The bytes in a size of phonond, such as 400mb or "1.5 GiB". Nothing if the server would reject it. */}}
{{- define "phonond.sizeBytes" }}
{{- $size := nospace . | lower }}
{{- if regexMatch `^\+?\d+(b|(\.\d\d?)?[kmgt](b|i|ib)?)?$` $size }}
{{- $units := dict "k" 1e3 "m" 1e6 "g" 1e9 "t" 1e12 }}
{{- if regexMatch `[kmgt].` $size }}{{ $units = dict "k" 0x1p10 "m" 0x1p20 "g" 0x1p30 "t" 0x1p40 }}{{ end }}
{{- $bytes := mulf (regexFind `[\d.]+` $size) (regexFind `[kmgt]` $size | get $units | default 1) | floor }}
{{- if le $bytes 0x1p44 }}{{ int64 $bytes }}{{ end }}
{{- end }}
{{- end }}

{{- /* The bytes in a quantity of Kubernetes, such as 1Gi or 2e9. Takes a list of the value's name and the quantity. */}}
{{- define "phonond.quantityBytes" }}
{{- $quantity := last . }}
{{- $number := regexFind `^\+?(\d+\.?\d*|\.\d+)([eE][+-]?\d+)?` $quantity }}
{{- $units := dict "" 1 "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 }}
{{- $unit := trimPrefix $number $quantity | get $units }}
{{- if not (and $number $unit) }}{{ fail (printf "%s: %q is not a quantity such as 512Mi or 4Gi" (first .) $quantity) }}{{ end }}
{{- mulf $number $unit | ceil | int64 }}
{{- end }}

{{- /* The max_memory and the container's limit, as written and in bytes. Takes the flags and the limit. */}}
{{- define "phonond.memory" }}
{{- $max := get (include "phonond.flags" .flags | fromJson) "max-memory" }}
{{- $limit := .limit | default "0" }}
{{- $bytes := dict "maxBytes" (include "phonond.sizeBytes" $max) "limitBytes" (include "phonond.quantityBytes" (list "resources.memory" $limit)) }}
{{- merge (dict "max" $max "limit" $limit) $bytes | toJson }}
{{- end }}

{{- /* "phonond.memory" for the values, where a flag overrides maxMemory. */}}
{{- define "phonond.wantedMemory" }}
{{- $flags := prepend (.Values.flags | default list) (print "--max-memory=" (include "phonond.maxMemory" .)) }}
{{- include "phonond.memory" (dict "flags" $flags "limit" .Values.resources.memory) }}
{{- end }}

{{- /* Why the container cannot hold maxMemory, or nothing if it can. */}}
{{- define "phonond.memoryExcess" }}
{{- with include "phonond.wantedMemory" . | fromJson }}
{{- $most := div (mul .limitBytes 3) 5 }}
{{- if and $most (gt (int64 .maxBytes) $most) -}}
maxMemory {{ .max }} is more than three fifths of resources.memory {{ .limit }}, so a full node
{{- "" }} could be OOM-killed. Lower maxMemory to {{ div $most 1048576 }}mb, or raise resources.memory to
{{- "" }} {{ divf (mul .maxBytes 5) 3 1048576 | ceil | int64 }}Mi.
{{- end }}
{{- end }}
{{- end }}
