"""Alternately acquires and releases a lock, one step per line of input, for scripts/lab/compat/clients/hung.go.

Arguments: the key and the comma-separated nodes. The first node is used as long as it responds.
"""

import sys

import phonond

key, nodes = sys.argv[1], sys.argv[2].split(",")
client = phonond.Client({"first": nodes[:1], "others": nodes[1:]}, region="first")
lock = phonond.Process(client).lock(key)
for _ in sys.stdin:
    lock.acquire()
    print("has", flush=True)
    sys.stdin.readline()
    lock.release()
    print("gave", flush=True)
