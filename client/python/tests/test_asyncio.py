"""Tests of the asyncio API."""

import asyncio
import threading
import time
import unittest
from typing import Any, List
from unittest import mock

import phonond
from phonond.asyncio import LruCache, Process

from .events import Events, EventsCase
from .harness import TIMEOUT


class AsyncioTest(EventsCase, unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        self.p = Process(self.client, ttl=1.5)

    async def asyncTearDown(self):
        await self.p.close()

    async def test_lock_is_mutually_exclusive_across_tasks(self):
        inside, tokens = [], []

        async def work():
            async with self.p.lock(self.name) as lock:
                inside.append(1)
                await asyncio.sleep(0)
                assert len(inside) == 1
                tokens.append(lock.token)
                inside.pop()
        await asyncio.gather(*(work() for _ in range(50)))
        self.assertEqual(len(set(tokens)), 50)

    async def test_cancelled_pop_leaves_the_next_element_to_others(self):
        ended = threading.Event()

        def pop():
            try:
                return self.client.blpop(self.name, 0)
            finally:
                ended.set()
        with self.assertRaises(asyncio.TimeoutError):
            await asyncio.wait_for(phonond.asyncio.call(pop), 0.2)
        self.assertTrue(await phonond.asyncio.call(ended.wait, TIMEOUT))
        self.client.rpush(self.name, "job")
        self.assertEqual(await phonond.asyncio.call(self.client.blpop, self.name, 0), (self.name.encode(), b"job"))

    async def test_blocked_event_loop_keeps_its_locks(self):
        async with self.p.lock(self.name) as lock:
            time.sleep(3)
            self.assertFalse(lock.lost)
            other = phonond.Process(self.client)
            self.assertFalse(other.lock(self.name, blocking=False).acquire())
            other.close()

    async def test_task_is_cancelled_when_its_lock_is_lost(self):
        with self.assertRaises(phonond.LostError):
            async with self.p.lock(self.name) as lock:
                self.client.execute("LOCK.FORCE", self.name, lock.token)
                await asyncio.sleep(60)
        await asyncio.sleep(0)  # raises if a cancellation is still pending
        with self.assertRaises(phonond.LostError):
            async with self.p.lock(self.name, ttl=0.3):
                await asyncio.sleep(60)

    async def test_lock_expiry_is_detected_while_event_loop_is_blocked(self):
        with self.assertRaises(phonond.LostError):
            async with self.p.lock(self.name, ttl=0.3) as lock:
                time.sleep(0.5)
                self.assertTrue(lock.lost)

    async def test_cancelled_waiter_does_not_keep_the_lock(self):
        async with self.p.lock(self.name):
            waiter = self.p.lock(self.name)
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(waiter.acquire(), 0.2)
        async with self.p.lock(self.name, blocking_timeout=10):
            pass

    async def test_lock_granted_during_cancellation_is_released(self):
        for _ in range(5):
            task = asyncio.create_task(self.p.lock(self.name).acquire())
            await asyncio.sleep(0)
            time.sleep(0.1)  # the thread acquires the lock while the loop is blocked
            task.cancel()
            with self.assertRaises(asyncio.CancelledError):
                await task
        async with self.p.lock(self.name, blocking_timeout=10):
            pass

    async def test_coroutine_callbacks_run_in_the_event_loop(self) -> None:
        loops: List[Any] = []

        async def note(*_: Any) -> None:
            await asyncio.sleep(0)
            loops.append(asyncio.get_running_loop())

        class Awaits(Events):
            async def execute(self) -> None:
                await note()
                if self._id == "fails" and len(loops) == 2:
                    raise OSError("the database is down")
                super().execute()
        cache = LruCache(on_error=note)
        for _id in "x", "fails":
            await cache.set(_id, self.event(self.p.sync, kind=Awaits, _id=_id))
        with self.assertRaises(OSError):
            await cache.expire_all()
        await cache.expire_all()
        await (await self.p.reference(self.name)).release(note)
        await (await self.p.create_reference(self.name)).dereference(note)
        self.assertEqual((self.stored(), loops), ({"n": 2}, [asyncio.get_running_loop()] * 6))

    async def test_blocking_call_in_the_loop_does_not_drop_a_coroutine(self) -> None:
        class Awaits(Events):
            async def execute(self) -> None:
                super().execute()
        update = self.event(self.p, kind=Awaits)
        with self.assertRaisesRegex(TypeError, "phonond.asyncio"):
            update.end_session()
        await phonond.asyncio.end_session(update)
        self.assertEqual(self.docs(), [{"n": 1}])

    async def test_cancelled_calls_store_each_update_once(self) -> None:
        cache = LruCache(max_entries=2)
        for i in range(30):
            for call in cache.set(i % 3, self.event(self.p, i, _id=i % 3)), cache.expire_all():
                task = asyncio.create_task(call)
                await asyncio.sleep(i / 5000)
                task.cancel()
        await cache.expire_all()
        self.assertEqual(self.stored(), dict.fromkeys(range(30), 1))
        for _id in range(3):
            self.assert_nothing_left(_id)

    async def test_set_does_not_start_a_thread_per_call(self) -> None:
        start, started = threading.Thread.start, []
        with mock.patch.object(threading.Thread, "start", lambda thread: (started.append(thread.name), start(thread))):
            cache = LruCache()
            for _ in range(100):
                await cache.set("x", self.event(self.p))
            self.assertLessEqual(started.count("phonond call"), 1)
            await asyncio.gather(*(cache.set(i, self.event(self.p, _id=i)) for i in range(100)))
            self.assertLessEqual(started.count("phonond call"), phonond._internal.runtime.threads.MAX_BOUNDED)
        await cache.expire_all()
        self.assertEqual(self.stored(), {"n": 200})

    async def test_batches_run_in_the_loop_while_set_keeps_it_busy(self) -> None:
        async def execute_batch(cls: Any, updates: List[Any]) -> None:
            for each in updates:
                Events.execute(each)
        kind = self.kind(background_references=True, execute_batch=classmethod(execute_batch))
        cache, count = LruCache(max_entries=20), 0
        await cache.set("x", self.event(self.p, kind=kind))
        with mock.patch("phonond._internal.runtime.threads.call", side_effect=AssertionError("set used a thread")):
            await cache.set("y", self.event(self.p, kind=kind, _id="y"))
        while not self.docs():
            count += 1
            await cache.set(count % 50, self.event(self.p, kind=kind, _id=count % 50))
        await cache.merge_all()
        self.assertEqual(len(cache), 0)
        await cache.expire_all()
        self.assertEqual(self.stored(), {"n": count + 2})

    async def test_coroutine_is_cancelled_at_its_deadline(self) -> None:
        cancelled = asyncio.Event()

        async def execute(update: Any) -> None:
            try:
                await asyncio.Event().wait()
            finally:
                cancelled.set()
        update = self.event(self.p, kind=self.kind(execute=execute, execute_timeout=0.1, max_attempts=1))
        with self.assertRaisesRegex(phonond.DeadLetterError, "has not returned"):
            await phonond.asyncio.end_session(update)
        await asyncio.wait_for(cancelled.wait(), TIMEOUT)

    async def test_coroutine_execute_may_flush_its_own_cache(self) -> None:
        async def execute(update: Any) -> None:
            if update._id == "x":
                await cache.set("y", self.event(self.p, "next", kind, "y"))
                await cache.expire_all()
            Events.execute(update)
        kind, cache = self.kind(execute=execute), LruCache()
        await cache.set("x", self.event(self.p, kind=kind))
        await cache.expire_all()
        self.assertEqual(self.docs(), [{"next": 1}, {"n": 1}])

    async def test_asyncio_classes_match_the_blocking_api(self) -> None:
        for name in "Election", "Lock", "LruCache", "Process", "Reference", "Semaphore":
            public = {each for each in dir(getattr(phonond, name)) if not each.startswith("_")}
            self.assertEqual(public - set(dir(getattr(phonond.asyncio, name))), set(), name)
        lock = self.p.lock(self.name)
        async with lock:
            lock.check()
            self.assertEqual((lock.owned(), await lock.locked(), await lock.extend(30)), (True, True, True))
        self.assertEqual((lock.owned(), await lock.locked()), (False, False))
        self.assertRaises(phonond.LostError, lock.check)

    async def test_asyncio_reference_semaphore_election_and_cache_work(self):
        async with self.p.reference(self.name) as reference:
            self.assertEqual(await reference.count(), 1)
            self.assertEqual(await reference.modified(), 1)
            async with reference.lock():
                pass
        async with self.p.semaphore(self.name + ".s", 1):
            self.assertFalse(await self.p.semaphore(self.name + ".s", 1).acquire(blocking=False))
        led = []

        async def lead(lock):
            led.append(await self.p.election(self.name + ".e").leader())
        await self.p.election(self.name + ".e", "me").campaign(lead)
        self.assertEqual(led, ["me"])

        stored = []

        class Count(phonond.Update):
            def merge(self, other):
                self.doc["n"] += other.doc["n"]

            def execute(self):
                stored.append(self.doc["n"])
        cache = LruCache()
        for _ in range(3):
            await cache.set("a", Count(self.p, collection=self.name, doc={"n": 1}))
        await cache.expire_all()
        self.assertEqual(stored, [3])
