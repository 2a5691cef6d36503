{{- /*
The source of the nodes' volume /secrets. The Secret has the keys of all regions, and a pod gets only its own. A sole
region gets the whole Secret, unless that has the keys of another, such as a removed one.
*/}}
{{- define "phonond.secretVolume" }}
{{- $stored := include "phonond.storedFiles" . | fromJson }}
{{- $sole := eq (len .Values.regions) 1 }}
{{- if and $sole (not $stored.foreign) }}
secret: {secretName: {{ .Values.tls.secret }}, defaultMode: 0440}
{{- else }}
{{- $required := include "phonond.requiredFiles" . | fromJsonArray }}
{{- $named := include "phonond.namedFiles" . | fromJson }}
{{- $further := $named.files }}
{{- if or $sole $named.incomplete }}{{ $further = concat $further $stored.shared | uniq }}{{ end }}
{{- range $required }}{{ $further = without $further . }}{{ end }}
projected:
  defaultMode: 0440
  sources:
    - secret:
        name: {{ .Values.tls.secret }}
        items:
          {{- range $required }}
          - {key: {{ . }}, path: {{ . }}}
          {{- end }}
    {{- with $further }}
    - secret:
        name: {{ $.Values.tls.secret }}
        optional: true # all regions share the flags, so a file may exist only in another region's namespace
        items:
          {{- range . }}
          - {key: {{ quote . }}, path: {{ quote . }}}
          {{- end }}
    {{- end }}
{{- end }}
{{- end }}

{{- /* The files of the Secret that the chart's own flags and variables name. */}}
{{- define "phonond.requiredFiles" }}
{{- $region := include "phonond.region" . | fromJson }}
{{- $files := list "password" "gossip.keys" "cluster-ca.crt" }}
{{- $perNode := list "node.crt" "node.key" }}
{{- if ne .Values.tls.clients "none" }}
{{- $files = append $files "clients-ca.crt" }}
{{- $perNode = concat $perNode (list "resp.crt" "resp.key") }}
{{- end }}
{{- if eq .Values.tls.clients "mutual" }}{{ $files = concat $files (list "client.crt" "client.key") }}{{ end }}
{{- range $n := until (int $region.size) }}
{{- range $perNode }}{{ $files = append $files (printf "%s-%d.%s" $region.resource $n .) }}{{ end }}
{{- end }}
{{- toJson $files }}
{{- end }}

{{- /*
The files of the Secret that flags and extraEnv name. The list is incomplete if a path can come from a source that the
chart does not read: a configuration file, a ConfigMap, a Secret, or a variable other than POD.
*/}}
{{- define "phonond.namedFiles" }}
{{- $region := include "phonond.region" . | fromJson }}
{{- $settings := include "phonond.flags" .Values.flags | fromJson }}
{{- $incomplete := .Values.extraEnvFrom }}
{{- range .Values.extraEnv }}
{{- $_ := set $settings .name .value }}
{{- with .valueFrom }}{{ $incomplete = or $incomplete .configMapKeyRef .secretKeyRef }}{{ end }}
{{- end }}
{{- $incomplete = or $incomplete (hasKey $settings "config") (hasKey $settings "PHONOND_CONFIG") }}
{{- $text := values $settings | sortAlpha | join "\n" }}
{{- $files := list }}
{{- range $n := until (int $region.size) }}
{{- $expanded := replace "$(POD)" (printf "%s-%d" $region.resource $n) $text }}
{{- range regexFindAll `(^|[^\w./-])/secrets/[\w.-]+` $expanded -1 }}{{ $files = append $files (base .) }}{{ end }}
{{- $incomplete = or $incomplete (regexMatch `/secrets/[\w.-]*\$\(` $expanded) }}
{{- end }}
{{- dict "files" (uniq $files) "incomplete" (not (empty $incomplete)) | toJson }}
{{- end }}

{{- /*
The files that the Secret has at present: "shared" belong to no node, and "foreign" to the nodes of other regions. Both
are empty for "helm template".
*/}}
{{- define "phonond.storedFiles" }}
{{- $own := printf `^%s-\d+\.` (include "phonond.region" . | fromJson).resource }}
{{- $shared := list }}
{{- $foreign := list }}
{{- range $file, $_ := (lookup "v1" "Secret" .Release.Namespace .Values.tls.secret).data }}
{{- if not (regexMatch `-\d+\.(node|resp)\.(crt|key)$` $file) }}
{{- $shared = append $shared $file }}
{{- else if not (regexMatch $own $file) }}
{{- $foreign = append $foreign $file }}
{{- end }}
{{- end }}
{{- dict "shared" $shared "foreign" $foreign | toJson }}
{{- end }}
