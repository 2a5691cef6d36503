"""Tests that updates are merged exactly once despite lost replies, expired sessions and interrupts."""

import itertools
import logging
import signal
import uuid
from contextlib import suppress
from typing import Any
from unittest import mock

import phonond
import pytest

from .events import Events, EventsCase, PickledEvents
from .faults import Interrupter, round_trips
from .harness import until


def interrupt() -> None:
    raise KeyboardInterrupt


class MergeTest(EventsCase):
    def rename(self) -> None:
        self.name = "test." + uuid.uuid4().hex

    def await_merge(self) -> None:
        until(lambda: self.client.execute("GET", self.resource()) or self.info(self.resource())[b"completions"])

    def test_sibling_classes_that_merge_are_warned_of_once(self) -> None:
        def merge(first: Any, second: Any, cached: bool) -> Any:
            self.rename()
            updates = [self.event(self.process(), kind=kind) for kind in (first, second, second)]
            with mock.patch.object(logging.getLogger("phonond"), "warning") as warning:
                cache = phonond.LruCache()
                for update in updates:
                    if cached:
                        cache.set("x", update)
                    else:
                        update.ref
                cache.expire_all()
                for update in [] if cached else updates:
                    update.end_session()
            self.assertEqual(self.stored(), {"n": 3})
            return [call.args[0] for call in warning.call_args_list if self.resource() in call.args]

        for cached in False, True:
            views, payments = (type(name + uuid.uuid4().hex, (Events,), {}) for name in ("Views", "Payments"))
            [text] = merge(views, payments, cached)
            self.assertRegex(text, "collection.*phonond_type")
            self.assertEqual(merge(Events, views, cached), [])

    def test_lost_request_or_reply_is_merged_once(self) -> None:
        other = self.process()
        proxy, process = self.proxied()
        for applied, shared, fault in itertools.product((False, True), (False, True), ("", "session", "nodelist")):
            with self.subTest(applied=applied, shared=shared, fault=fault):
                self.rename()
                cache, theirs = phonond.LruCache(), self.event(other, "theirs")
                if shared:
                    theirs.ref
                cache.set("x", self.event(process, "ours"))
                cut = []

                def then() -> None:
                    if applied:
                        self.await_merge()
                    if fault == "session":
                        self.end_session_of(process)
                    elif fault == "nodelist":
                        self.client.execute("DEL", f"phonon_{self.resource()}.nodelist")
                    cut.append(True)
                proxy.lose_merge(applied, then)
                cache.expire_all()
                theirs.end_session()
                self.assertEqual((cut, len(cache)), ([True], 0))
                self.assertEqual(self.stored(), {"ours": 1, "theirs": 1})
                self.assertEqual(sum(doc.get("ours", 0) for doc in self.docs()), 1)
                self.assert_nothing_left()

    def test_update_is_merged_once_if_the_session_expires_mid_merge(self) -> None:
        for mode in "alone", "shared", "init":
            with self.subTest(mode=mode):
                self.rename()
                process, ends = self.process(), [True]

                class Stalls(Events):
                    def encode(update) -> bytes:
                        if ends and self.info(self.resource())[b"count"] > (mode == "shared"):
                            ends.clear()
                            self.end_session_of(process)
                        return super().encode()
                other = self.event(self.process(), kind=Stalls, doc={})
                if mode == "shared":
                    other.ref
                update = self.event(process, kind=Stalls, init_cache=mode == "init")
                update.ref
                update.end_session()
                if mode == "shared":
                    other.end_session()
                self.assertEqual((ends, self.stored()), ([], {"n": 1}))
                self.assert_nothing_left()

    def test_worker_stopped_beyond_its_ttl_stores_its_cache(self) -> None:
        worker = self.program("worker", self.name, "flush")
        worker.expect("cached")
        worker.signal(signal.SIGSTOP)
        until(lambda: self.info(self.resource())[b"count"] == 0, "the session to expire")
        worker.signal(signal.SIGCONT)
        worker.send()
        worker.expect("stored {'n': 3}")
        self.assertIsNone(worker.line())
        self.assert_nothing_left()

    def test_unknown_outcome_freezes_the_update_until_the_cluster_answers(self) -> None:
        proxy, process = self.proxied(timeout=0.5)
        cache, update = phonond.LruCache(), self.event(process, "first")
        cache.set("x", update)
        proxy.lose_merge(True, lambda: (self.await_merge(), setattr(proxy, "down", True)))
        self.assertRaises(phonond.UnknownOutcomeError, cache.expire_all)
        self.assertEqual((cache.items(), cache.unknown()), ([], [("x", update)]))
        self.assertRaises(phonond.UnknownOutcomeError, cache.pop, "x")
        second = self.event(process, "second")
        self.assertRaises(phonond.NotAppliedError, cache.set, "x", second)
        proxy.down = False
        cache.set("x", second)
        cache.expire_all()
        self.assertEqual((self.stored(), cache.unknown()), ({"first": 1, "second": 1}, []))

    def test_expired_receipt_is_reported_and_not_resent(self) -> None:
        proxy, process = self.proxied()
        cache, update = phonond.LruCache(), self.event(process)
        cache.set("x", update)
        proxy.replace[b"noref\r\n:600000"] = b"noref\r\n:0"
        proxy.lose_merge(False, lambda: self.client.execute("DEL", f"phonon_{self.resource()}.nodelist"))
        with self.assertRaisesRegex(phonond.UnknownOutcomeError, "receipt has expired"):
            cache.expire_all()
        cache.expire_all()
        self.assertRaises(phonond.UnknownOutcomeError, update.end_session)
        self.assertEqual((len(cache), cache.unknown(clear=True), update.doc), (0, [("x", update)], {"n": 1}))
        self.assertEqual((cache.unknown(), self.stored()), ([], {}))
        self.assert_nothing_left()

    def test_unreachable_cluster_leaves_updates_in_the_cache(self) -> None:
        proxy, process = self.proxied(timeout=0.3)
        cache, update = phonond.LruCache(), self.event(process)
        cache.set("x", update)
        proxy.down = True
        self.assertRaises(phonond.PhononError, cache.set, "y", self.event(process, _id="y"))
        self.assertRaises(phonond.NotAppliedError, process.close)
        self.assertEqual(cache.items(), [("x", update)])
        cache.set("x", self.event(self.process()))
        cache.expire_all()
        self.assertEqual(self.stored(), {"n": 2})

    def interrupt_everywhere(self, process: Any, handler: Any, kind: Any = Events, early: bool = False) -> None:
        """Runs an evict, merge and flush workload repeatedly, interrupting it at each place in turn."""
        other = self.process()
        interrupter = Interrupter(lambda: handler(cache))
        while True:
            self.rename()
            cache, taken = phonond.LruCache(max_entries=1), []
            theirs = self.event(other, "theirs", kind, init_cache=True)

            def work() -> None:
                for name, _id in ("a", "x"), ("b", "x"), ("c", "y"):
                    cache.set(_id, self.event(process, name, kind, _id, init_cache=early))
                    taken.append(name)
                cache.expire_all()
            with suppress(KeyboardInterrupt):
                interrupter.run(work)
            cache.expire_all()
            if early:  # an interrupt may have discarded an update that holds a reference
                process._outbox.drain(set())
            theirs.end_session()
            stored = self.stored()
            self.assertEqual(set(stored.values()), {1}, interrupter.place)
            self.assertLessEqual({"theirs", *taken}, stored.keys(), interrupter.place)
            self.assertEqual((len(cache), cache.unknown()), (0, []), interrupter.place)
            for _id in "x", "y":
                self.assert_nothing_left(_id, interrupter.place)
            if not interrupter.place:
                return self.assertGreater(len(interrupter.places), 200)

    @pytest.mark.exhaustive
    def test_interrupt_anywhere_is_merged_once(self) -> None:
        self.interrupt_everywhere(self.process(ttl=600), lambda cache: interrupt())

    @pytest.mark.exhaustive
    def test_interrupt_anywhere_in_init_cache_is_merged_once(self) -> None:
        self.interrupt_everywhere(self.process(ttl=600), lambda cache: interrupt(), early=True)

    def test_close_inside_execute_raises_and_the_record_is_retried(self) -> None:
        process, attempts = self.process(), []

        class Closes(Events):
            def execute(self) -> None:
                attempts.append(self.generation)
                if len(attempts) == 1:
                    process.close()
                super().execute()
        self.assertRaises(phonond.ReentrantCallError, self.event(process, kind=Closes).end_session)
        process.close()
        self.assertEqual(self.docs(), [{"n": 1}])
        self.assert_nothing_left()

    @pytest.mark.exhaustive
    def test_flush_in_a_signal_handler_flushes_or_raises(self) -> None:
        flushed = []

        def handler(cache: phonond.LruCache) -> None:
            with suppress(RuntimeError):
                cache.expire_all()
                flushed.append(len(cache))
        self.interrupt_everywhere(self.process(ttl=600), handler)
        self.assertEqual(set(flushed), {0})

    def test_flush_is_pipelined(self) -> None:
        self.enterContext(mock.patch("phonond._internal.updates.checkpoints.DELAY", 600))  # they would count too
        for kind, count in (Events, 3000), (PickledEvents, 1000):
            self.rename()
            first, second = phonond.LruCache(), phonond.LruCache()
            one, two = self.process(), self.process()
            for i in range(count):
                first.set(i, self.event(one, kind=kind, _id=i))
                second.set(i, self.event(two, kind=kind, _id=i))
            for flush in first.expire_all, two.close:  # in the second flush, every record has a payload
                with round_trips() as sent:
                    flush()
                self.assertLessEqual(len(sent), count / 100)
            self.assertEqual((self.stored(), len(self.docs())), ({"n": 2 * count}, count))

    def test_full_cache_evicts_in_batches(self) -> None:
        process, cache = self.process(), phonond.LruCache(max_entries=500)
        for i in range(500):
            cache.set(i, self.event(process, _id=i))
        with round_trips() as sent:
            for i in range(500, 600):
                cache.set(i, self.event(process, _id=i))
        self.assertLess(len(sent), 150)
        self.assertEqual([key for key in range(600) if key in cache], list(range(100, 600)))
