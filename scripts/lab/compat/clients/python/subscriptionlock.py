"""portalocker's RedisLock on plain clients: see subscribers.go.

Its holder is a channel's only subscriber, according to PUBSUB NUMSUB. Arguments: the nodes, HOST:PORT.
"""

import contextlib
import sys
import time

import portalocker
import redis

CHANNEL = "subscription-lock"
PATIENCE = 30  # seconds

nodes = sys.argv[1:]


def connect(node: str) -> redis.Redis:
    return redis.Redis.from_url(f"redis://{node}")


def acquire(node: str, stack: contextlib.ExitStack) -> bool:
    """Tries to acquire the lock through a node, and holds it until the stack is closed."""
    lock = portalocker.RedisLock(CHANNEL, connect(node), timeout=0, unavailable_timeout=PATIENCE)
    stack.callback(lock.release)
    try:
        lock.acquire()
    except portalocker.AlreadyLocked:
        return False
    return True


for node in nodes:
    with contextlib.ExitStack() as held:
        # An attempt can fail on Redis too: portalocker counts without waiting for the reply to its SUBSCRIBE.
        deadline = time.monotonic() + PATIENCE
        while not acquire(node, held):
            assert time.monotonic() < deadline, f"the free lock cannot be acquired through {node}"
        rivals = [rival for rival in nodes if acquire(rival, held)]
        assert not rivals, f"the lock is held through {node}, and also through {rivals}"
print("ok portalocker's RedisLock has one holder, through whichever node", flush=True)
