{{- if (.Values.networkPolicy).enabled }}
{{- $policy := .Values.networkPolicy }}
{{- $name := (include "phonond.region" . | fromJson).resource }}
{{- $together := include "phonond.together" . | fromYamlArray }}
{{- if and (lt (len $together) (len .Values.regions)) (not $policy.peers) }}
{{- fail "networkPolicy.peers must admit the regions with another domain, or the policy would cut them off" }}
{{- end }}
{{- $apps := $together }}
{{- range $together }}{{ $apps = append $apps (print . "-backup") }}{{ end }}
{{- /* An empty "from" would admit everyone. */}}
{{- $namespace := list (dict "podSelector" dict) }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  {{- include "phonond.metadata" (dict "root" . "name" $name) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {app: {{ $name }}}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchExpressions: [{key: app, operator: In, values: {{ toJson $apps }}}]
        {{- range $policy.peers }}
        - {{ toJson . }}
        {{- end }}
    - from: {{ $policy.clients | default $namespace | toJson }}
      ports: [{port: 6379}, {port: 26379}{{ if (.Values.trusted).networks }}, {port: 6380}{{ end }}]
    - from: {{ $policy.monitoring | default $namespace | toJson }}
      ports: [{port: 8379}]
{{- end }}
