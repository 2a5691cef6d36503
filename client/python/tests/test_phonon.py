"""Tests that code written for phonon runs after changing only the import."""

import json
import pickle
import subprocess
import sys
import threading
from typing import Any, List
from unittest import mock

import phonond
from phonond import fields
from phonond._internal.updates.delivery import Delivery

from .events import Events, EventsCase
from .harness import PACKAGE, TIMEOUT, nodes


class OwnPickle(Events):
    def cache(self) -> None:
        self.process().client.set(self.resource_id, pickle.dumps(self))


class PhononTest(EventsCase):
    def test_dereference_without_callback_completes_the_generation(self) -> None:
        process = self.process()
        for _ in range(5):
            reference = process.create_reference(self.name)
            self.assertIsNone(self.client.execute("GET", self.name))
            with reference.lock():
                self.client.execute("SET", self.name, "record")
                self.assertTrue(reference.dereference())
        self.assertEqual(self.info(self.name)[b"completions"], [])
        calls: List[int] = []
        process.create_reference(self.name).dereference(calls.append, args=(1,))
        self.assertEqual(calls, [1])

    def test_dereference_callback_runs_once_after_holders_have_stopped(self) -> None:
        for _ in range(3):
            with phonond.Process(self.client) as process:
                process.create_reference(self.name)
        calls: List[int] = []
        self.process().create_reference(self.name).dereference(lambda: calls.append(1))
        self.assertEqual(calls, [1])

    def test_dereference_without_callback_keeps_an_update_record(self) -> None:
        process = self.process()
        reference = process.create_reference(self.resource())
        self.event(process, "first").end_session()
        self.assertTrue(reference.dereference())
        self.event(process, "second").end_session()
        self.assertEqual(self.stored(), {"first": 1, "second": 1})

    def test_phonon_1_style_update_caches_json_and_merges_dicts(self) -> None:
        seen: List[Any] = []

        class First(Events):
            def cache(self) -> None:
                self.process().client.set(self.resource_id, json.dumps({"doc": self.doc}))

            def merge(self, other: Any) -> None:
                seen.append(other)
                self.doc["n"] = self.doc.get("n", 0) + other["doc"]["n"]
        cache, last = phonond.LruCache(), self.event(self.process(), kind=First)
        last.ref
        for _ in range(2):
            cache.set("x", self.event(self.process(), kind=First))
        cache.expire_all()
        self.assertEqual(json.loads(self.client.execute("GET", self.resource())), {"doc": {"n": 2}})
        last.end_session()
        self.assertEqual((seen[-1], self.docs()), ({"doc": {"n": 2}}, [{"n": 3}]))

    def test_cache_method_may_write_a_pickle(self) -> None:
        updates = [self.event(self.process(), kind=OwnPickle, init_cache=True) for _ in range(2)]
        self.assertEqual(pickle.loads(self.client.execute("GET", self.resource())).doc, {"n": 2})
        for update in updates:
            update.end_session()
        self.assertEqual(self.docs(), [{"n": 2}])

    def test_cache_calls_an_overridden_end_session(self) -> None:
        ended: List[Any] = []

        class Logs(Events):
            def end_session(self, block: bool = True) -> None:
                ended.append(self._id)
                super().end_session(block)
        cache = phonond.LruCache()
        cache.set("x", self.event(self.process(), kind=Logs))
        cache.expire_all()
        self.assertEqual((ended, self.docs(), len(cache)), (["x"], [{"n": 1}], 0))

    def test_other_threads_wait_for_an_end_session_that_stores_the_update(self) -> None:
        stored: List[int] = []
        threads: List[threading.Thread] = []

        class Stores(Events):
            def end_session(self, block: bool = True) -> None:
                stored.append(self.doc["n"])
                if len(stored) == 1:
                    threads.append(threading.Thread(target=other))
                    threads[0].start()
                    threads[0].join(0.2)  # it would end by then if it did not wait
        process, cache = self.process(), phonond.LruCache()
        for other, want in (cache.expire_all, [1]), (lambda: cache.set("x", self.event(process, kind=Stores)), [1, 1]):
            stored.clear()
            cache.set("x", self.event(process, kind=Stores))
            cache.expire_all()
            threads.pop().join(TIMEOUT)
            cache.expire_all()
            self.assertEqual(stored, want)

    def test_calls_that_end_one_update_at_once_merge_it_once(self) -> None:
        process, cache = self.process(), phonond.LruCache()
        cache.set("x", self.event(process))

        def create_late(update: Events, outbox: Any) -> Delivery:
            patch.stop()
            update.end_session()  # as another thread or a signal handler might
            return Delivery(update, outbox)
        for update in cache.pop("x"), self.event(process):
            patch = mock.patch("phonond.update.Delivery", create_late)
            patch.start()
            update.end_session()
        self.assertEqual(self.docs(), [{"n": 1}] * 2)

    def test_force_expiry_executes_despite_other_references(self) -> None:
        self.event(self.process(), init_cache=True)
        update = self.event(self.process())
        update.force_expiry()
        self.assertEqual(self.docs(), [{"n": 2}])
        update.end_session()
        self.assertEqual(self.docs(), [{"n": 2}])

    def test_conflict_free_update_adds_numbers(self) -> None:
        stored: List[Any] = []

        class Clicks(phonond.update.ConflictFreeUpdate):
            total = 1

            def state(self) -> Any:
                return {"total": self.total}

            def execute(self) -> None:
                stored.append((self.doc, self.total))
        updates = [self.event(self.process(), name, Clicks) for name in "aab"]
        for update in updates:
            update.ref
        for update in updates:
            update.end_session()
        self.assertEqual(stored, [({"a": 2, "b": 1}, 3)])

    def test_models_keep_their_order_across_processes(self) -> None:
        complete: List[Any] = []

        class Visit(phonond.Model):
            path = fields.ListAppend()
            credit = fields.Diff()

            def on_complete(self, *args: Any) -> None:
                complete.append((self.id, self.path, self.credit, args))
        first = phonond.registry.Registry()
        second = phonond.registry.Registry()
        process = self.process()
        for registry, page, credit in (first, "a", 100), (first, "b", 1), (second, "c", 2), (second, "d", 3):
            registry.register(Visit(process, id=self.name.encode(), path=[page], credit=credit), "argument")
        first.expire(first.models["Visit." + self.name])
        second.clear()
        self.assertEqual(complete, [(self.name.encode(), list("abcd"), 94, ("argument",))])
        self.assertEqual(Visit.TTL, 30)

    def test_imports_without_the_exceptions_that_redis_py_4_0_lacks(self) -> None:
        program = "import redis.exceptions as e; del e.ClusterDownError, e.TryAgainError; import phonond"
        subprocess.run([sys.executable, "-c", program], cwd=PACKAGE, check=True)

    def test_phonon_style_arguments_are_accepted(self) -> None:
        phonond.configure({"here": nodes()}, quorum_size=3, shard_size=3, shards=10)
        reference = phonond.Reference(self.name)
        self.assertEqual((reference.count(), reference.dereference(block=False)), (1, True))
        with phonond.Process(900, hosts=nodes(), heartbeat_interval=1, recover_failed_processes=False) as process:
            with process.lock(self.name):
                for lock in process.lock(self.name, block=False), process.lock(self.name, False):
                    with self.assertRaises(phonond.Process.AlreadyLocked), lock:
                        pass
            self.assertTrue(process.client.set(self.name, 1))
            process.client.incr(self.name)
            self.assertEqual(process.client.get(self.name), b"2")
            self.assertEqual(process.client.pipeline().get(self.name).delete(self.name).execute(), [b"2", 1])
            process.client.hset(self.name, "a", 1)
            self.assertEqual(process.client.hgetall(self.name), {b"a": b"1"})
        with self.assertRaisesRegex(phonond.ConfigError, "pasword"):
            phonond.configure({"here": nodes()}, pasword="secret")
