"""Tests that failing, slow and hung calls of execute lose nothing and stop nothing else."""

import gc
import sys
import threading
import time
import uuid
import weakref
from contextlib import suppress
from typing import Any, List
from unittest import mock

import phonond
from phonond import cache as cache_module
from phonond._internal.jobs import executor, scheduler

from .events import Events, EventsCase, executed
from .harness import TIMEOUT, nodes, until


class JobsTest(EventsCase):
    def hanging(self, **options: Any) -> Any:
        """Returns a class whose execute hangs for the keys that start with "hung"."""
        self.release = threading.Event()
        self.addCleanup(self.release.set)

        def execute(update: Any) -> None:
            if update._id.startswith("hung"):
                self.release.wait(TIMEOUT)
            Events.execute(update)
        return self.kind(execute=execute, **options)

    def test_rejected_record_becomes_a_dead_letter_and_later_ones_are_stored(self) -> None:
        rejects = [True]

        def execute(update: Any) -> None:
            if "bad" in update.doc and rejects:
                raise phonond.PermanentError("a string cannot contain \0 or \ud83d")
            Events.execute(update)
        kind = self.kind(execute=execute)
        process = self.process()
        cache = phonond.LruCache()
        cache.set("x", self.event(process, "bad", kind))
        self.assertRaisesRegex(phonond.DeadLetterError, "cannot contain", cache.expire_all)
        cache.set("x", self.event(process, "good", kind))
        cache.expire_all()
        [row] = self.records()
        self.assertEqual((self.stored(), row["state"], row["attempts"]), ({"good": 1}, b"dead", 1))
        self.assertIn(b"PermanentError: a string cannot contain", row["error"])
        rejects.clear()
        self.client.execute("REF.RETRY", self.resource(), row["generation"])
        process.close()
        self.assertEqual(self.docs(), [{"good": 1}, {"bad": 1}])

    def test_error_in_the_background_does_not_keep_the_record_in_memory(self) -> None:
        copies, failing = [], [True]

        def execute(update: Any) -> None:
            if failing:
                copies.append(weakref.ref(update))
                raise ConnectionError("the database is down")
        cache = phonond.LruCache()
        cache.set("x", self.event(self.process(), kind=self.kind(execute=execute)))
        self.addCleanup(failing.clear)
        cache.merge_all()
        until(lambda: copies and gc.collect() >= 0 and copies[-1]() is None, "the last attempt's record to be freed")

    def test_failures_back_off_across_workers_until_max_attempts(self) -> None:
        attempts, errors = [], []

        def execute(update: Any) -> None:
            attempts.append(time.monotonic())
            sys.exit("not even this ends a worker")
        kind = self.kind(execute=execute, max_attempts=2)
        phonond.LruCache().set("y", self.event(other := self.process(ttl=1), kind=kind, _id="y"))
        self.addCleanup(lambda: self.assertRaises(SystemExit, other.close))
        cache = phonond.LruCache(on_error=lambda key, error: errors.append(error))
        cache.set("x", self.event(self.process(ttl=1), kind=kind))
        cache.merge_all()
        until(lambda: errors, "the report")
        self.assertIsInstance(errors[0], phonond.DeadLetterError)
        self.assertEqual((len(attempts), self.records()[0]["state"]), (2, b"dead"))
        self.assertGreater(attempts[1] - attempts[0], 0.9)

    def test_flush_waits_out_a_backoff_even_beyond_its_wait_limit(self) -> None:
        kind = self.kind(execute=mock.Mock(side_effect=[OSError("down"), None, None]))
        process = self.process()
        self.assertRaises(OSError, self.event(process, kind=kind).end_session)
        with mock.patch.object(type(process._session), "wait_limit", 0.3):
            self.event(process, kind=kind).end_session()
        self.assert_nothing_left()

    def test_flush_cost_is_linear_in_the_waiting_generations(self) -> None:
        kind = self.hanging()
        cache = phonond.LruCache()
        count = 60
        proxy, process = self.proxied()
        for _ in range(count):
            cache.set("hung", self.event(process, kind=kind, _id="hung"))
            cache.merge_all()
        proxy.seen.clear()
        self.release.set()
        cache.expire_all()
        generations = [each for name, _, each, _ in executed if name == self.name]
        self.assertEqual((self.stored(), generations), ({"n": count}, sorted(generations)))
        self.assertEqual(proxy.commands(b"REF.INFO"), [])
        self.assertLess(len(proxy.commands(b"REF.CLAIM")), 2 * count)

    def test_hung_execute_stops_neither_merges_nor_other_keys(self) -> None:
        kind = self.hanging()
        process = self.process()
        cache = phonond.LruCache()
        cache.set("hung", self.event(process, "late", kind, "hung", soft_session=0.01))
        until(lambda: not cache, "the merge")
        for i in range(100):
            cache.set(i, self.event(process, kind=kind, _id=str(i), soft_session=0.01))
        until(lambda: self.stored() == {"n": 100}, "the other records")
        self.release.set()
        cache.expire_all()
        self.assertEqual(self.stored(), {"n": 100, "late": 1})

    def test_flush_gives_up_a_hung_execute_at_its_deadline(self) -> None:
        kind, cache = self.hanging(execute_timeout=0.2), phonond.LruCache()
        cache.set("hung", self.event(self.process(), kind=kind, _id="hung"))
        self.assertRaisesRegex(phonond.PendingError, "has not returned within 0.2 s", cache.expire_all)
        self.assertEqual([(row["state"], row["attempts"]) for row in self.records("hung")], [(b"backoff", 1)])

    @mock.patch.multiple(executor, STALL=0.02, MAX_RUNNING=2, MAX_THREADS=3, LONGEST_DELAY=0.1)
    def test_hung_calls_leak_few_threads_and_leave_the_rest_to_other_workers(self) -> None:
        hung, stuck = set(), self.proxied(timeout=0.3, ttl=1)[1]
        kind = self.hanging(execute_timeout=0.1)
        hang, cache = kind.execute, phonond.LruCache()
        kind.execute = lambda update: (hung.add(threading.get_ident()), hang(update))
        for i in range(10):
            cache.set(i, self.event(stuck, kind=kind, _id=f"hung{i}"))
        self.assertRaises(phonond.PendingError, cache.expire_all)
        self.assertEqual(len(hung), 3)
        until(lambda: all(self.records(f"hung{i}")[0]["state"] != b"executing" for i in range(10)), "the claims")
        self.release.set()
        cache.expire_all()
        self.assertEqual(self.stored(), {"n": 10})

    def test_close_waits_for_a_slow_execute_beyond_its_wait_limit(self) -> None:
        kind = self.hanging()
        process = self.proxied(timeout=0.3, ttl=1)[1]
        cache = phonond.LruCache()
        cache.set("hung", self.event(process, kind=kind, _id="hung", soft_session=0.01))
        until(lambda: not cache, "the merge")
        threading.Timer(1.8, self.release.set).start()
        process.close()
        self.assertEqual(self.stored(), {"n": 1})

    def test_flush_waits_for_another_workers_claim_and_reports_its_result(self) -> None:
        kind = self.kind(execute=mock.Mock(side_effect=OSError))
        process, cache = self.proxied(timeout=0.3, ttl=1)[1], phonond.LruCache()
        session = self.client.execute("SESSION.OPEN", 60000)
        cache.set("x", self.event(process, kind=kind))
        with mock.patch.object(executor, "CAPACITY", 0):
            cache.merge_all()
            token = self.client.execute("REF.CLAIM", self.resource(), "other", "SESSION", session)[2]
        self.assertRaisesRegex(phonond.PendingError, "another executor", cache.expire_all)
        with mock.patch.object(executor, "CAPACITY", 0):
            self.client.execute("REF.FAIL", self.resource(), token, "rejected", "MAXATTEMPTS", 1)
            self.assertRaisesRegex(phonond.DeadLetterError, "rejected", cache.expire_all)

    def test_set_never_executes_in_the_callers_thread(self) -> None:
        threads = []

        def end_session(update: Any) -> None:
            update.execute()
        for overrides in {}, {"end_session": end_session}:
            kind = self.kind(execute=lambda update: threads.append(threading.current_thread()), **overrides)
            process, cache = self.process(), phonond.LruCache(max_entries=1)
            for _id in "ann", "bob":
                cache.set(_id, self.event(process, kind=kind, _id=_id))
            until(lambda: threads, "the eviction")
            self.assertIsNot(threads[0], threading.current_thread())
            process.close()
            threads.clear()

    def test_handlers_that_all_flush_their_own_cache_do_not_deadlock(self) -> None:
        def execute(update: Any) -> None:
            if "first" in update.doc:
                for _id in update._id, "total":
                    cache.set(_id, self.event(process, "second", kind, _id))
                cache.expire_all()
            Events.execute(update)
        kind = self.kind(execute=execute)
        process = self.process()
        cache = phonond.LruCache()
        for i in range(40):
            cache.set(i, self.event(process, "first", kind, i))
        process.close()
        self.assertEqual(self.stored(), {"first": 40, "second": 80})

    def test_hot_key_is_stored_although_some_worker_always_holds_it(self) -> None:
        kind, process = self.kind(), self.process(ttl=1)
        holder = process.reference(self.resource())
        self.event(process, kind=kind, hard_session=0.3).end_session()
        until(lambda: self.stored() == {"n": 1}, "the record")
        holder.release()

    def test_record_that_the_timer_ends_is_executed_with_a_cached_updates_attributes(self) -> None:
        kind = self.kind(execute=lambda update: update.db.append(update.doc))
        process = self.process(ttl=1)
        cached, cache = self.event(process, "cached", kind), phonond.LruCache()
        cached.db = []
        cache.set("x", cached)
        self.event(process, kind=kind, hard_session=0.1).end_session()
        self.assertEqual(until(lambda: cached.db, "the record"), [{"n": 1}])

    def test_reference_that_phonon_left_behind_expires(self) -> None:
        self.client.hset(f"phonon_{self.resource()}.nodelist", "killed", int((time.time() - 3600) * 1000))
        self.event(self.process()).end_session()
        self.assertEqual(self.stored(), {"n": 1})

    def test_short_job_of_a_restricted_user_takes_over(self) -> None:
        kind, user = self.kind(), uuid.uuid4().hex
        self.client.execute("ACL", "SETUSER", user, "on", ">secret", "+@all", "-@admin", "&*", f"~*{self.name}*")
        self.addCleanup(self.client.execute, "ACL", "DELUSER", user)
        client = until(lambda: _connect(user), "the user")
        with client, phonond.Process(client, ttl=600) as process:
            self.event(process, "own", kind).end_session()
            self.orphan(kind, "orphan")
        self.assertEqual(self.stored(), {"own": 1, "n": 1})

    def test_record_is_claimed_and_executed_alone_after_two_crashes(self) -> None:
        batches = []

        def execute_batch(cls: Any, updates: List[Any]) -> None:
            held = self.client.execute("REF.RECORDS", "STATE", "executing", "PREFIX", self.resource(""))
            batches.append((sorted(each._id for each in updates), len(held)))
        kind = self.kind(execute_batch=classmethod(execute_batch))
        for _id in "a", "b", "crashed1", "crashed2":
            self.orphan(kind, _id)
        for held in ("a", "crashed1", "crashed2"), ("crashed1", "crashed2"):
            session = self.client.execute("SESSION.OPEN", 1000)
            for _id in held:
                self.client.execute("REF.CLAIM", self.resource(_id), "victim", "SESSION", session)
            until(lambda: all(self.records(_id)[0]["state"] == b"ready" for _id in held))
        self.event(self.process(), kind=kind).ref
        until(lambda: len(batches) == 3, "the takeover")
        self.assertEqual(sorted(batches), [(["a", "b"], 2), (["crashed1"], 1), (["crashed2"], 1)])

    def flush_batch(self, count: int, fails: Any) -> List[List[int]]:
        """Flushes count records, and returns the batches. fails returns the exception for a batch, if any."""
        batches = []

        def execute_batch(cls: Any, updates: List[Any]) -> None:
            batches.append([each._id for each in updates])
            if error := fails(batches[-1]):
                for each in updates:
                    each.doc["n"] += 100  # must not reach the next attempt
                raise error
            for each in updates:
                Events.execute(each)
        kind = self.kind(execute_batch=classmethod(execute_batch), batch_size=32)
        cache = phonond.LruCache()
        process = self.process()
        for i in range(count):
            cache.set(i, self.event(process, kind=kind, _id=i))
        with suppress(OSError, phonond.DeadLetterError):
            cache.expire_all()
        return list(batches)

    def test_batches_have_at_most_batch_size_records(self) -> None:
        self.assertEqual(list(map(len, self.flush_batch(70, lambda ids: None))), [32, 32, 6])
        self.assertEqual(self.stored(), {"n": 70})

    def test_record_that_is_queued_twice_is_stored_once(self) -> None:
        submit = executor.Executor.submit
        with mock.patch.object(executor.Executor, "submit", lambda queue, tasks: submit(queue, 2 * tasks)):
            self.flush_batch(5, lambda ids: None)
        self.assertEqual([doc["n"] for doc in self.docs()], [1] * 5)

    def test_failed_batch_is_bisected(self) -> None:
        for error, state in (phonond.PermanentError(), b"dead"), (OSError(), b"backoff"):
            self.name = "test." + uuid.uuid4().hex
            batches = self.flush_batch(32, lambda ids: error if 7 in ids else None)
            self.assertEqual((self.stored(), self.records(7)[0]["state"]), ({"n": 31}, state))
            self.assertLessEqual(len(batches), 13)

    def test_outage_is_not_bisected(self) -> None:
        self.assertEqual(list(map(len, self.flush_batch(32, lambda ids: OSError()))), [32, 1, 1, 1])
        self.assertEqual({self.records(i)[0]["attempts"] for i in range(32)}, {1})

    @mock.patch.object(scheduler, "MAX_JOBS", 10)
    @mock.patch.multiple(executor, CAPACITY=5, STALL=TIMEOUT)
    def test_backlog_stays_in_the_cluster_and_a_flush_collects_it(self) -> None:
        kind = self.hanging()
        process = self.process()
        cache = phonond.LruCache(max_entries=1)
        for i in range(60):
            cache.set(i, self.event(process, kind=kind, _id=f"hung{i}"))
        until(lambda: len(process._scheduler.jobs()) <= 10, "the worker to forget records")
        self.assertLessEqual(sum(self.records(f"hung{i}")[0]["state"] == b"executing" for i in range(59)), 7)
        self.release.set()
        cache.expire_all()
        self.assertEqual(self.stored(), {"n": 60})

    @mock.patch.object(scheduler, "MAX_JOBS", 3)
    def test_backlog_that_needs_its_objects_makes_set_wait(self) -> None:
        kind, process = self.hanging(), self.proxied(timeout=0.3, ttl=1)[1]
        cache, accepted = phonond.LruCache(max_entries=1), 0
        with self.assertRaisesRegex(phonond.BackPressureError, "waiting for execute"):
            for accepted in range(10):
                update = self.event(process, kind=kind, _id=f"hung{accepted}")
                update.db = "from the constructor"
                cache.set(accepted, update)
        self.release.set()
        cache.expire_all()
        self.assertEqual(self.stored(), {"n": accepted})

    def test_key_with_too_many_generations_accumulates_and_stops_no_other_key(self) -> None:
        proxy, process = self.proxied()
        proxy.errors[b"REF.ACQUIRE", self.resource().encode()] = "ERR too many generations of this resource"
        cache = phonond.LruCache(max_entries=1)
        for _id in "x", "x", "y", "z":
            cache.set(_id, self.event(process, _id, _id=_id))
        self.assertRaises(phonond.BackPressureError, cache.expire_all)
        self.assertEqual(self.stored(), {"y": 1, "z": 1})
        proxy.errors.clear()
        cache.expire_all()
        self.assertEqual(self.stored(), {"x": 2, "y": 1, "z": 1})

    def test_background_references_need_no_io_in_set(self) -> None:
        kind, cache = self.kind(background_references=True), phonond.LruCache(max_entries=1200)
        process = self.process()
        pool = self.client._pool
        link = pool.borrow
        threads = set()
        with mock.patch.object(pool, "borrow", lambda *a: threads.add(threading.get_ident()) or link(*a)):
            for i in range(3000):
                cache.set(i % 2500, self.event(process, kind=kind, _id=i % 2500))
                self.assertLessEqual(len(cache), 2400)
        self.assertNotIn(threading.get_ident(), threads)
        until(lambda: self.info(self.resource(2499))[b"count"] == 1, "the reference")
        cache.expire_all()
        self.assertEqual((self.stored(), len(cache)), ({"n": 3000}, 0))

    @mock.patch.object(cache_module, "_SMALLEST_LIMIT", 1)
    def test_full_cache_that_cannot_merge_rejects_new_keys(self) -> None:
        kind, cache = self.kind(background_references=True), phonond.LruCache(max_entries=5)
        proxy, process = self.proxied(timeout=0.3, ttl=1)
        proxy.down = True
        for i in range(10):
            cache.set(i, self.event(process, kind=kind, _id=i))
        self.assertRaises(phonond.BackPressureError, cache.set, 10, self.event(process, kind=kind, _id=10))
        proxy.down = False
        until(lambda: len(cache) <= 5, "the evictions")
        cache.expire_all()
        self.assertEqual(self.stored(), {"n": 10})

    def test_invalid_options_are_rejected(self) -> None:
        for name, value in ("execute_timeout", 0), ("max_attempts", 1.5), ("retired_fields", "clicks"):
            with self.assertRaisesRegex(phonond.ConfigError, name):
                self.event(self.process(), kind=self.kind(**{name: value}))

    def test_pool_that_is_joined_or_terminated_stores_its_caches(self) -> None:
        for method, ending in ("fork", "join"), ("fork", "terminate"), ("forkserver", "terminate"):
            program = self.program("pool", f"{self.name}.{method}.{ending}", method, ending)
            program.expect("stored 300")
            self.assertEqual(program.wait(), 0)

    def test_terminated_pool_worker_that_runs_out_of_time_logs_its_losses_and_ends(self) -> None:
        program = self.program("pool", self.name, "fork", "hang")
        program.expect("exiting with 1 unmerged updates")
        program.expect("the flush after SIGTERM has run")
        program.expect("stored 0")
        self.assertEqual(program.wait(), 0)


def _connect(user: str) -> Any:
    client = phonond.Client(nodes()[0], db=1, username=user, password="secret")
    with suppress(Exception):
        client.ping()
        return client
