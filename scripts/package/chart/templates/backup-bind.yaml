{{- define "phonond.bindingPod" }}
{{- $name := print (include "phonond.region" . | fromJson).resource "-backup" -}}
metadata:
  {{- include "phonond.podMetadata" (dict "root" . "app" $name) | nindent 2 }}
spec:
  {{- include "phonond.backupPodSettings" . | nindent 2 }}
  containers:
    - name: bind
      image: {{ .Values.backup.image | default .Values.image }}
      securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
      command: [/phononctl, version]
      resources:
        requests: {cpu: 100m, memory: 256Mi}
      volumeMounts: [{name: backups, mountPath: /backups}]
  volumes: [{name: backups, persistentVolumeClaim: {claimName: {{ $name }}}}]
{{- end }}

{{- $claim := print (include "phonond.region" . | fromJson).resource "-backup" }}
{{- if and .Values.backup.enabled (lookup "v1" "PersistentVolumeClaim" .Release.Namespace $claim | dig "status" "phase" "" | ne "Bound") }}
{{- $pod := include "phonond.bindingPod" . }}
{{- /* A Job's template is immutable, so another template needs another name. So does a retry after a failure. */}}
{{- $name := printf "%s-%.8s" $claim (print $pod .Release.Revision | sha256sum) }}
# Most storage classes bind a claim only when a pod uses it, and "helm --wait" waits for that. Helm's hooks run too late.
# For Argo CD, the Job is a hook, so that its expiry does not count as drift.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "phonond.metadata" (dict "root" . "name" $name "annotations" (dict "argocd.argoproj.io/hook" "Sync")) | nindent 2 }}
spec:
  activeDeadlineSeconds: 600 # a pod that cannot start must not hold up Argo CD's sync for ever
  ttlSecondsAfterFinished: 3600 # it must outlast Helm's wait
  template:
    {{- $pod | nindent 4 }}
{{- end }}
