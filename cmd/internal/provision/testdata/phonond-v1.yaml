# Do not edit: "phonond init --set SETTING=VALUE" changes this file. Checksum cf2697b0b141
node: "e"
region: "west"
regions:
  "east": ["a.example.com", "b.example.com"]
  "west": ["c.example.com", "10.0.0.4", "e.internal"]
cluster.advertise: "e.internal"
cluster.listen: "0.0.0.0:7379"
cluster.name: "prod"
cluster.tls.ca: "/etc/phonond/cluster-ca.crt"
cluster.tls.cert: "/etc/phonond/node.crt"
cluster.tls.key: "/etc/phonond/node.key"
data_dir: "/var/lib/phonond"
gossip.keys_file: "/etc/phonond/gossip.keys"
gossip.listen: "0.0.0.0:7946"
http.listen: "0.0.0.0:8379"
max_memory: "4gb"
resp.listen: "0.0.0.0:6379"
resp.password_file: "/etc/phonond/password"
resp.tls.cert: "/etc/phonond/resp.crt"
resp.tls.key: "/etc/phonond/resp.key"
