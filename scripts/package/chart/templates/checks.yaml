{{- /* Rejects the values that the schema cannot. This template has no output. */}}

{{- range $key := list "commonLabels" "podLabels" }}
{{- if hasKey (get $.Values $key | default dict) "app" }}
{{- fail (printf "%s must not set the label app, which selects the pods" $key) }}
{{- end }}
{{- end }}

{{- /* A node checks the networks in full, but only when its pod starts. */}}
{{- range (.Values.trusted).networks }}
{{- if hasSuffix "/0" . }}
{{- fail (printf "trusted.networks: %s covers every address, and the port needs no password: list only your workers' networks" .) }}
{{- else if not (regexMatch `^((\d{1,3}\.){3}\d{1,3}(/([12]?\d|3[0-2]))?|[[:xdigit:]]*:[[:xdigit:]:.]+(/\d{1,3})?)$` .) }}
{{- fail (printf "trusted.networks: %q is not a network: write it like 10.244.0.0/16" .) }}
{{- else if not (contains ":" .) }}
{{- $parts := regexSplit `[./]` (print . "/32") -1 }}
{{- $address := 0 }}{{ $size := 1 }}{{ $valid := ne . "0.0.0.0" }}
{{- range slice $parts 0 4 }}{{ $address = add (mul $address 256) (atoi .) }}{{ $valid = and $valid (lt (atoi .) 256) }}{{ end }}
{{- range untilStep (atoi (index $parts 4)) 32 1 }}{{ $size = mul $size 2 }}{{ end }}
{{- if or (not $valid) (mod $address $size) }}
{{- fail (printf "trusted.networks: %q is not a network, or has host bits set: write it like 10.244.0.0/16" .) }}
{{- end }}
{{- end }}
{{- else }}
{{- if (.Values.trusted).user }}
{{- fail "trusted.user needs trusted.networks: list your workers' networks, or remove it" }}
{{- end }}
{{- end }}

{{- $memory := include "phonond.wantedMemory" . | fromJson }}
{{- range list (include "phonond.maxMemory" .) $memory.max }}
{{- if not (include "phonond.sizeBytes" .) }}
{{- fail (printf "maxMemory: %q is not a size such as 400mb or 1.5GiB, of at most 16tb" .) }}
{{- end }}
{{- end }}

{{- /* A release that already has too little memory can be upgraded, unless that makes it worse. */}}
{{- with include "phonond.memoryExcess" . }}
{{- $installed := include "phonond.installed" $ | fromJson | dig "container" dict }}
{{- $had := include "phonond.memory" (dict "flags" $installed.args "limit" (dig "resources" "limits" "memory" "" $installed)) | fromJson }}
{{- $limit := int64 $had.limitBytes }}
{{- if or (not $limit) (lt (int64 $memory.limitBytes) $limit) (gt (int64 $memory.maxBytes) (int64 $had.maxBytes)) }}
{{- fail . }}
{{- end }}
{{- end }}
