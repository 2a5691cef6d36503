{{- /* The source of the nodes' volume /secrets. The Secret has the keys of all regions, and a pod gets only its own. */}}
{{- define "phonond.secretVolume" }}
{{- if eq (len .Values.regions) 1 }}
secret: {secretName: {{ .Values.tls.secret }}, defaultMode: 0440}
{{- else }}
{{- $required := include "phonond.requiredFiles" . | fromJsonArray }}
{{- $further := include "phonond.furtherFiles" . | fromJsonArray }}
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
The files that an operator has added to the Secret: those that flags and extraEnv name. A configuration file can name
any, so with one, they are all that the Secret has besides the nodes' own.
*/}}
{{- define "phonond.furtherFiles" }}
{{- $region := include "phonond.region" . | fromJson }}
{{- $settings := .Values.flags | default list }}
{{- range .Values.extraEnv }}{{ $settings = append $settings (print .name "=" .value) }}{{ end }}
{{- $settings = join "\n" $settings }}
{{- $files := list }}
{{- range $path := regexFindAll `[^\w./-]/secrets/([\w.-]|\$\(POD\))+` $settings -1 }}
{{- range $n := until (int $region.size) }}
{{- $files = append $files (base $path | replace "$(POD)" (printf "%s-%d" $region.resource $n)) }}
{{- end }}
{{- end }}
{{- if regexMatch `(?m)^(--config|PHONOND_CONFIG)=` $settings }}
{{- range $file, $_ := (lookup "v1" "Secret" .Release.Namespace .Values.tls.secret).data }}
{{- if not (regexMatch `\.(node|resp)\.(crt|key)$` $file) }}{{ $files = append $files $file }}{{ end }}
{{- end }}
{{- end }}
{{- uniq $files | toJson }}
{{- end }}
