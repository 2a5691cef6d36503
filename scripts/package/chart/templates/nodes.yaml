{{- $region := include "phonond.region" . | fromJson }}
{{- $name := $region.resource }}
{{- $service := .Values.service | default dict }}
{{- $trusted := .Values.trusted | default dict }}
{{- $scheme := eq .Values.tls.clients "none" | ternary "HTTP" "HTTPS" }}
# Clients connect to this Service, which routes to the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "phonond.metadata" (dict "root" . "name" $name "app" $name "annotations" $service.annotations) | nindent 2 }}
spec:
  {{- with $service.type }}
  type: {{ . }}
  {{- end }}
  {{- with $service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: {app: {{ $name }}}
  ports:
    - {name: redis, port: 6379}
    - {name: sentinel, port: 26379}
{{- if $trusted.networks }}
---
# The trusted port has a Service of its own, so that service.type cannot publish it: a load balancer or a node port
# would give outside clients an inside address.
apiVersion: v1
kind: Service
metadata:
  {{- include "phonond.metadata" (dict "root" . "name" (print $name "-trusted") "app" $name) | nindent 2 }}
spec:
  type: ClusterIP
  selector: {app: {{ $name }}}
  ports:
    - {name: trusted, port: 6380, targetPort: trusted} # by name, which omits the pods that lack the port until their update
{{- end }}
---
# DNS names for peer traffic and Sentinel's clients. The nodes need them before they are ready.
apiVersion: v1
kind: Service
metadata:
  {{- include "phonond.metadata" (dict "root" . "name" (print $name "-nodes") "app" $name) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: {{ $name }}}
  ports:
    - {name: nodes, port: 7379}
    - {name: gossip, port: 7946}
    - {name: gossip-udp, port: 7946, protocol: UDP}
    - {name: http, port: 8379}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  {{- /* Tells update.sh that the budget allows no eviction. */}}
  {{- $restart := eq (include "phonond.evictions" .) "0" | ternary (dict "phonond-restart" "delete") dict }}
  {{- include "phonond.metadata" (dict "root" . "name" $name "app" $name "annotations" $restart) | nindent 2 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ $region.size }}
  podManagementPolicy: Parallel # the cluster bootstraps only when all nodes are up, and a pod that is down must not keep others from starting
  # A rolling update of parallel pods would delete one while another is down, and ignore the disruption budget. Use update.sh instead.
  updateStrategy:
    type: OnDelete
    rollingUpdate: null # clears the default on an existing StatefulSet
  selector:
    matchLabels: {app: {{ $name }}}
  template:
    metadata:
      {{- include "phonond.podMetadata" (dict "root" . "app" $name) | nindent 6 }}
    spec:
      terminationGracePeriodSeconds: 20 # preStop, plus up to 9 s for the node to stop
      securityContext: {runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001, seccompProfile: {type: RuntimeDefault}}
      {{- with include "phonond.podSettings" . }}{{ trim . | nindent 6 }}{{ end }}
      affinity: # two pods on one worker could be the quorum of a group
        {{- include "phonond.affinity" . | nindent 8 }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        {{- $defaults := dict "maxSkew" 1 "whenUnsatisfiable" "DoNotSchedule" }}
        {{- if not .labelSelector }}{{ $_ := set $defaults "labelSelector" (dict "matchLabels" (dict "app" $name)) }}{{ end }}
        - {{ merge dict . $defaults | toJson }}
        {{- end }}
      {{- end }}
      containers:
        - name: phonond
          image: {{ .Values.image }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: PHONONCTL_ADDR, value: "127.0.0.1:6379"}
            {{- include "phonond.credentials" . | nindent 12 }}
            {{- if eq .Values.tls.clients "none" }}
            - {name: PHONOND_RESP_PUBLIC_PLAINTEXT, value: "true"} # the addresses of pods need not be private
            {{- end }}
            {{- range .Values.extraEnv }}
            - {{ toJson . }}
            {{- end }}
          {{- with .Values.extraEnvFrom }}
          envFrom: {{ toJson . }}
          {{- end }}
          args:
            - server
            - --node=$(POD)
            - --region={{ $region.name }}
            - --regions={{ include "phonond.hosts" . }}
            - --data-dir=/data/node
            - --cluster-name={{ .Values.cluster }}
            - --cluster-listen=0.0.0.0:7379
            - --cluster-advertise=$(POD).{{ $region.pods }}
            - --cluster-tls-cert=/secrets/$(POD).node.crt
            - --cluster-tls-key=/secrets/$(POD).node.key
            - --cluster-tls-ca=/secrets/cluster-ca.crt
            - --gossip-listen=0.0.0.0:7946
            - --gossip-keys-file=/secrets/gossip.keys
            - --resp-listen=0.0.0.0:6379
            - --resp-advertise=$(POD).{{ $region.pods }}{{ if not $region.domain }}.$(NAMESPACE).svc{{ end }} # Sentinel announces it, so the certificate must name it
            - --resp-password-file=/secrets/password
            {{- if ne .Values.tls.clients "none" }}
            - --resp-tls-cert=/secrets/$(POD).resp.crt
            - --resp-tls-key=/secrets/$(POD).resp.key
            {{- end }}
            {{- if eq .Values.tls.clients "mutual" }}
            - --resp-tls-client-ca=/secrets/clients-ca.crt
            {{- end }}
            {{- with $trusted.networks }}
            - --resp-trusted-listen=0.0.0.0:6380
            - {{ join "," . | print "--resp-trusted-networks=" | quote }}
            {{- end }}
            {{- with $trusted.user }}
            - {{ print "--resp-trusted-user=" . | quote }}
            {{- end }}
            - --resp-close-on-outage=true
            - --sentinel-listen=0.0.0.0:26379
            - --http-listen=0.0.0.0:8379
            - --max-memory={{ include "phonond.maxMemory" . }} # at most three fifths of the container's memory limit
            {{- range .Values.flags }}
            - {{ quote . }}
            {{- end }}
          ports:
            - {name: redis, containerPort: 6379}
            {{- if $trusted.networks }}
            - {name: trusted, containerPort: 6380}
            {{- end }}
            - {name: sentinel, containerPort: 26379}
            - {name: nodes, containerPort: 7379}
            - {name: gossip, containerPort: 7946}
            - {name: http, containerPort: 8379}
          # The service keeps routing to a terminating pod for a few seconds, so the node must keep serving.
          lifecycle:
            preStop:
              sleep: {seconds: 5} # needs Kubernetes 1.30 or later
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
          readinessProbe: # the disruption budget allows the next eviction only when this pod has caught up
            httpGet: {path: /readyz, port: http, scheme: {{ $scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: {{ quote .Values.resources.cpu }}, memory: {{ .Values.resources.memory }}}
            limits: {memory: {{ .Values.resources.memory }}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- range .Values.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: secrets
          {{- include "phonond.secretVolume" . | trim | nindent 10 }}
        {{- range .Values.extraVolumes }}
        {{- $volume := deepCopy . }}
        {{- /* Kubernetes makes files world-readable by default, and a node refuses such a password or key. */}}
        {{- with $volume.secret | default $volume.projected }}{{ $_ := merge . (dict "defaultMode" 0440) }}{{ end }}
        - {{ toJson $volume }}
        {{- end }}
  volumeClaimTemplates:
    {{- /* The template is immutable, so commonLabels and commonAnnotations must not reach it. */}}
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.class }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
