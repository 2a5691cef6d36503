"""Holds a lock, and prints whether it is still held for each line of input. Arguments: the key and the TTL."""

import os
import sys

import phonond

phonond.configure(os.environ["PHONOND_NODES"].split(), db=1)
process = phonond.Process(ttl=float(sys.argv[2]))
lock = process.lock(sys.argv[1])
lock.acquire()
print("has")
for _ in sys.stdin:
    print("lost" if lock.lost else "has")
