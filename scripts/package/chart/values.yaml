# One release runs the nodes of one region. Install the chart once for each, with the same values except for "region".

# The name of the Service and of the pods. The regions after the first append their own names.
name: phonond
# The cluster's name, as given to "phonond cert --cluster". It cannot change.
cluster: prod

# The region of this release. By default, the first.
region: ""
# All regions, the primary one first.
regions:
  - name: main
    size: 3
    # Selects the region's workers, such as {topology.kubernetes.io/region: us-east-1}.
    nodeSelector: {}
    # If the regions are in different namespaces or Kubernetes clusters: the DNS suffix under which all pods reach this
    # region's, such as locks.svc.east.example.
    domain: ""
    # The name of the region's StatefulSet and Service, instead of the one that follows from its place in this list. When
    # you remove the first region, set it for the second to the name that it has, such as phonond-west.
    fullnameOverride: ""

# The image from the Dockerfile, in your registry.
image: phonond
# The Secrets for that registry, such as [{name: registry}].
imagePullSecrets: []

# Each node's volume. To enlarge it later, follow docs/operate/kubernetes.md.
storage:
  size: 10Gi
  class: ""

resources:
  cpu: "1"
  memory: 1Gi
# A size, at most three fifths of resources.memory. 0 means no limit: Kubernetes then kills a node that outgrows its own.
maxMemory: 600mb

# Further flags of "phonond server", such as --survival-goal=region.
flags: []

tls:
  # The Secret with the certificates and the password, from secret.sh. Nodes always use TLS among themselves.
  secret: phonond
  # TLS on the clients' ports: "server", "mutual" to require certificates of the clients too, or "none".
  clients: server

backup:
  enabled: true
  schedule: "15 3 * * *" # in UTC
  keep: 7
  # The volume for the files. It needs room for keep + 1 of them, and outlives the release.
  size: 20Gi
  # A shell command that copies "$1" elsewhere. It needs an image with /phononctl, a shell and your upload tool.
  upload: ""
  image: ""
  # A Secret whose keys become environment variables of the upload command.
  envSecret: ""

# The workers that the nodes and the backup run on. A region's nodeSelector adds to this one, and takes precedence.
nodeSelector: {}
tolerations: []
# Adds to the rule of podAntiAffinityPreset. The backup gets only the nodeAffinity.
affinity: {}
# "hard" gives each node a worker of its own. With "soft", as for a test, one worker's failure can cost the quorum.
podAntiAffinityPreset: hard
# [{topologyKey: topology.kubernetes.io/zone}] spreads the nodes over zones. By default, a constraint selects the
# region's nodes, with maxSkew 1 and DoNotSchedule.
topologySpreadConstraints: []

# For the nodes and the backup. Neither calls the Kubernetes API, but backup.upload may need a cloud identity.
serviceAccount:
  create: false
  # By default, the StatefulSet's name if create is true, and else the namespace's default account.
  name: ""
  annotations: {}

# For all objects and pods, but not the nodes' volume claims, whose template is immutable. The label "app" is reserved.
commonLabels: {}
commonAnnotations: {}
# For the pods of the nodes and of the backup.
podLabels: {}
podAnnotations: {}

# The Service for clients. Add the name of a load balancer to HOSTS in the commands that create the certificates.
service:
  # ClusterIP (the default), NodePort or LoadBalancer.
  type: ""
  annotations: {}
  loadBalancerSourceRanges: []

# Port 6380, without a password or TLS, for phonon. Its Service is NAME-trusted, and always of type ClusterIP.
trusted:
  # The networks that may connect, such as [10.244.0.0/16]. The port is off if there are none. All namespaces usually share
  # the pods' network, so also enable networkPolicy.
  networks: []
  # The ACL user of these clients. By default, they may use all keys, but cannot administer the cluster.
  user: ""

# Further variables and files for the nodes, as in a pod's spec: see examples/mirror.yaml. The files of a Secret have
# mode 0440 by default.
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []

# Restricts who can connect to the nodes. The nodes and backups in this namespace always can. Each list has the form of
# "from" in a NetworkPolicy, such as [{namespaceSelector: {matchLabels: {team: billing}}}, {ipBlock: {cidr: 10.1.0.0/16}}].
networkPolicy:
  enabled: false
  # To the ports for clients and Sentinel, and the trusted port. By default, the pods of this namespace.
  clients: []
  # To the HTTP port, for Prometheus and the console. By default, the pods of this namespace.
  monitoring: []
  # To all ports: the nodes and backups of the regions with another domain. Required if there are any.
  peers: []

# Objects for the Prometheus operator. Their labels must match the selectors of your Prometheus.
metrics:
  podMonitor:
    enabled: false
    labels: {}
    # Required: a Secret with the keys "username" and "password", of a user who may run INFO.
    basicAuthSecret: ""
    # By default, that of Prometheus.
    interval: ""
  # The alerts. They cover all clusters that a Prometheus scrapes, so enable them in only one of its releases.
  prometheusRule:
    enabled: false
    labels: {}
