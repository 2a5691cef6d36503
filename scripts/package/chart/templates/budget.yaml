{{- /*
A pod needs exactly one budget: the eviction API refuses a pod that has two. Each release covers its own region.

Up to 0.6.0, the first region's budget covered the others in its namespace. Two releases cannot change at the same
instant, so such a budget keeps the regions that it has, and their releases add none.
*/}}
{{- $name := (include "phonond.region" . | fromJson).resource }}
{{- $together := include "phonond.together" . | fromYamlArray }}
{{- $apps := list $name }}
{{- $covered := false }}
{{- range $owner := $together }}
{{- range lookup "policy/v1" "PodDisruptionBudget" $.Release.Namespace $owner | dig "spec" "selector" "matchExpressions" list }}
{{- range .values }}
{{- if ne $owner $name }}{{ $covered = or $covered (eq . $name) }}
{{- else if has . $together }}{{ $apps = append $apps . | uniq }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if not $covered }}
# A group needs a quorum of its voters, so only one node at a time may be evicted.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  {{- include "phonond.metadata" (dict "root" . "name" $name) | nindent 2 }}
spec:
  maxUnavailable: 1
  selector:
    {{- include "phonond.selector" $apps | nindent 4 }}
{{- end }}
