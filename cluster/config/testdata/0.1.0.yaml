# Every setting of release 0.1.0, none with its default. The secrets that may also stand
# in the file itself are in 0.1.0-secrets.yaml.
node: east-a
region: east
data_dir: /var/lib/phonond
log_store: wal
regions:
  east: [10.0.0.1, "10.0.0.2:7400"]
  west: [10.1.0.1, 10.1.0.2]
  north: [10.2.0.1]
witness_regions: [north]
survival_goal: region
placement_rules:
  "eu:": west
  "eu:special:": east
request_timeout: 7s
max_memory: 4gb
mirror:
  east:
    addresses: [redis.east.example.com, "10.0.0.9:6380"]
    username: phonond
    password_file: mirror-password
    tls:
      enabled: true
      ca: redis-ca.crt
      cert: mirror.crt
      key: mirror.key
      server_name: redis.example.com
    databases: {1: 0, 2: 3}
    include: ["User.*", "*.*"]
    exclude: ["*.tmp"]
    prefix: "live:"
    rate_limit: 5000
resp:
  listen: 0.0.0.0:6400
  advertise: east-a.example.com
  password_file: password
  tls:
    cert: resp.crt
    key: resp.key
    client_ca: clients-ca.crt
  max_clients: 2000
  idle_timeout: 5m
  output_buffer: 16mb
  pubsub_buffer: 8mb
  max_buffers: 256mb
  write_timeout: 30s
  query_buffer: 32mb
  max_bulk: 8mb
  max_key: 1kb
  debug: local
cluster:
  name: production
  listen: 0.0.0.0:7379
  advertise: 10.0.0.1
  tls:
    cert: node.crt
    key: node.key
    ca: cluster-ca.crt
gossip:
  listen: 0.0.0.0:7950
  advertise: "10.0.0.1:7951"
  keys_file: gossip.keys
raft:
  election_timeout: 2s
snapshot:
  interval: 10m
  entries: 100000
  bytes: 128mb
disk:
  low: 1gb
  reserve: 32mb
log:
  level: warn
  format: json
