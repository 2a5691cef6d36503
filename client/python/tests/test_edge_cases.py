"""Tests of updates with unusual input or options, or racing with Process.close."""

import asyncio
import threading
import time
from contextlib import suppress
from typing import List

import phonond
import phonond.asyncio

from .events import Events, EventsCase
from .harness import TIMEOUT, until


class EdgesTest(EventsCase):
    def test_invalid_key_does_not_affect_other_updates(self) -> None:
        process, cache = self.process(), phonond.LruCache()
        cache.set("x", self.event(process))
        with self.assertRaises(phonond.EncodingError):
            cache.set("y", self.event(process, _id="half of an emoji: \ud83d"))
        with self.assertRaisesRegex(Exception, "too long"):
            cache.set("z", self.event(process, _id="z" * 70000))
        cache.expire_all()
        self.assertEqual((self.docs(), len(cache), process._outbox.active()), ([{"n": 1}], 0, []))

    def test_non_numeric_soft_or_hard_session_is_rejected(self) -> None:
        for option in "soft_session", "hard_session":
            with self.assertRaisesRegex(phonond.ConfigError, option):
                self.event(self.process(), **{option: None})

    def test_updates_work_with_decode_responses(self) -> None:
        process = self.proxied(decode_responses=True)[1]
        self.event(process, "é", init_cache=True).end_session()
        process.close()
        self.assertEqual(self.docs(), [{"é": 1}])

    def test_force_expiry_before_set_counts_once(self) -> None:
        cache, update = phonond.LruCache(), self.event(self.process())
        update.force_expiry()
        cache.set("x", update)
        cache.expire("x")
        self.assertEqual(self.docs(), [{"n": 1}])

    def test_flushing_an_update_already_merged_in_the_cache_counts_it_once(self) -> None:
        process, cache = self.process(), phonond.LruCache()
        for end in phonond.Update.force_expiry, phonond.Update.end_session:
            cache.set("x", self.event(process))
            update = self.event(process)
            cache.set("x", update)
            end(update)
            cache.expire_all()
        self.assertEqual(self.docs(), [{"n": 2}] * 2)

    def test_key_can_be_expired_after_force_expiry(self) -> None:
        cache = phonond.LruCache()
        cache.set("x", self.event(self.process()))
        cache.get("x").force_expiry()
        cache.expire("x")
        self.assertEqual(self.docs(), [{"n": 1}])
        self.assertRaises(KeyError, cache.expire, "y")

    def test_close_flushes_updates_added_by_execute(self) -> None:
        process = self.process()
        cache = phonond.LruCache()
        totals = phonond.LruCache()
        total = self.event(process, _id="total")

        class RollsUp(Events):
            def execute(self) -> None:
                totals.set("total", total)
        cache.set("x", self.event(process, kind=RollsUp))
        process.close()
        self.assertEqual(self.docs(), [{"n": 1}])

    def test_close_stores_or_rejects_concurrent_updates(self) -> None:
        process, cache = self.process(), phonond.LruCache()
        taken: List[object] = []

        def produce() -> None:
            with suppress(phonond.ClosedError):
                while True:
                    taken.append(cache.set(len(taken), self.event(process, _id=len(taken))))
        thread = threading.Thread(target=produce, daemon=True)
        thread.start()
        until(lambda: len(taken) > 50)
        process.close()
        thread.join(TIMEOUT)
        self.assertEqual((self.stored(), len(cache)), ({"n": len(taken)}, 0))

    def test_flush_right_after_a_cancellation_waits_for_the_cancelled_set(self) -> None:
        class Slow(Events):
            def encode(self) -> bytes:
                time.sleep(0.2)
                return super().encode()

        async def main() -> None:
            cache = phonond.asyncio.LruCache()
            task = asyncio.ensure_future(cache.set("x", self.event(self.process(), kind=Slow)))
            await asyncio.sleep(0)
            task.cancel()
            await cache.expire_all()
            self.assertEqual(self.docs(), [{"n": 1}])
        asyncio.run(main())

    def test_execute_of_a_cancelled_call_can_flush_another_cache(self) -> None:
        async def main() -> None:
            process, flushed = self.process(), asyncio.Event()

            class Flushes(Events):
                async def execute(self) -> None:
                    task.cancel()
                    await asyncio.sleep(0)
                    await phonond.asyncio.LruCache().expire_all()
                    flushed.set()
            task = asyncio.ensure_future(phonond.asyncio.end_session(self.event(process, kind=Flushes)))
            await asyncio.wait_for(flushed.wait(), TIMEOUT)
        asyncio.run(main())
