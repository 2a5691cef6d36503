{{- /* The metadata of a pod. Takes root and app. */}}
{{- define "phonond.podMetadata" }}
{{- $values := .root.Values }}
{{- include "phonond.metadata" (dict "root" .root "app" .app "labels" $values.podLabels "annotations" $values.podAnnotations) }}
{{- end }}

{{- /* The name of the pods' service account, or nothing for the namespace's default. */}}
{{- define "phonond.serviceAccount" }}
{{- $account := .Values.serviceAccount | default dict }}
{{- if $account.name }}{{ $account.name }}
{{- else if $account.create }}{{ (include "phonond.region" . | fromJson).resource }}
{{- end }}
{{- end }}

{{- /* The fields that the pods of the nodes and of the backup have in common. */}}
{{- define "phonond.podSettings" }}
{{- with include "phonond.serviceAccount" . }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- range . }}
  - {{ kindIs "string" . | ternary (dict "name" .) . | toJson }}
  {{- end }}
{{- end }}
{{- $region := include "phonond.region" . | fromJson }}
{{- with mergeOverwrite dict (.Values.nodeSelector | default dict) ($region.nodeSelector | default dict) }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{- /* The fields of the pods that mount the backup's volume. They share a placement, because the first decides its zone. */}}
{{- define "phonond.backupPodSettings" -}}
restartPolicy: Never
securityContext: {runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001, seccompProfile: {type: RuntimeDefault}}
{{- include "phonond.podSettings" . }}
{{- with (.Values.affinity).nodeAffinity }}
affinity: {nodeAffinity: {{ toJson . }}}
{{- end }}
{{- end }}

{{- /* Selects the pods of a list of StatefulSets. */}}
{{- define "phonond.selector" }}
{{- if eq (len .) 1 }}matchLabels: {app: {{ first . }}}
{{- else }}matchExpressions: [{key: app, operator: In, values: {{ toJson . }}}]
{{- end }}
{{- end }}

{{- /* The affinity in the values, plus the term that keeps the nodes on different workers. */}}
{{- define "phonond.affinity" }}
{{- $nodes := include "phonond.together" . | fromYamlArray | include "phonond.selector" | fromYaml }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $nodes }}
{{- $kind := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- if eq (.Values.podAntiAffinityPreset | default "hard") "soft" }}
{{- $term = dict "weight" 100 "podAffinityTerm" $term }}
{{- $kind = "preferredDuringSchedulingIgnoredDuringExecution" }}
{{- end }}
{{- $affinity := .Values.affinity | default dict | deepCopy }}
{{- $anti := $affinity.podAntiAffinity | default dict }}
{{- $_ := set $anti $kind (prepend (get $anti $kind | default list) $term) }}
{{- set $affinity "podAntiAffinity" $anti | toYaml }}
{{- end }}
