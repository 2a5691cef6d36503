"""Tests of updates and models with JSON and pickle payloads."""

import os
import pickle
import threading
import time
import unittest

import phonond
from phonond._internal.records import documents, pickles
from phonond.fields import ListAppend, SetAppend, Sum, WindowedList

from .harness import Case, until

# A record written by a Python 2 phonon client: an update of class U with doc {'a': 1, 'b': 2}.
OLD = (b"ccopy_reg\n_reconstructor\np0\n(c__main__\nU\np1\nc__builtin__\nobject\np2\nNtp3\nRp4\n(dp5\nS'doc'\np8\n"
       b"(dp9\nS'a'\np10\nI1\nsS'b'\np11\nI2\nssS'collection'\np14\nS'caf\\xc3\\xa9'\np15\nsS'spec'\np17\nNsb.")


class Count(phonond.Update):
    stored = []

    def merge(self, other):
        for name, n in other.doc.items():
            self.doc[name] = self.doc.get(name, 0) + n

    def execute(self):
        self.stored.append((self._id, self.doc, self.generation))


class U(Count):
    pickled = True


class UpdateTest(Case):
    def setUp(self):
        super().setUp()
        Count.stored.clear()

    def count(self, process, n=1, kind=Count, **options):
        return kind(process, options.pop("_id", "x"), collection=self.name, doc={"n": n}, **options)

    def test_last_process_stores_the_total_of_all_processes(self):
        for kind in Count, U:
            Count.stored.clear()
            first, second = phonond.LruCache(), phonond.LruCache()
            for cache in first, second:
                process = self.process()
                for _ in range(10):
                    cache.set("x", self.count(process, kind=kind))
                self.assertEqual(len(cache), 1)
            first.expire_all()
            self.assertEqual(Count.stored, [])
            second.expire_all()
            self.assertEqual([(name, doc) for name, doc, _ in Count.stored], [("x", {"n": 20})])

    def test_cache_flushes_after_soft_session_and_hard_session(self):
        process, cache = self.process(), phonond.LruCache()
        cache.set("x", self.count(process, soft_session=0.1))
        until(lambda: Count.stored, "the record")
        other = self.count(self.process())
        other.ref
        cache.set("x", self.count(process, hard_session=0.1))
        until(lambda: len(Count.stored) == 2, "the record that others still use")
        other.end_session()
        until(lambda: len(Count.stored) == 3, "the next record")

    def test_failed_execute_is_retried(self):
        failures = ["first"]

        class Fails(Count):
            def execute(self):
                if failures:
                    raise OSError(failures.pop())
                super().execute()
        cache = phonond.LruCache()
        cache.set("x", self.count(self.process(ttl=1), kind=Fails))
        with self.assertRaises(OSError):
            cache.expire_all()
        self.assertEqual(len(cache), 0)
        until(lambda: Count.stored, "the second attempt")

    def test_threads_share_a_cache(self):
        process, cache = self.process(), phonond.LruCache(max_entries=2)

        def work():
            for i in range(40):
                cache.set(str(i % 4), self.count(process, _id=str(i % 4)))
        threads = [threading.Thread(target=work) for _ in range(10)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        cache.expire_all()
        self.assertEqual(sum(doc["n"] for _, doc, _ in Count.stored), 400)
        self.assertEqual(len({(name, generation) for name, _, generation in Count.stored}), len(Count.stored))

    def test_a_forked_child_does_not_merge_the_updates_of_its_parent(self):
        cache = phonond.LruCache()
        cache.set("x", self.count(self.process()))
        child = os.fork()
        if child == 0:
            cache.expire_all()
            os._exit(len(cache))
        self.assertEqual(os.waitpid(child, 0)[1], 0)
        cache.expire_all()
        self.assertEqual([doc for _, doc, _ in Count.stored], [{"n": 1}])

    def test_update_merges_with_a_python_2_phonon_record(self):
        process = self.process()
        update = self.count(process, kind=U)
        self.client.execute("HSET", f"phonon_{update.resource_id}.nodelist", "old", int(time.time() * 1000))
        self.client.execute("SET", update.resource_id, OLD)
        update.end_session()
        self.assertEqual(Count.stored, [])  # the old client still has its reference
        name, state = pickles.loads(self.client.execute("GET", update.resource_id))
        self.assertEqual((name, state["doc"]), ("U", {"a": 1, "b": 2, "n": 1}))

    def test_unpickling_runs_no_code(self):
        self.assertEqual(pickles.loads(OLD)[1]["collection"], "café")

        class Evil:
            def __reduce__(self):
                return os._exit, (1,)
        for protocol in range(pickle.HIGHEST_PROTOCOL + 1):
            with self.assertRaises((TypeError, pickle.UnpicklingError)):
                pickles.loads(pickle.dumps(Evil(), protocol))

    def test_models_merge_their_fields(self):
        complete = []

        class Visit(phonond.Model):
            pages = Sum()
            cost = Sum(float)
            path = ListAppend()
            tags = SetAppend()
            last = WindowedList(2)

            def on_complete(self):
                complete.append((self.id, self.pages, self.cost, self.path, self.tags, self.last))
        cache = phonond.LruCache()
        for i in range(3):
            cache.set("x", Visit(self.process(), id=self.name, pages=2, cost=0.5, path=[i], tags={i % 2},
                                 last=[(i, "p")]))
        cache.expire_all()
        self.assertEqual(complete, [(self.name, 6, 1.5, [0, 1, 2], {0, 1}, [(1, "p"), (2, "p")])])
        with self.assertRaisesRegex(phonond.ConfigError, "id is a required field"):
            Visit(pages=1)


class SizeTest(unittest.TestCase):
    def test_measure_is_never_below_the_size_and_exact_for_large_records(self):
        for value in False, None, -2 ** 31, 10 ** 99, -1.2345678901234567e-300, "\x01" * 50, "\U0001f600", {}, [], (1,):
            for count in 1, 10, 2000:
                state = {"doc": [value] * count}
                size, measured = len(documents.dumps("É", state)), documents.measure("É", state)
                self.assertLessEqual(size, measured, value)
                self.assertLessEqual(measured, max(size, 6 << 10), value)

    def test_measure_rejects_a_list_that_contains_itself(self):
        cycle = []
        cycle += [cycle, cycle]
        self.assertRaisesRegex(phonond.EncodingError, "contains itself", documents.measure, "U", {"doc": cycle})
