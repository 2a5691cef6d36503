"""Tests of sessions and their locks when processes and nodes fail."""

import gc
import os
import signal
import threading
import time

import phonond

from .harness import PATIENCE, Case, Proxy, nodes, until


def threads():
    return [thread for thread in threading.enumerate() if thread.name.startswith("phonond")]


class SessionTest(Case):
    def test_a_process_that_was_stopped_knows_that_its_lock_is_lost(self):
        program = self.program("holder", self.name, 1)
        program.says("has")
        program.tell()
        program.says("has")
        program.signal(signal.SIGSTOP)
        with self.process().lock(self.name):
            program.tell()
            program.signal(signal.SIGCONT)
            program.says("lost")

    def test_a_program_that_ends_releases_all(self):
        program = self.program("leaves", self.name)
        program.says("has")
        program.wait()
        with self.process().lock(self.name, blocking_timeout=10):
            pass

    def test_threads_end_with_their_owner(self):
        before = len(threads())
        process = phonond.Process(self.client)
        process.on_completion(self.name, print)
        process.lock(self.name).acquire()
        self.assertGreater(len(threads()), before)
        process.close()
        until(lambda: len(threads()) <= before, "the end of the threads")
        with self.assertRaises(phonond.ClosedError):
            process.lock(self.name).acquire()

        lock = phonond.Process(self.client).lock(self.name)
        lock.acquire()
        gc.collect()
        self.assertFalse(lock.lost)
        del lock
        gc.collect()
        until(lambda: len(threads()) <= before, "the end of the threads of garbage")

    def test_a_forked_child_has_nothing_of_its_parent(self):
        process = self.process(ttl=2)
        lock, reference = process.lock(self.name), process.reference(self.name)
        lock.acquire()
        reader, writer = os.pipe()
        child = os.fork()
        if child == 0:
            try:
                said = [lock.lost, reference.lost, process.lock(self.name, blocking=False).acquire()]
                with process.lock(self.name + ".child"):
                    said.append(process.client.execute("EXISTS", self.name + ".child"))
                process.close()
                os.write(writer, repr(said).encode())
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

    def test_gevent_child_leaves_the_session_of_its_parent_alone(self) -> None:
        self.program("greenlets", self.name).says("exists 1 lost False")

    def test_all_is_lost_when_no_node_answers_and_works_again_later(self):
        proxies = [Proxy(node) for node in nodes()]
        for proxy in proxies:
            self.addCleanup(proxy.close)
        told, jeopardy = [], []
        client = phonond.Client([proxy.address for proxy in proxies], db=1, connect_timeout=0.5)
        process = self.process(client=client, ttl=2, on_lost=told.append, on_jeopardy=jeopardy.append)
        lock = process.lock(self.name)
        lock.acquire()
        for proxy in proxies:
            proxy.hang()
        cut = time.monotonic()
        until(lambda: lock.lost, "the end of the lock")
        self.assertLess(time.monotonic() - cut, 2.1)
        until(lambda: told, "on_lost")
        self.assertIsInstance(told[0], phonond.SessionLostError)
        self.assertEqual(jeopardy[:1], [True])
        for proxy in proxies:
            proxy.go_on()
        self.assertTrue(lock.lost)
        with process.lock(self.name, blocking_timeout=PATIENCE):
            pass

    def test_a_node_that_hangs_is_left_within_seconds(self):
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
