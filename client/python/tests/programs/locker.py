"""For each line of input, takes the lock, then gives it back: see scripts/lab/compat/clients/hung.go.

Arguments: the key, and the nodes with commas between them. The first one is used as long as it answers.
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
