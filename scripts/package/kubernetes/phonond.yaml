# Generated from the Helm chart with its default values: make chart CHART=-update
# A group needs a quorum of its voters, so only one node at a time may be evicted.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: phonond
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: phonond}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: phonond-backup
data:
  backup.conf: |
    keep=7
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: phonond-backup
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    helm.sh/resource-policy: keep
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 20Gi}
---
# Clients connect to this Service, which routes to the nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: phonond
  labels:
    app: phonond
spec:
  selector: {app: phonond}
  ports:
    - {name: redis, port: 6379}
    - {name: sentinel, port: 26379}
---
# DNS names for peer traffic and Sentinel's clients. The nodes need them before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: phonond-nodes
  labels:
    app: phonond
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: phonond}
  ports:
    - {name: nodes, port: 7379}
    - {name: gossip, port: 7946}
    - {name: gossip-udp, port: 7946, protocol: UDP}
    - {name: http, port: 8379}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: phonond
  labels:
    app: phonond
spec:
  serviceName: phonond-nodes
  replicas: 3
  podManagementPolicy: Parallel # the cluster bootstraps only when all nodes are up, and a pod that is down must not keep others from starting
  # A rolling update of parallel pods would delete one while another is down, and ignore the disruption budget. Use update.sh instead.
  updateStrategy:
    type: OnDelete
    rollingUpdate: null # clears the default on an existing StatefulSet
  selector:
    matchLabels: {app: phonond}
  template:
    metadata:
      labels:
        app: phonond
    spec:
      terminationGracePeriodSeconds: 20 # preStop, plus up to 9 s for the node to stop
      securityContext: {runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001, seccompProfile: {type: RuntimeDefault}}
      affinity: # two pods on one worker could be the quorum of a group
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchLabels:
                app: phonond
            topologyKey: kubernetes.io/hostname
      containers:
        - name: phonond
          image: phonond
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          env:
            - {name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: PHONONCTL_ADDR, value: "127.0.0.1:6379"}
            - {name: PHONONCTL_PASSWORD_FILE, value: /secrets/password}
            - {name: PHONONCTL_CACERT, value: /secrets/clients-ca.crt}
          args:
            - server
            - --node=$(POD)
            - --region=main
            - --regions=main=phonond-0.phonond-nodes,phonond-1.phonond-nodes,phonond-2.phonond-nodes
            - --data-dir=/data/node
            - --cluster-name=prod
            - --cluster-listen=0.0.0.0:7379
            - --cluster-advertise=$(POD).phonond-nodes
            - --cluster-tls-cert=/secrets/$(POD).node.crt
            - --cluster-tls-key=/secrets/$(POD).node.key
            - --cluster-tls-ca=/secrets/cluster-ca.crt
            - --gossip-listen=0.0.0.0:7946
            - --gossip-keys-file=/secrets/gossip.keys
            - --resp-listen=0.0.0.0:6379
            - --resp-advertise=$(POD).phonond-nodes.$(NAMESPACE).svc # Sentinel announces it, so the certificate must name it
            - --resp-password-file=/secrets/password
            - --resp-tls-cert=/secrets/$(POD).resp.crt
            - --resp-tls-key=/secrets/$(POD).resp.key
            - --resp-close-on-outage=true
            - --sentinel-listen=0.0.0.0:26379
            - --http-listen=0.0.0.0:8379
            - --max-memory=600mb # at most three fifths of the container's memory limit
          ports:
            - {name: redis, containerPort: 6379}
            - {name: sentinel, containerPort: 26379}
            - {name: nodes, containerPort: 7379}
            - {name: gossip, containerPort: 7946}
            - {name: http, containerPort: 8379}
          # The service keeps routing to a terminating pod for a few seconds, so the node must keep serving.
          lifecycle:
            preStop:
              sleep: {seconds: 5} # needs Kubernetes 1.30 or later
          livenessProbe:
            httpGet: {path: /livez, port: http, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
          readinessProbe: # the disruption budget allows the next eviction only when this pod has caught up
            httpGet: {path: /readyz, port: http, scheme: HTTPS}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: "1", memory: 1Gi}
            limits: {memory: 1Gi}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: tmp, emptyDir: {}}
        - name: secrets
          secret: {secretName: phonond, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
---
# The jobs of several regions take turns, and only the first makes a backup.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: phonond-backup
spec:
  schedule: "15 3 * * *"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 1 # phononctl retries by itself, so this is for a pod that is evicted
      activeDeadlineSeconds: 43200 # a pod that cannot start must not hold up the next night's
      template:
        metadata:
          labels:
            app: phonond-backup
        spec:
          restartPolicy: Never
          securityContext: {runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001, seccompProfile: {type: RuntimeDefault}}
          containers:
            - name: backup
              image: phonond
              securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
              command: [/phononctl]
              args:
                - --addr=phonond-0.phonond-nodes.$(NAMESPACE).svc,phonond-1.phonond-nodes.$(NAMESPACE).svc,phonond-2.phonond-nodes.$(NAMESPACE).svc
                - backup
                - --nightly
                - /config/backup.conf
                - /backups
              env:
                - {name: NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
                - {name: HOME, value: /tmp}
                - {name: PHONONCTL_PASSWORD_FILE, value: /secrets/password}
                - {name: PHONONCTL_CACERT, value: /secrets/clients-ca.crt}
              resources:
                requests: {cpu: 100m, memory: 256Mi}
              volumeMounts:
                - {name: backups, mountPath: /backups}
                - {name: config, mountPath: /config, readOnly: true}
                - {name: secrets, mountPath: /secrets, readOnly: true}
                - {name: tmp, mountPath: /tmp}
          volumes:
            - {name: backups, persistentVolumeClaim: {claimName: phonond-backup}}
            - {name: config, configMap: {name: phonond-backup}}
            - {name: tmp, emptyDir: {}}
            - name: secrets
              secret:
                secretName: phonond
                defaultMode: 0440
                items: # not the nodes' keys
                  - {key: password, path: password}
                  - {key: clients-ca.crt, path: clients-ca.crt}
