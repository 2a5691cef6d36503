# Example configuration: the first node of us-east-1, in a cluster of two regions with two
# nodes each.
#
#   phonond config check --config phonond.yaml     validates it
#   phonond server --config phonond.yaml           runs the node
#
# Commented-out settings (#name: value) show the default, or an example if there is none.
# Each is also a flag and an environment variable: resp.tls.cert is --resp-tls-cert and
# PHONOND_RESP_TLS_CERT. Flags override variables, and variables override this file.
# docs/reference/configuration.md is the reference.
#
# Write durations as 500ms, 10s or 2m, and sizes as 64kb, 32mb or 1gb.

# ---------------------------------------------------------------- this node

# The node's permanent id. If unset, the node generates one at its first start and stores
# it in data_dir. Required with cluster.tls.
node: use1-a

# This node's region, one of those listed below.
region: us-east-1

# The directory for the Raft logs and snapshots. Each node needs its own.
data_dir: /var/lib/phonond

# The log store: bolt, or wal, which needs fewer fsyncs. With auto, a new directory uses
# bolt for the group system and wal for the data groups. An existing one keeps its stores.
#log_store: auto

# -------------------------------------------------------------- the cluster

# The nodes that bootstrap the cluster, by region, as host or host:port (default port
# 7379). The list and its order must be the same on every node: adjacent regions count as
# nearest, and the first is the home of the system group.
regions:
  us-east-1: [use1-a.example.com, use1-b.example.com]
  us-west-1: [usw1-a.example.com, usw1-b.example.com]

# Listed regions that vote but own no keys. With survival_goal: region, two regions and a
# witness survive the loss of either region. The witness then stores all data.
#witness_regions: [us-central-1]

# The failure that the cluster must survive:
#   node     any one node. A write waits for another region only if the running
#            voters of its home region are too few for a quorum.
#   region   any one region. Needs 2 + 2 or 2 + 2 + 1 nodes, and every write
#            waits for another region.
# This and the next two settings apply only at bootstrap. Later, use phononctl survive and
# phononctl place.
#survival_goal: node

# Key placement. primary: all keys in the first region, so a command, transaction or
# script can combine any of them, as with one Redis. spread: across all regions by hash
# slot, which shares the load.
#default_placement: primary

# Exceptions by prefix: a region name, or spread. The longest prefix that matches the
# key's tag wins. The tag is the text in {braces}, the resource name for phonon's keys, or
# else the whole key.
#placement_rules:
#  "eu:": us-west-1

# How a leader confirms its leadership before it serves a read:
#   quorum   by a ReadIndex round with the voters, possibly in other regions.
#   lease    by a leader lease. Needs clocks that drift by at most 1 %.
#reads: quorum

# How long a command waits, for example for an election, before it fails. Keep it above
# three times raft.election_timeout.
#request_timeout: 10s

# How long a node must be down before other nodes take over its votes and replicas, or off.
#repair_after: 5m

# Start although the data directory holds an upgrade from release 0.6.0 or older, and give up rolling it back.
#finish_upgrade: false

# The staleness bound for local reads, after READONLY or through resp.replica_listen.
#max_staleness: 5s

# The memory limit. Once this node's data reach it, every group with a replica here rejects commands that
# add data. auto is 60 % of the memory of the machine or container. 0 means no limit.
#max_memory: auto

# Per region, a Redis that receives copies of the keys, for readers that know only Redis.
# All nodes can share this section. If it is set at bootstrap, each group gets two
# replicas in that region, so that copying survives the loss of a node.
#mirror:
  #us-east-1:
    # The default port is 6379. Of several addresses, the mirror uses the master.
    #addresses: [redis.use1.example.com]

    # The Redis user and its password. Prefer a file that other users cannot read.
    #username: phonond
    #password: secret
    #password_file: /etc/phonond/mirror-password

    # enabled: true connects with TLS. Unset, it allows only private addresses; false allows any.
    # The rest is optional: the CA, a client certificate and its key, and the expected
    # server name.
    #tls:
      #enabled: true
      #ca: /etc/phonond/redis-ca.crt
      #cert: /etc/phonond/mirror.crt
      #key: /etc/phonond/mirror.key
      #server_name: redis.use1.example.com

    # Source and target databases: this copies only database 1, to 0. By default, all are
    # copied to the same numbers.
    #databases: {1: 0}

    # Glob patterns, as in KEYS. Locks, reference counts, node lists, registries and
    # sessions are never copied.
    #include: ["*"]
    #exclude: ["*.tmp"]

    # A prefix for the copies' names, and the maximum commands per second and group (0: no
    # limit).
    #prefix: "live:"
    #rate_limit: 0

# ------------------------------------------------------------- for clients

resp:
  # The address for Redis clients. Without a password, only local clients are served,
  # whatever the address, and those with a certificate of tls.client_ca.
  listen: 0.0.0.0:6379

  # A second address, on which the nearest replica serves reads, stale by up to
  # max_staleness.
  #replica_listen: 0.0.0.0:6381

  # An address without a password or TLS, for phonon, and the only networks that may
  # connect to it. Without trusted_user, they get all keys, but cannot administer.
  #trusted_listen: 0.0.0.0:6380
  #trusted_networks: [10.1.0.0/16, 10.2.0.0/16]
  #trusted_user: workers

  # The address advertised to clients. It defaults to resp.listen or, for a wildcard
  # address as here, to the host of cluster.advertise.
  #advertise: use1-a.example.com:6379

  # The password. Prefer a file that other users cannot read: phonon's payloads are Python
  # pickles, so a client that can write them can run code in their readers.
  #password: secret
  password_file: /etc/phonond/password

  # The initial users of a new cluster, as a Redis ACL file, identical on all nodes.
  # Later, use ACL SETUSER.
  #users_file: /etc/phonond/users.acl

  # With a certificate and key, the listener accepts only TLS. With client_ca, clients
  # must present a certificate signed by that CA.
  tls:
    cert: /etc/phonond/resp.crt
    key: /etc/phonond/resp.key
    #client_ca: /etc/phonond/clients-ca.crt

  # Without tls, only clients at private addresses are served, unless this is true.
  #public_plaintext: false

  # Client limits:
  #   max_clients     connections
  #   idle_timeout    idle time before a disconnect (0s: never)
  #   output_buffer   unread replies per client
  #   pubsub_buffer   unread replies per subscriber
  #   max_buffers     unread replies and partial commands of all clients
  #   write_timeout   time for a client to read 64 KiB
  #   query_buffer    size of a command
  #   max_bulk        size of an argument
  #   max_key         size of a key
  #   max_tracked     keys tracked for client-side caching
  #max_clients: 10000
  #idle_timeout: 0s
  #output_buffer: 32mb
  #pubsub_buffer: 32mb
  #max_buffers: auto
  #write_timeout: 1m
  #query_buffer: 63mb
  #max_bulk: 16mb
  #max_key: 64kb
  #max_tracked: 1000000

  # Who may use DEBUG: no, local or yes.
  #debug: no

  # Whether to appear as a Redis Cluster instead of a standalone Redis. Set it only for
  # clients that require it; every node accepts every command either way.
  #cluster_enabled: false

  # The Redis version that INFO and HELLO report. Some client-side caches need 7.4.
  #redis_version: 7.0.15

  # Whether a lost quorum closes a client's connection instead of returning an error, as
  # if Redis were down. Some job queues need that to survive the outage.
  #close_on_outage: false

sentinel:
  # The address for clients that are configured for Redis Sentinel. The default is off.
  listen: 0.0.0.0:26379
  #advertise: use1-a.example.com:26379

  # The master names of the primary region's leader. A region's name stands for its leader.
  #names: [mymaster]

  # The port reveals only addresses. required makes clients log in as any user of resp.
  #auth: optional

  # auto follows resp.tls. off is for clients that cannot use TLS with a sentinel.
  #tls: auto

  # Lists the ports resp.replica_listen as replicas.
  #replicas: false

# Limits per script or function call: run time, interpreter steps and memory. A script
# that exceeds one fails and changes nothing.
scripts:
  #time: 8s
  #steps: 50000000
  #memory: 64mb

http:
  # Probes, metrics, profiles and the console, with the certificate and users of resp. off
  # disables the port.
  #listen: 127.0.0.1:8379

# ------------------------------------------------------------- between nodes

cluster:
  # Nodes reject peers with a different cluster name.
  #name: phonond

  # Raft and RPC between nodes. A non-loopback address requires tls.
  listen: 0.0.0.0:7379

  # The address that peers dial. It must be listed in regions.
  advertise: use1-a.example.com:7379

  # Whether to reach a peer through a third node while the direct link is down.
  #relay: true

  # Mutual TLS 1.3. The certificate must have the URI phonond://CLUSTER/REGION/NODE, here
  # phonond://phonond/us-east-1/use1-a. docs/operate/security.md shows how to create one.
  tls:
    cert: /etc/phonond/node.crt
    key: /etc/phonond/node.key
    ca: /etc/phonond/cluster-ca.crt

gossip:
  # Discovery and liveness, over TCP and UDP. Gossip never decides votes, leaders or
  # locks. A non-loopback address requires keys.
  listen: 0.0.0.0:7946
  #advertise: use1-a.example.com:7946

  # Keys of 16, 24 or 32 bytes in base64 (openssl rand -base64 32), identical on all
  # nodes. The first encrypts, and all decrypt. To rotate: append the new key on all
  # nodes, then move it first, then remove the old one.
  #keys: [A_KEY_IN_BASE64]
  keys_file: /etc/phonond/gossip.keys

# ---------------------------------------------------------------- internals

raft:
  # How long a home voter waits for a silent leader before it starts an election. Use
  # about seven times the longest cross-region round trip, on all nodes.
  #election_timeout: 1s

# A group with changes takes a snapshot after this time, this many log entries, or this
# many bytes of log, whichever comes first.
snapshot:
  #interval: 2m
  #entries: 65536
  #bytes: 64mb

# low: the free space below which the node rejects commands that need more space. reserve:
# the size of a ballast file, which is deleted when the disk is full.
disk:
  #low: 256mb
  #reserve: 64mb

# The log goes to standard error. Levels: debug, info, warn, error. Formats: text, json.
log:
  #level: info
  format: json
