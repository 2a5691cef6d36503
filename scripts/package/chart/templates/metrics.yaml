{{- $name := (include "phonond.region" . | fromJson).resource }}
{{- $monitor := (.Values.metrics).podMonitor | default dict }}
{{- $rule := (.Values.metrics).prometheusRule | default dict }}
{{- if $monitor.enabled }}
{{- $login := required "metrics.podMonitor needs basicAuthSecret: a Secret with the keys username and password" $monitor.basicAuthSecret }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  {{- include "phonond.metadata" (dict "root" . "name" $name "labels" $monitor.labels) | nindent 2 }}
spec:
  selector:
    matchLabels: {app: {{ $name }}}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      {{- with $monitor.interval }}
      interval: {{ quote . }}
      {{- end }}
      basicAuth:
        username: {name: {{ quote $login }}, key: username}
        password: {name: {{ quote $login }}, key: password}
      {{- if eq .Values.tls.clients "none" }}
      scheme: http
      {{- else }}
      scheme: https
      tlsConfig:
        serverName: {{ $name }}.{{ .Release.Namespace }}.svc # the certificates do not name the pods' addresses
        ca: {secret: {name: {{ .Values.tls.secret }}, key: clients-ca.crt}}
        {{- if eq .Values.tls.clients "mutual" }}
        cert: {secret: {name: {{ .Values.tls.secret }}, key: client.crt}}
        keySecret: {name: {{ .Values.tls.secret }}, key: client.key}
        {{- end }}
      {{- end }}
      relabelings:
        # The alerts go by the job's name, and remember a node by its instance, which must outlast the pod's address.
        - {action: replace, targetLabel: job, replacement: phonond}
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name, __meta_kubernetes_namespace], separator: .}
{{- end }}
{{- if $rule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  {{- include "phonond.metadata" (dict "root" . "name" $name "labels" $rule.labels) | nindent 2 }}
spec:
  {{- .Files.Get "files/alerts.yaml" | fromYaml | toYaml | nindent 2 }}
{{- end }}
