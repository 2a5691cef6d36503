{{- if .Values.backup.enabled }}
{{- $region := include "phonond.region" . | fromJson }}
{{- $name := $region.resource }}
{{- /* The volume may hold the only backups, and Argo CD prunes it in spite of Helm's policy. */}}
{{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" }}
{{- if and .Values.backup.upload (not .Values.backup.image) }}
{{- fail "backup.upload needs backup.image: the image of the nodes has no shell" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  {{- include "phonond.metadata" (dict "root" . "name" (print $name "-backup")) | nindent 2 }}
data:
  backup.conf: |
    keep={{ .Values.backup.keep }}
    {{- with .Values.backup.upload }}
    upload={{ . }}
    {{- end }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "phonond.metadata" (dict "root" . "name" (print $name "-backup") "annotations" $keep) | nindent 2 }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .Values.storage.class }}
  storageClassName: {{ . }}
  {{- end }}
  resources:
    requests: {storage: {{ .Values.backup.size }}}
---
# The jobs of several regions take turns, and only the first makes a backup.
apiVersion: batch/v1
kind: CronJob
metadata:
  {{- include "phonond.metadata" (dict "root" . "name" (print $name "-backup")) | nindent 2 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1 # phononctl retries by itself, so this is for a pod that is evicted
      activeDeadlineSeconds: 43200 # a pod that cannot start must not hold up the next night's
      template:
        metadata:
          {{- include "phonond.podMetadata" (dict "root" . "app" (print $name "-backup")) | nindent 10 }}
        spec:
          {{- include "phonond.backupPodSettings" . | nindent 10 }}
          containers:
            - name: backup
              image: {{ .Values.backup.image | default .Values.image }}
              securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
              command: [/phononctl]
              args:
                - --addr={{ range $n := until (int $region.size) }}{{ if $n }},{{ end }}{{ $name }}-{{ $n }}.{{ $name }}-nodes.$(NAMESPACE).svc{{ end }}
                - backup
                - --nightly
                - /config/backup.conf
                - /backups
              env:
                - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
                - {name: HOME, value: /tmp}
                {{- include "phonond.credentials" . | nindent 16 }}
              {{- with .Values.backup.envSecret }}
              envFrom: [{secretRef: {name: {{ . }}}}]
              {{- end }}
              resources:
                requests: {cpu: 100m, memory: 256Mi}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: config, mountPath: /config, readOnly: true}
                - {name: secrets, mountPath: /secrets, readOnly: true}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - {name: backups, persistentVolumeClaim: {claimName: {{ $name }}-backup}}
            - {name: config, configMap: {name: {{ $name }}-backup}}
            - {name: tmp, emptyDir: {}}
            - name: secrets
              secret:
                secretName: {{ .Values.tls.secret }}
                defaultMode: 0440
                items: # not the nodes' keys
                  - {key: password, path: password}
                  - {key: clients-ca.crt, path: clients-ca.crt}
                  {{- if eq .Values.tls.clients "mutual" }}
                  - {key: client.crt, path: client.crt}
                  - {key: client.key, path: client.key}
                  {{- end }}
{{- end }}
