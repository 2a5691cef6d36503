"""Forks under gevent while holding a lock, and prints whether the lock survived. Argument: the key."""

from gevent import monkey
monkey.patch_all()

import os  # noqa: E402
import sys  # noqa: E402
import time  # noqa: E402

import phonond  # noqa: E402

phonond.configure(os.environ["PHONOND_NODES"].split(), db=1)
process = phonond.Process(ttl=3)
lock = process.lock(sys.argv[1])
lock.acquire()
time.sleep(0.2)  # let the keepalive greenlet connect
child = os.fork()
if child == 0:
    time.sleep(1.5)  # let the child's copy of that greenlet run for more than one keepalive interval
    os._exit(0)
os.waitpid(child, 0)
print("exists", process.client.execute("EXISTS", sys.argv[1]), "lost", lock.lost)
