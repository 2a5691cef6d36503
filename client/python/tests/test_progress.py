"""Tests that merges end and records stay few, despite rivals, size limits and outages of the database."""

import threading
from typing import Any, List, Tuple
from unittest import mock

import phonond
from phonond._internal.runtime.background import Signal
from phonond._internal.updates import merging

from .events import Events, EventsCase
from .harness import TIMEOUT, until


class ProgressTest(EventsCase):
    def merge_during_outage(self, processes: List[phonond.Process], times: int) -> Tuple[Any, threading.Event]:
        """Merges updates of a class whose execute fails. Returns the class, and the event that ends the outage."""
        recovered, cache = threading.Event(), phonond.LruCache()
        kind = self.kind(execute=lambda update: Events.execute(update) if recovered.is_set() else 1 / 0)
        for i in range(times):
            cache.set("x", self.event(processes[i % len(processes)], kind=kind))
            cache.merge_all()
        return kind, recovered

    @mock.patch.object(merging, "CONFLICT_TIME", 0)
    def test_update_that_loses_every_race_starts_a_record_of_its_own(self) -> None:
        near, rivals = self.process(), []

        def merge(update: Any, other: Any) -> None:
            if "far" in update.doc:  # a rival is faster
                rivals.append(self.event(near, kind=kind).end_session())
            Events.merge(update, other)
        kind = self.kind(merge=merge)
        far = self.event(self.process(), "far", kind)
        far.ref
        self.event(near, kind=kind).end_session()
        far.end_session()
        self.assertEqual(self.docs(), [{"n": len(rivals) + 1}, {"far": 1}])

    def test_updates_that_fit_only_one_by_one_are_stored_separately(self) -> None:
        limit = int(self.client.execute("CONFIG", "GET", "proto-max-bulk-len")[1])
        kind = self.kind(merge=lambda update, other: update.doc.update(other.doc))
        process, caches = self.process(), [phonond.LruCache(), phonond.LruCache()]
        for name, cache in zip("abc", [caches[0], *caches]):
            cache.set("x", self.event(process, kind=kind, doc={name: "." * (limit * 2 // 3)}))
        process.close()
        self.assertEqual(sorted(map(list, self.docs())), [["a"], ["b"], ["c"]])

    def test_flushes_during_an_outage_coalesce(self) -> None:
        processes = [self.process(), self.process()]
        _, recovered = self.merge_during_outage(processes, 100)
        self.assertEqual(len(self.records()), 2)
        self.assertLessEqual(sum(len(each._scheduler.jobs()) for each in processes), 3)
        recovered.set()
        self.client.execute("REF.RETRY", self.resource(), self.records()[0]["generation"])
        until(lambda: not self.records(), "the records")
        self.assertEqual(self.docs(), [{"n": 1}, {"n": 99}])

    def test_coalescing_keeps_the_order_of_one_writers_updates(self) -> None:
        release = threading.Event()
        self.addCleanup(release.set)
        kind = self.kind(merge=lambda update, other: update.doc.update(other.doc),
                         execute=lambda update: (release.wait(TIMEOUT), Events.execute(update)))
        process, cache = self.process(), phonond.LruCache()
        for i in range(5):
            cache.set("x", self.event(process, kind=kind, doc={"last": i}))
            cache.merge_all()
        release.set()
        cache.expire_all()
        self.assertEqual(self.docs(), [{"last": 0}, {"last": 4}])

    def test_flush_of_a_coalesced_update_waits_for_it_and_reports_its_failure(self) -> None:
        process = self.process()
        kind, recovered = self.merge_during_outage([process], 3)
        self.assertRaises(ZeroDivisionError, self.event(process, kind=kind).end_session)
        recovered.set()
        self.event(process, kind=kind).end_session()
        self.assertEqual(self.docs(), [{"n": 1}, {"n": 4}])

    def test_background_thread_leaves_the_next_attempt_to_a_flush(self) -> None:
        process = self.process()
        kind, recovered = self.merge_during_outage([process], 2)
        until(lambda: any(job.failures for job in process._scheduler.jobs()), "the first failure")

        # The flush ends the same generation as the cache's second job, and is slower than the background thread.
        wait = Signal.wait
        flusher = threading.current_thread()
        with mock.patch.object(Signal, "wait", lambda signal, seconds: wait(
                signal, seconds + 0.5 * (threading.current_thread() is flusher))):
            self.assertRaises(ZeroDivisionError, self.event(process, kind=kind).end_session)
        recovered.set()

    def test_cache_learns_of_a_dead_letter_that_another_flush_has_met(self) -> None:
        failure, errors = [RuntimeError()], []

        def execute(update: Any) -> None:
            raise failure[-1]
        kind = self.kind(execute=execute)
        process, cache = self.process(), phonond.LruCache(on_error=lambda key, error: errors.append(error))
        for _ in range(2):
            cache.set("x", self.event(process, kind=kind))
            cache.merge_all()
        until(lambda: errors, "the first failure")
        failure.append(phonond.PermanentError())
        self.assertRaises(phonond.DeadLetterError, self.event(process, kind=kind).end_session)
        until(lambda: sum(isinstance(each, phonond.DeadLetterError) for each in errors) == 2, "both dead letters")

    def test_close_stops_waiting_at_its_timeout_and_counts_the_running_attempt(self) -> None:
        release = threading.Event()
        self.addCleanup(release.set)
        process, cache = self.process(), phonond.LruCache()
        cache.set("x", self.event(process, kind=self.kind(execute=lambda update: release.wait(TIMEOUT))))
        cache.merge_all()
        until(lambda: any(job.task and job.task.run for job in process._scheduler.jobs()), "the call")
        self.assertRaises(phonond.PendingError, process.close, timeout=0.1)
        [row] = self.records()
        self.assertEqual((row["attempts"], row["crashes"]), (1, 1))

    def test_id_whose_keys_span_groups_is_stored(self) -> None:
        stored = []
        proxy, process = self.proxied()
        proxy.errors[b"REF.ACQUIRE", self.resource("yarn.lock").encode()] = "CROSSSLOT Keys in request don't hash"
        for background in False, True:
            kind = self.kind(execute=lambda update: stored.append(update._id), background_references=background)
            cache = phonond.LruCache()
            cache.set("yarn.lock", self.event(process, kind=kind, _id="yarn.lock"))
            cache.expire_all()
        self.assertEqual(stored, ["yarn.lock"] * 2)
