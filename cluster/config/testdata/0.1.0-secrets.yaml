region: east
data_dir: /data
regions:
  east: [127.0.0.1]
mirror:
  east:
    addresses: [127.0.0.2]
    password: "mirror #1"
resp:
  password: "clients: 'all'"
gossip:
  keys: [AAECAwQFBgcICQoLDA0ODw==, AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=]
