"""Acquires and releases a lock with redis-py's default settings: see hung.go.

Usage: lock.py HOST:PORT KEY. For each line of input it alternately acquires and releases the lock.
"""
import sys
import time
import uuid

import redis

address, key = sys.argv[1:]
host, port = address.rsplit(":", 1)
client = redis.Redis(host, int(port))
me = str(uuid.uuid4())
release = client.register_script(
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0")


def persist(step):
    """Retries a step until the server answers, since it may be restarting."""
    while True:
        try:
            return step()
        except redis.ConnectionError:
            time.sleep(0.1)


def take():
    # The reply to an earlier attempt may have been lost.
    return client.set(key, me, nx=True, px=30000) or client.get(key) == me.encode()


def say(word):
    print(word, flush=True)


for _ in sys.stdin:
    if not persist(take):
        say("waits")
        while not persist(take):
            time.sleep(0.1)
    say("has")
    sys.stdin.readline()
    persist(lambda: release(keys=[key], args=[me]))
    say("gave")
