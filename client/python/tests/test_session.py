"""Tests of sessions and their locks when processes and nodes fail."""

import gc
import os
import signal
import threading
import time
import unittest
from importlib.util import find_spec
from typing import Any
from unittest import mock

import phonond

from .faults import CommandProxy
from .harness import TIMEOUT, Case, Proxy, nodes, until


def threads():
    return [thread for thread in threading.enumerate() if thread.name.startswith("phonond")]


class SessionTest(Case):
    def test_paused_process_detects_that_its_lock_is_lost(self):
        program = self.program("holder", self.name, 1)
        program.expect("has")
        program.send()
        program.expect("has")
        program.signal(signal.SIGSTOP)
        with self.process().lock(self.name):
            program.send()
            program.signal(signal.SIGCONT)
            program.expect("lost")

    def test_interpreter_exit_releases_locks(self):
        program = self.program("exit_with_lock", self.name)
        program.expect("has")
        program.wait()
        with self.process().lock(self.name, blocking_timeout=10):
            pass

    def test_threads_exit_when_the_process_is_closed_or_collected(self):
        before = len(threads())
        process = phonond.Process(self.client)
        process.on_completion(self.name, print)
        process.lock(self.name).acquire()
        self.assertGreater(len(threads()), before)
        process.close()
        until(lambda: len(threads()) <= before, "the threads to exit")
        with self.assertRaises(phonond.ClosedError):
            process.lock(self.name).acquire()

        lock = phonond.Process(self.client).lock(self.name)
        lock.acquire()
        gc.collect()
        self.assertFalse(lock.lost)
        del lock
        gc.collect()
        until(lambda: len(threads()) <= before, "the threads of a garbage-collected Process to exit")

    def test_forked_child_inherits_no_locks_or_references(self):
        process = self.process(ttl=2)
        lock, reference = process.lock(self.name), process.reference(self.name)
        lock.acquire()
        reader, writer = os.pipe()
        child = os.fork()
        if child == 0:
            try:
                results = [lock.lost, reference.lost, process.lock(self.name, blocking=False).acquire()]
                with process.lock(self.name + ".child"):
                    results.append(process.client.execute("EXISTS", self.name + ".child"))
                process.close()
                os.write(writer, repr(results).encode())
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        self.assertEqual(os.read(reader, 1000), b"[True, True, False, 1]")
        os.close(reader)
        os.close(writer)
        time.sleep(2.5)  # longer than the TTL: the parent must keep renewing its session
        self.assertFalse(lock.lost)
        self.assertEqual(reference.count(), 1)
        lock.release()

    @unittest.skipUnless(find_spec("gevent"), "gevent is not built for the newest Python")
    def test_fork_under_gevent_does_not_disturb_the_parent_session(self) -> None:
        self.program("greenlets", self.name).expect("exists 1 lost False")

    def test_outage_loses_locks_and_the_process_recovers_afterwards(self):
        proxies = [Proxy(node) for node in nodes()]
        for proxy in proxies:
            self.addCleanup(proxy.close)
        losses, jeopardy = [], []
        client = phonond.Client([proxy.address for proxy in proxies], db=1, connect_timeout=0.5)
        process = self.process(client=client, ttl=2, on_lost=losses.append, on_jeopardy=jeopardy.append)
        lock = process.lock(self.name)
        lock.acquire()
        for proxy in proxies:
            proxy.hang()
        cut = time.monotonic()
        until(lambda: lock.lost, "the lock to be lost")
        self.assertLess(time.monotonic() - cut, 2.1)
        until(lambda: losses, "on_lost")
        self.assertIsInstance(losses[0], phonond.SessionLostError)
        self.assertEqual(jeopardy[:1], [True])
        for proxy in proxies:
            proxy.resume()
        self.assertTrue(lock.lost)
        with process.lock(self.name, blocking_timeout=TIMEOUT):
            pass

    def test_slow_search_for_orphans_does_not_cost_the_session(self) -> None:
        proxy = CommandProxy(nodes()[0])
        self.addCleanup(proxy.close)
        proxy.unanswered.add(b"SESSION.INFO")
        process = self.process(client=phonond.Client(proxy.address, db=1), ttl=2)
        with process.lock(self.name) as lock:
            process._session.check_orphans()
            until(lambda: lock.lost or len(proxy.commands(b"SESSION.KEEPALIVE")) > 8, "two TTLs of keepalives")
            self.assertFalse(lock.lost)
        self.assertTrue(proxy.commands(b"SESSION.INFO"))

    def test_loss_starts_a_search_for_orphans(self) -> None:
        process = self.process()
        lock, orphan = process.lock(self.name), self.name + ".orphan"
        lock.acquire()
        self.client.execute("REF.ACQUIRE", orphan, "unknown", "SESSION", process._session.lease().id)
        references = f"phonon_{orphan}.nodelist"
        self.assertTrue(self.client.exists(references))
        self.client.execute("LOCK.FORCE", self.name, lock.token)
        until(lambda: not self.client.exists(references), "the orphan to be released")

    def test_search_releases_orphans_but_not_what_was_in_use_when_it_began(self) -> None:
        process = self.process()
        session = process._session
        for owner in "flushed", "orphan":
            self.client.execute("REF.ACQUIRE", self.name, owner, "SESSION", session.lease().id)
        session.remember("flushed")
        persist, released = session.client.persist, []

        def flush_meanwhile(*args: Any, **options: Any) -> Any:
            session.forget("flushed")
            if args[0] == "REF.RELEASE":
                released.append(args[2])
            return persist(*args, **options)
        with mock.patch.object(session.client, "persist", flush_meanwhile):
            session._orphans._release_all(session.lease())
        self.assertEqual(released, ["orphan"])

    def test_client_fails_over_from_a_hung_node_within_seconds(self):
        proxy = Proxy(nodes()[0])
        self.addCleanup(proxy.close)
        hosts = {"near": [proxy.address], "far": nodes()[1:]}
        process = self.process(client=phonond.Client(hosts, region="near", db=1), ttl=3)
        other = self.process()
        lock, kept = process.lock(self.name), process.lock(self.name + ".kept")
        lock.acquire()
        kept.acquire()
        waits = other.lock(self.name + ".waits")
        waits.acquire()
        got = []
        waiter = threading.Thread(target=lambda: got.append(process.lock(self.name + ".waits").acquire()))
        waiter.start()
        until(lambda: self.client.execute("LOCK.TOP", "COUNT", 1, "BY", "WANTED"), "the waiter")
        proxy.hang()
        began = time.monotonic()
        waits.release()
        lock.release()
        with other.lock(self.name):
            released = time.monotonic() - began
        waiter.join()
        acquired = time.monotonic() - began
        print(f"a node hangs: released after {released:.1f} s, the waiter has the lock after {acquired:.1f} s")
        self.assertEqual(got, [True])
        self.assertFalse(kept.lost)
        self.assertLess(max(released, acquired), 20)
