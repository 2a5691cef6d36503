"""Tests of locks, semaphores and elections."""

import signal
import threading
import time

import phonond
import redis

from .harness import Case, Proxy, nodes, until


class LockTest(Case):
    def test_lock_is_mutually_exclusive_across_threads(self):
        process = self.process()
        inside, tokens = [], []

        def work():
            with process.lock(self.name) as lock:
                inside.append(1)
                assert len(inside) == 1
                tokens.append(lock.token)
                inside.pop()
        threads = [threading.Thread(target=work) for _ in range(50)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.assertEqual(len(tokens), 50)
        self.assertEqual(tokens, sorted(set(tokens)))

    def test_acquire_honors_blocking_and_blocking_timeout(self):
        holder, process = self.process(), self.process()
        with holder.lock(self.name):
            self.assertFalse(process.lock(self.name, blocking=False).acquire())
            self.assertFalse(process.lock(self.name).acquire(blocking_timeout=0.1))
            with self.assertRaises(phonond.NotAcquiredError):
                with process.lock(self.name, blocking=False):
                    pass
        with process.lock(self.name, blocking=False):
            pass

    def test_lock_interoperates_with_redis_py_lock(self):
        host, port = self.client._pool._nodes.order()[0]
        with redis.Redis(host, port, db=1) as plain, self.process() as process:
            theirs = plain.lock(self.name, timeout=30)
            with process.lock(self.name) as lock:
                self.assertTrue(lock.locked())
                self.assertFalse(theirs.acquire(blocking=False))
            self.assertTrue(theirs.acquire(blocking=False))
            self.assertFalse(process.lock(self.name, blocking=False).acquire())
            theirs.release()

    def test_revoked_lock_triggers_on_lost(self):
        losses = []
        process = self.process(on_lost=losses.append)
        lock = process.lock(self.name)
        lock.acquire()
        self.client.execute("LOCK.FORCE", self.name, lock.token)
        until(lambda: losses, "on_lost")
        self.assertTrue(lock.lost)
        with self.assertRaises(phonond.LostError):
            lock.check()
        with self.assertRaises(phonond.LostError):
            lock.release()
        with process.lock(self.name, blocking=False):
            pass

    def test_lock_that_is_lost_with_its_session_keeps_its_delay(self) -> None:
        process = self.process()
        lock = process.lock(self.name, delay=60)
        lock.acquire()
        process._session._handle_expiry(process._session.lease())  # as if the keep-alives' replies were lost
        self.assertFalse(self.process().lock(self.name).acquire(blocking=False))

    def test_lost_lock_error_chains_the_exception_from_the_with_block(self):
        process = self.process()
        with self.assertRaises(phonond.LostError) as caught:
            with process.lock(self.name) as lock:
                self.client.execute("LOCK.FORCE", self.name, lock.token)
                raise KeyError("the work")
        self.assertIsInstance(caught.exception.__context__, KeyError)

    def test_lock_expires_after_its_ttl(self):
        process = self.process()
        lock = process.lock(self.name, ttl=0.5)
        lock.acquire()
        lock.renew(1)
        time.sleep(1)
        self.assertTrue(lock.lost)
        with self.process().lock(self.name, blocking_timeout=5):
            pass

    def test_multi_key_lock_acquires_all_keys(self):
        process = self.process()
        names = self.name + ".a", self.name + ".b"
        with process.lock(*names) as lock:
            for name in names:
                self.assertFalse(process.lock(name, blocking=False).acquire())
            self.assertTrue(lock.token)
        with process.lock(names[0], shared=True), process.lock(names[0], shared=True):
            pass

    def test_waiter_gets_the_lock_after_the_holder_is_killed(self):
        program = self.program("holder", self.name, 1)
        program.expect("has")
        program.signal(signal.SIGKILL)
        began = time.monotonic()
        with self.process().lock(self.name):
            self.assertGreater(time.monotonic() - began, 0.5)

    def test_semaphore_enforces_its_limit(self):
        process = self.process()
        with process.semaphore(self.name, 2), process.semaphore(self.name, 2) as second:
            self.assertFalse(process.semaphore(self.name, 2, blocking=False).acquire())
            self.assertFalse(second.lost)
        with process.semaphore(self.name, 2, permits=2):
            pass

    def test_other_threads_can_release_permits_but_not_locks(self):
        process = self.process()
        permits = process.semaphore(self.name, 3)
        with permits, permits:
            permits.acquire()
            thread = threading.Thread(target=permits.release)  # as with threading.Semaphore
            thread.start()
            thread.join()
            self.assertTrue(process.semaphore(self.name, 3, blocking=False).acquire())
        lock, raised = process.lock(self.name + ".lock"), []

        def steal():
            raised.append(lock.acquire(blocking=False) or lock.owned())
            try:
                lock.release()
            except phonond.LostError as error:
                raised.append(error)
        with lock:
            thread = threading.Thread(target=steal)
            thread.start()
            thread.join()
            lock.check()
        self.assertIs(raised[0], False)
        self.assertEqual(len(raised), 2)

    def test_invalid_arguments_are_rejected_immediately(self):
        process = self.process()
        with process.lock(self.name.encode()) as lock:
            self.assertEqual(lock.name, self.name)
        for use in (lambda: process.lock(7), lambda: process.semaphore(None, 1), lambda: process.reference(7)):
            with self.assertRaises(TypeError):
                use()
        with self.assertRaises(phonond.ConfigError):
            process.lock(self.name, ttl=0)
        with self.assertRaises(phonond.ConfigError):
            phonond.Process(reply_timeout=1)

    def test_late_acquire_on_a_hung_node_does_not_leak_the_lock(self):
        proxy = Proxy(nodes()[0])
        client = phonond.Client({"a": [proxy.address], "b": [nodes()[1]]}, region="a", db=1, reply_timeout=0.5,
                                **self.login)
        self.addCleanup(client.close)
        process = self.process(client=client, ttl=3)
        with process.lock(self.name):
            pass
        proxy.hang()
        with process.lock(self.name):
            pass
        proxy.resume()  # the node receives the first request late
        time.sleep(1)
        with self.process().lock(self.name, blocking_timeout=30):
            pass

    def test_next_candidate_is_elected_when_the_leader_returns(self):
        order = []
        first = self.process().election(self.name, "one")
        second = self.process().election(self.name, "two")
        self.assertIsNone(first.leader())
        leads, over = threading.Event(), threading.Event()

        def lead(lock):
            order.append(second.leader())
            leads.set()
            over.wait()
        thread = threading.Thread(target=first.campaign, args=(lead,))
        thread.start()
        leads.wait()
        threading.Timer(0.1, over.set).start()
        second.campaign(lambda lock: order.append(first.leader()))
        thread.join()
        self.assertEqual(order, ["one", "two"])

    def test_nobody_leads_while_the_lock_is_in_its_delay(self) -> None:
        self.client.execute("LOCK.ACQUIRE", self.name, "owner", 1, "DELAY", 60000)
        until(lambda: "owner" not in str(self.client.execute("LOCK.INFO", self.name)), "the lock to expire")
        self.assertIsNotNone(self.client.execute("LOCK.INFO", self.name))
        self.assertIsNone(self.process().election(self.name).leader())
