"""Exercises redis-py's options for reading from replicas, in Redis Cluster mode.

Arguments: the nodes, HOST:PORT. Only the first one is used. Exits non-zero at the
first check that fails.
"""

import sys
import time

from redis.cluster import RedisCluster

TIMEOUT = 20  # seconds within which replicas must serve reads


def main(addr):
    host, port = addr.rsplit(":", 1)
    r = RedisCluster(
        host=host, port=int(port), decode_responses=True, socket_timeout=TIMEOUT, read_from_replicas=True
    )
    try:
        value = f"v{time.monotonic_ns()}"
        r.set("replicas:python", value)
        deadline = time.monotonic() + TIMEOUT
        seen = []  # values read so far, in order
        while "enough" not in seen:  # set by replicas.go once replicas have served reads
            assert time.monotonic() < deadline, f"replicas do not answer; values: {seen}"
            got = r.get("replicas:python")  # the read uses a different connection than the write
            if got not in seen[-1:]:
                seen.append(got)
        assert seen[-2:] == [value, "enough"], seen
    finally:
        r.close()
    print("ok read_from_replicas", flush=True)


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit("usage: replicas.py HOST:PORT...")
    main(sys.argv[1])
