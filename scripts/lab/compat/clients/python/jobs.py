"""The job that all Python queues run: see queues.go."""

import time

import redis

QUEUES = ["critical", "default", "low"]


def job(address, name, n):
    host, port = address.rsplit(":", 1)
    with redis.Redis(host=host, port=int(port)) as rdb:
        first = rdb.hincrby(name + ":started", n, 1) == 1
        if first and n % 7 == 0:
            raise RuntimeError("job %d fails on its first attempt" % n)
        time.sleep(0.005)
        rdb.hincrby(name + ":done", n, 1)
