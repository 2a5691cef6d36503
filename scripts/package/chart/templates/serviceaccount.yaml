{{- if (.Values.serviceAccount).create }}
{{- $name := include "phonond.serviceAccount" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "phonond.metadata" (dict "root" . "name" $name "annotations" .Values.serviceAccount.annotations) | nindent 2 }}
automountServiceAccountToken: false # no pod calls the Kubernetes API
{{- end }}
