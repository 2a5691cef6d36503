"""Tests against a cluster without a quorum, which closes the connections of programs written for Redis."""

import unittest

import redis

import phonond

from .harness import start_cluster, until


class OutageTest(unittest.TestCase):
    def test_client_gets_errors_where_redis_py_is_disconnected(self):
        cluster, port = start_cluster("a=2")  # only a-1 votes
        self.addCleanup(cluster.kill)
        print("kill a-1", file=cluster.stdin, flush=True)
        with redis.Redis(port=port + 1) as plain, phonond.Client([f"localhost:{port + 1}"]) as client:
            def disconnected():
                try:
                    plain.get("k")
                except redis.ConnectionError:
                    return True
            until(disconnected, "a closed connection")
            with self.assertRaisesRegex(phonond.NotAppliedError, "has no leader"):
                client.execute("INCR", "k")
