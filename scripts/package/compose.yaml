# Two regions of two nodes on one machine, with mutual TLS and a password. First build the image: see Dockerfile. Then:
#
#   export PHONOND_PASSWORD=...
#   docker compose -f scripts/package/compose.yaml up -d
#   docker compose -f scripts/package/compose.yaml exec east-1 /phononctl status
#
# Clients connect to any of the ports 6379 to 6382. Sentinel, at east-1:26379 and so on, announces
# the services' names, so its clients must be in the same Compose network.

x-node: &node
  image: phonond
  command: [server, --data-dir, /data]
  restart: unless-stopped
  stop_grace_period: 10s
  depends_on:
    certificates: {condition: service_completed_successfully}

x-settings: &settings
  PHONOND_CLUSTER_NAME: demo
  PHONOND_REGIONS: east=east-1,east-2;west=west-1,west-2
  PHONOND_RESP_LISTEN: 0.0.0.0:6379
  PHONOND_RESP_PASSWORD: &password ${PHONOND_PASSWORD:?choose a password}
  PHONONCTL_PASSWORD: *password
  PHONOND_RESP_CLOSE_ON_OUTAGE: "true"
  PHONOND_SENTINEL_LISTEN: 0.0.0.0:26379
  PHONOND_CLUSTER_LISTEN: 0.0.0.0:7379
  PHONOND_CLUSTER_TLS_CA: /certs/files/cluster-ca.crt
  PHONOND_GOSSIP_LISTEN: 0.0.0.0:7946
  PHONOND_GOSSIP_KEYS_FILE: /certs/files/gossip.keys

services:
  certificates:
    image: phonond
    command: [cert, --cluster, demo, --dir, /data/files, east/east-1, east/east-2, west/west-1, west/west-2]
    volumes: ["certs:/data"]

  east-1:
    <<: *node
    environment:
      <<: *settings
      PHONOND_NODE: east-1
      PHONOND_REGION: east
      PHONOND_CLUSTER_ADVERTISE: east-1
      PHONOND_CLUSTER_TLS_CERT: /certs/files/nodes/east-1/node.crt
      PHONOND_CLUSTER_TLS_KEY: /certs/files/nodes/east-1/node.key
    volumes: ["east-1:/data", "certs:/certs:ro"]
    ports: ["127.0.0.1:6379:6379"]

  east-2:
    <<: *node
    environment:
      <<: *settings
      PHONOND_NODE: east-2
      PHONOND_REGION: east
      PHONOND_CLUSTER_ADVERTISE: east-2
      PHONOND_CLUSTER_TLS_CERT: /certs/files/nodes/east-2/node.crt
      PHONOND_CLUSTER_TLS_KEY: /certs/files/nodes/east-2/node.key
    volumes: ["east-2:/data", "certs:/certs:ro"]
    ports: ["127.0.0.1:6380:6379"]

  west-1:
    <<: *node
    environment:
      <<: *settings
      PHONOND_NODE: west-1
      PHONOND_REGION: west
      PHONOND_CLUSTER_ADVERTISE: west-1
      PHONOND_CLUSTER_TLS_CERT: /certs/files/nodes/west-1/node.crt
      PHONOND_CLUSTER_TLS_KEY: /certs/files/nodes/west-1/node.key
    volumes: ["west-1:/data", "certs:/certs:ro"]
    ports: ["127.0.0.1:6381:6379"]

  west-2:
    <<: *node
    environment:
      <<: *settings
      PHONOND_NODE: west-2
      PHONOND_REGION: west
      PHONOND_CLUSTER_ADVERTISE: west-2
      PHONOND_CLUSTER_TLS_CERT: /certs/files/nodes/west-2/node.crt
      PHONOND_CLUSTER_TLS_KEY: /certs/files/nodes/west-2/node.key
    volumes: ["west-2:/data", "certs:/certs:ro"]
    ports: ["127.0.0.1:6382:6379"]

volumes:
  certs:
  east-1:
  east-2:
  west-1:
  west-2:
