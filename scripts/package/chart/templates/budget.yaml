{{- /*
A pod needs exactly one budget: the eviction API refuses a pod that has two. The release of the first region in a
namespace has the budget for all of them.

Two releases cannot change at the same instant. So a region that this budget does not list yet keeps one of its own.
*/}}
{{- $name := (include "phonond.region" . | fromJson).resource }}
{{- $apps := include "phonond.together" . | fromYamlArray }}
{{- if ne $name (first $apps) }}
{{- $shared := lookup "policy/v1" "PodDisruptionBudget" .Release.Namespace (first $apps) }}
{{- $listed := list }}
{{- range dig "spec" "selector" "matchExpressions" list $shared }}{{ $listed = .values }}{{ end }}
{{- $apps = and (not (empty $shared)) (not (has $name $listed)) | ternary (list $name) list }}
{{- end }}
{{- if $apps }}
# A group needs a quorum of its voters, so only one node at a time may be evicted.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "phonond.metadata" (dict "root" . "name" $name) | nindent 2 }}
spec:
  maxUnavailable: {{ include "phonond.evictions" . }}
  selector:
    {{- include "phonond.selector" $apps | nindent 4 }}
{{- end }}
