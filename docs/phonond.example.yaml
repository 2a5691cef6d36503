# One node of a phonond cluster: us-east-1's first, in a cluster of two regions
# with two nodes each.
#
#   phonond config check --config phonond.yaml     says what is wrong with it
#   phonond server --config phonond.yaml           runs it
#
# Settings that are commented out (#name: value) show their default, or an example
# where there is none. Each is also a flag and a variable: resp.tls.cert is
# --resp-tls-cert and PHONOND_RESP_TLS_CERT. A flag goes before a variable, a
# variable before this file. docs/configuration.md lists all of them.
#
# Durations are written 500ms, 10s, 2m; sizes 64kb, 32mb, 1gb.

# ---------------------------------------------------------------- this node

# The node's id, for ever. Its addresses may change, its id may not. Without one the
# node makes an id at its first start and keeps it in data_dir; with cluster.tls it must be set.
node: use1-a

# The region this node is in, one of the list below.
region: us-east-1

# The log and the snapshots. A directory of this node's own.
data_dir: /var/lib/phonond

# How the log is kept there: bolt, or wal, which takes fewer syncs. auto is wal for a
# new directory. A directory keeps the kind it was made with.
#log_store: auto

# -------------------------------------------------------------- the cluster

# The nodes the cluster starts with, by region, as they reach each other: host or
# host:port, port 7379 where none is named. The same on every node, in the same
# order: regions beside each other count as near, and the first one is the home of
# the cluster's own records.
regions:
  us-east-1: [use1-a.example.com, use1-b.example.com]
  us-west-1: [usw1-a.example.com, usw1-b.example.com]

# Regions of the list that vote but own no keys. With two regions and a witness,
# either of the two may be lost under survival_goal: region.
#witness_regions: [us-central-1]

# What may fail without loss of service:
#   node     any one node. A write waits for its home region only, if that has
#            three nodes, else for one node of the nearest other region.
#   region   any one region. Takes five nodes in three regions, and every write
#            waits for another region.
# This and the next two settings are read only when the cluster is made. Later,
# phononctl survive changes this one.
#survival_goal: node

# Where keys live. primary: all in the first region, so that a command, transaction or
# script may use any of them together, as with one Redis. spread: in all regions, by
# their hash, which shares the load.
#default_placement: primary

# Keys that live elsewhere, by prefix: in the region that is named, or, with the word
# spread, in all regions. The longest prefix wins. It is compared with the key's tag:
# the text in {braces}, or the resource of phonon's own keys, or the key.
#placement_rules:
#  "eu:": us-west-1

# How a leader makes sure that it still leads when it answers a read.
#   quorum   it asks the other voters, which may be in other regions.
#   lease    they have promised not to elect another one for a while. Needs clocks
#            that run equally fast, up to 1 %, on all nodes.
#reads: quorum

# How long a command may wait, while a group elects its leader, before the client
# gets an error. More than an election takes: three times raft.election_timeout.
#request_timeout: 10s

# How old the replies may be that clients get from the nearest replica, if they ask for
# that with READONLY, or use resp.replica_listen.
#max_staleness: 5s

# Memory beyond which the groups that this node leads take only what needs no more;
# 0 is no limit.
#max_memory: 0

# The Redis of each region that gets copies of cached payloads, for readers that know
# only Redis. All nodes may have the same text. Which regions have one is also read
# when the cluster is made: every group gets two replicas there, so that another node
# goes on copying when one is away.
#mirror:
  #us-east-1:
    # Port 6379 where none is named; of several the one that answers as a master.
    #addresses: [redis.use1.example.com]

    # The user there, and the password; better in a file that others cannot read.
    #username: phonond
    #password: secret
    #password_file: /etc/phonond/mirror-password

    # With enabled: true the Redis is reached by TLS. All others may be left out: its
    # authorities, a certificate to show to it, the name in its certificate.
    #tls:
      #enabled: false
      #ca: /etc/phonond/redis-ca.crt
      #cert: /etc/phonond/mirror.crt
      #key: /etc/phonond/mirror.key
      #server_name: redis.use1.example.com

    # Where databases go, and which: here database 1, to 0. Without it all, to the
    # same numbers.
    #databases: {1: 0}

    # Which keys, by patterns as KEYS has them. The default needs a dot in the name;
    # ["*"] covers the payloads of every client. Locks, counts, node lists, registries and
    # sessions are never copied.
    #include: ["*.*"]
    #exclude: ["*.tmp"]

    # What is put before their names there, and the most commands a second for each group
    # (0: no limit).
    #prefix: "live:"
    #rate_limit: 0

# ------------------------------------------------------------- for clients

resp:
  # Where Redis clients connect. Without a password only those on this machine are
  # served, whatever the address, and with tls.client_ca also those with a certificate.
  listen: 0.0.0.0:6379

  # A second address, at which the nearest replica answers reads. They may be as old
  # as max_staleness says.
  #replica_listen: 0.0.0.0:6380

  # The address that is told to clients; else resp.listen, or, as that is all
  # addresses here, the host of cluster.advertise.
  #advertise: use1-a.example.com:6379

  # The password; better in a file that others cannot read. Whoever may write
  # payloads may run code in the readers: phonon's payloads are Python pickles.
  #password: secret
  password_file: /etc/phonond/password

  # The users that a new cluster begins with, in the format of Redis's ACL files. The
  # same on every node. Later, ACL SETUSER changes them.
  #users_file: /etc/phonond/users.acl

  # Certificate and key make the listener speak TLS only. With client_ca, clients
  # must show a certificate of that authority.
  tls:
    cert: /etc/phonond/resp.crt
    key: /etc/phonond/resp.key
    #client_ca: /etc/phonond/clients-ca.crt

  # Limits: connections; silence after which one is closed (0s: never); what may
  # wait for a client that does not read; the same for one that has subscribed; for all
  # clients, with what they have sent of commands; for how long 64 KiB may wait; the longest command, argument
  # and key; how many keys are remembered for clients that cache them.
  #max_clients: 10000
  #idle_timeout: 0s
  #output_buffer: 32mb
  #pubsub_buffer: 32mb
  #max_buffers: 128mb
  #write_timeout: 1m
  #query_buffer: 63mb
  #max_bulk: 16mb
  #max_key: 64kb
  #max_tracked: 1000000

  # Who may use DEBUG: no, local or yes.
  #debug: no

  # Whether clients see a Redis Cluster instead of one Redis. Only for programs that
  # refuse to start without it; every node takes every command all the same.
  #cluster_enabled: false

# The limits of each script and function: how long it may run, how many steps its program
# may take, and how much memory. Beyond a limit it ends with an error, and changes nothing.
scripts:
  #time: 8s
  #steps: 50000000
  #memory: 64mb

http:
  # Probes, metrics and profiles, with the certificate and the password of resp. off
  # means no such port.
  #listen: 127.0.0.1:8379

# ------------------------------------------------------------- between nodes

cluster:
  # Nodes refuse those of a cluster with another name.
  #name: phonond

  # Raft and forwarded commands. Off this machine it takes tls.
  listen: 0.0.0.0:7379

  # This node as the others dial it. It must be in the list of regions.
  advertise: use1-a.example.com:7379

  # Mutual TLS 1.3. The certificate carries the URI
  # phonond://phonond/us-east-1/use1-a: the cluster's name, the region and the
  # node. docs/security.md shows how to create one.
  tls:
    cert: /etc/phonond/node.crt
    key: /etc/phonond/node.key
    ca: /etc/phonond/cluster-ca.crt

gossip:
  # How nodes find each other, TCP and UDP. It only hints; nothing is decided by
  # it. Off this machine it takes keys.
  listen: 0.0.0.0:7946
  #advertise: use1-a.example.com:7946

  # Keys of 16, 24 or 32 bytes in base64 (openssl rand -base64 32), the same on all
  # nodes. The first is used to send, all to receive. To change the key: add the
  # new one last on all nodes, then move it to the front, then remove the old one.
  #keys: [A_KEY_IN_BASE64]
  keys_file: /etc/phonond/gossip.keys

# ---------------------------------------------------------------- internals

raft:
  # The silence of a leader after which a voter of the home region gives it up:
  # about seven times the longest round trip between two regions. The same on all
  # nodes.
  #election_timeout: 1s

# A group that changed writes a snapshot after this time, so many log entries, or
# so many bytes of them, whichever is first.
snapshot:
  #interval: 2m
  #entries: 65536
  #bytes: 64mb

# Free space below which the node takes only what needs no more, and what it sets
# aside for the day when the disk is full.
disk:
  #low: 256mb
  #reserve: 64mb

# Messages go to standard error. Levels: debug, info, warn, error. Formats: text,
# json.
log:
  #level: info
  format: json
