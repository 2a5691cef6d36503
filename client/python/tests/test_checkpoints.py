"""Tests the merges that make a cache's changes safe, and leave its entries in it."""

import asyncio
import json
import random
import threading
import time
from collections import Counter, deque, namedtuple
from contextlib import suppress
from typing import Any, List
from unittest import mock

import phonond
import phonond.asyncio
from phonond._internal.updates import checkpoints
from phonond.fields import ID, Diff, Sum

from .events import Events, EventsCase, PickledEvents, executed
from .faults import Interrupter
from .harness import until

Seen = namedtuple("Seen", "pages")


class OwnJson(phonond.Update):
    """Keeps its change outside doc, and writes it itself, as classes for phonon may."""

    def __init__(self, *args: Any, doc: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.counts = doc

    def cache(self) -> None:
        self.process().client.set(self.resource_id, json.dumps({"counts": self.counts}))

    def clear(self) -> None:
        self.counts = {}

    def merge(self, other: Any) -> None:
        self.counts = dict(Counter(self.counts) + Counter(other["counts"] if isinstance(other, dict) else other.counts))

    def execute(self) -> None:
        executed.append((self.collection, self._id, self.generation, self.counts))


class CheckpointsTest(EventsCase):
    def setUp(self) -> None:
        super().setUp()
        self.enterContext(mock.patch.multiple(checkpoints, DELAY=0.01, WINDOW=0.0))
        self.cache = phonond.LruCache()

    def checkpoint(self, *updates: Any) -> None:
        for each in updates:
            self.cache.set("x", each)
        until(lambda: not self.cache.unmerged_age, "the checkpoint")

    def pause(self) -> None:
        """Keeps the next changes in the cache."""
        until(lambda: not self.cache._checkpoints._thread._running.locked(), "the last checkpoint")
        checkpoints.DELAY = 600

    def test_changes_are_safe_but_stored_only_once(self) -> None:
        for kind in Events, PickledEvents, OwnJson:
            for last in {}, {"last": 1}:
                with self.subTest(kind=kind, last=last):
                    self.setUp()
                    process = self.process()
                    for n in 1, 2, 3:
                        self.checkpoint(self.event(process, kind=kind), self.event(process, "m", kind=kind))
                        got = self.cache.get("x")
                        self.assertEqual(getattr(got, "counts", got.doc), {"n": n, "m": n})
                    self.assertEqual((self.docs(), self.cache.items(), len(self.records())), ([], [], 1))
                    self.pause()
                    for name in last:
                        self.cache.set("x", self.event(process, name, kind=kind))
                    self.cache.expire_all()
                    self.assertEqual(self.docs(), [{"n": 3, "m": 3, **last}])
                    self.assert_nothing_left()

    def test_lost_session_stores_what_is_merged_and_keeps_the_rest(self) -> None:
        process = self.process()
        self.checkpoint(self.event(process))
        self.end_session_of(process)
        until(self.docs, "the takeover")
        self.checkpoint(self.event(process))
        self.assertEqual(len(self.docs()), 1)
        self.cache.expire_all()
        self.assertEqual(self.stored(), {"n": 2})

    def test_reference_that_was_removed_is_acquired_again(self) -> None:
        process = self.process()
        self.checkpoint(self.event(process))
        self.client.delete(f"phonon_{self.resource()}.nodelist")
        for _ in range(4):
            self.checkpoint(self.event(process))
        self.cache.expire_all()
        self.assertEqual(self.docs(), [{"n": 2}, {"n": 3}])

    def test_later_changes_win_as_in_the_cache(self) -> None:
        kind, process = self.kind(merge=lambda update, other: update.doc.update(other.doc)), self.process()
        for n in range(3):
            self.checkpoint(self.event(process, kind=kind, doc={"n": n}))
        self.pause()
        self.cache.set("x", self.event(process, kind=kind, doc={"n": 3}))
        self.cache.expire_all()
        self.assertEqual(self.docs(), [{"n": 3}])

    def test_model_has_the_same_result_as_without_checkpoints(self) -> None:
        stored: List[Any] = []
        kind = type("M" + self.name[5:], (phonond.Model,), {
            "id": ID(), "total": Sum(), "left": Diff(), "on_complete": lambda m: stored.append((m.total, m.left))})
        process = self.process()
        for pair in (100, 1), (2, 3), (4, 5):
            self.checkpoint(*(kind(process, id=1, total=n, left=n) for n in pair))
        self.cache.expire_all()
        self.assertEqual(stored, [(115, 85)])

    def test_change_in_place_is_merged_once_or_refused(self) -> None:
        def merge(update: Any, other: Any) -> None:
            update.doc = {"n": update.doc["n"] + other.doc["n"], "min": min(update.doc["min"], other.doc["min"])}
        kind, process = self.kind(merge=merge), self.process()
        self.checkpoint(self.event(process, kind=kind, doc={"n": 1, "min": 5}))
        for _ in range(3):
            self.checkpoint(self.event(process, kind=kind, doc={"n": 1, "min": 7}))
            self.cache.get("x").doc["n"] += 10
        self.pause()
        cached = self.cache.get("x")
        self.cache.set("x", cached)
        cached.doc["min"] = 9  # no merge raises a minimum
        self.assertRaises(phonond.EncodingError, self.cache.set, "x", cached)
        self.cache.expire_all()
        self.assertEqual(self.docs(), [{"n": 34, "min": 5}])

    def test_set_rejects_a_change_that_merge_cannot_take(self) -> None:
        process = self.process()
        self.checkpoint(self.event(process))
        self.assertRaises(TypeError, self.cache.set, "x", self.event(process, doc={"n": None}))
        self.checkpoint(self.event(process))
        self.cache.expire_all()
        self.assertEqual(self.docs(), [{"n": 2}])

    def test_one_doc_may_serve_several_updates(self) -> None:
        process, one = self.process(), {"n": 1}
        for key in "ann", "total", "total", "total":
            self.cache.set(key, self.event(process, _id=key, doc=one))
        self.cache.expire_all()
        self.assertEqual((one, sorted(doc["n"] for doc in self.docs())), ({"n": 1}, [1, 3]))

    def test_container_that_merge_adopts_stays_with_its_key(self) -> None:
        def merge(update: Any, other: Any) -> None:
            for name, items in other.doc.items():
                if update.doc.setdefault(name, items) is not items:
                    update.doc[name] += items
        self.pause()
        kind, process, both = self.kind(merge=merge), self.process(), {"l": [1]}
        for key, doc in ("a", {}), ("b", {}), ("a", both), ("b", both), ("a", {"l": [2]}):
            self.cache.set(key, self.event(process, kind=kind, _id=key, doc=doc))
        self.cache.expire_all()
        self.assertEqual(sorted(doc["l"] for doc in self.docs()), [[1], [1, 2]])

    def test_program_may_change_the_doc_that_it_has_passed(self) -> None:
        doc = {"n": 1}
        self.cache.set("x", self.event(self.process(), doc=doc))
        doc["n"] += 5
        self.cache.expire_all()
        self.assertEqual(self.docs(), [{"n": 6}])

    def test_doc_from_get_stays_that_of_the_cached_update(self) -> None:
        self.pause()
        process = self.process()
        self.cache.set("x", self.event(process))
        doc = self.cache.get("x").doc
        self.cache.set("x", self.event(process))
        doc["n"] += 5
        self.cache.expire_all()
        self.assertEqual(self.docs(), [{"n": 7}])

    def test_lists_in_a_tuple_may_serve_several_updates(self) -> None:
        kind = self.kind(merge=lambda update, other: update.doc["seen"][0].extend(other.doc["seen"][0]))
        process = self.process()
        for seen in (["a"],), Seen(["a"]):
            for _ in range(3):
                self.cache.set("x", self.event(process, kind=kind, doc={"seen": seen}))
            self.cache.expire_all()
            self.assertEqual((seen, self.docs()[-1]), ((["a"],), {"seen": (["a"] * 3,)}))

    def test_local_attribute_may_contain_itself(self) -> None:
        update = self.event(self.process())
        update._context = []
        update._context.append(("parent", update._context))
        self.checkpoint(update)
        self.cache.expire_all()
        self.assertEqual(self.docs(), [{"n": 1}])

    def test_small_change_of_a_large_float_is_merged(self) -> None:
        def merge(update: Any, other: Any) -> None:
            update.doc = {"n": update.doc["n"] + other.doc["n"], "at": max(update.doc["at"], other.doc["at"])}
        self.checkpoint(self.event(self.process(), kind=self.kind(merge=merge), doc={"n": 1, "at": 1.8e9}))
        self.cache.get("x").doc.update(n=2, at=1.8e9 + 1)
        self.cache.expire_all()
        self.assertEqual(self.docs(), [{"n": 2, "at": 1.8e9 + 1}])

    def test_first_class_of_a_key_executes_its_record(self) -> None:
        class Visit(phonond.Update):
            def merge(self, other: Any) -> None:
                self.doc["n"] += other.doc["n"]

            def execute(self) -> None:
                stored.append((type(self), self.doc["n"], *self.state().values()))

        class Purchase(Visit):
            amount = 0

            def state(self) -> Any:
                return {"amount": self.amount}

            def merge(self, other: Any) -> None:
                super().merge(other)
                self.amount += getattr(other, "amount", 0)

        stored: List[Any] = []
        process = self.process()
        for kinds in (Purchase, Visit), (Visit, Purchase):
            for kind in kinds * 2:
                update = kind(process, collection=self.name, doc={"n": 1})
                if isinstance(update, Purchase):
                    update.amount = 7
                self.checkpoint(update)
            self.cache.expire_all()
        self.assertEqual(stored, [(Purchase, 4, 14), (Visit, 4)])

    def test_attribute_outside_the_record_gets_each_object_once(self) -> None:
        def merge(update: Any, other: Any) -> None:
            update.doc["n"] += other.doc["n"]
            update.messages.extend(other.messages)
        stored: List[Any] = []
        kind = self.kind(merge=merge, execute=lambda update: stored.append((update.doc, update.messages)))
        process, messages = self.process(), [threading.Lock() for _ in range(6)]  # they cannot be copied
        updates = [self.event(process, kind=kind, doc={"n": 1}) for _ in messages]
        for update, message in zip(updates, messages):
            update.messages = [message]
        self.checkpoint(*updates[:2])
        self.checkpoint(*updates[2:4])
        self.cache.get("x").doc["n"] += 10
        self.checkpoint(*updates[4:])
        self.cache.expire_all()
        self.assertEqual(stored, [({"n": 16}, messages)])

    def test_cache_method_may_keep_the_change_in_any_container(self) -> None:
        stored: List[Any] = []
        kind, process = self.kind(
            cache=lambda update: update.process().client.set(update.resource_id, json.dumps(list(update.seen))),
            merge=lambda update, other: update.seen.extend(other if isinstance(other, list) else other.seen),
            execute=lambda update: stored.extend(update.seen), clear=lambda update: {"seen": deque()}), self.process()
        for n in range(3):
            update = self.event(process, kind=kind)
            update.seen = deque([n])
            self.checkpoint(update)
        self.cache.expire_all()
        self.assertEqual(sorted(stored), [0, 1, 2])

    def test_early_merge_sends_only_what_is_left(self) -> None:
        process = self.process()
        self.checkpoint(first := self.event(process))
        self.pause()
        self.cache.set("x", self.event(process))
        first.cache()
        self.cache.set("x", self.event(process))
        self.cache.expire_all()
        self.assertEqual(self.docs(), [{"n": 3}])

    def test_pop_and_items_return_only_what_is_not_merged(self) -> None:
        process = self.process()
        self.checkpoint(self.event(process, "merged"))
        self.pause()
        self.cache.set("x", self.event(process, "left"))
        self.assertEqual([(key, each.doc) for key, each in self.cache.items()], [("x", {"left": 1})])
        with self.assertRaises(phonond.PartlyMergedError) as raised:
            self.cache.pop("x")
        self.assertEqual((raised.exception.unmerged.doc, len(self.cache)), ({"left": 1}, 0))
        until(lambda: self.docs() == [{"merged": 1}], "the merged change to be stored")

    def test_update_that_cannot_join_the_record_waits_for_its_flush(self) -> None:
        self.client.set(self.resource(), '{"class":"Events","corrupt')
        proxy, process = self.proxied()
        self.cache.set("x", first := self.event(process))
        until(lambda: proxy.commands(b"REF.MERGE"), "the checkpoint")
        self.cache.set("x", self.event(process))
        until(lambda: self.cache.items() == [("x", first)], "the checkpoint to fail")
        self.assertEqual((first.doc, len(self.records())), ({"n": 2}, 1))
        self.cache.merge_all()
        until(lambda: self.docs() == [{"n": 2}], "both changes to be stored")

    def test_set_neither_waits_nor_loses_in_an_outage(self) -> None:
        for delivered in False, True:
            for by_flush in False, True:
                with self.subTest(delivered=delivered, by_flush=by_flush):
                    self.setUp()
                    proxy, process = self.proxied(timeout=0.3)
                    kind = self.kind(background_references=True)
                    checkpoints.DELAY = 600 if by_flush else 0.01
                    proxy.lose_merge(delivered, lambda: setattr(proxy, "down", True))
                    self.cache.set("x", self.event(process, "first", kind))
                    if by_flush:
                        self.assertRaises(phonond.UnknownOutcomeError, self.cache.merge_all)
                    until(lambda: proxy.down, "the outage")
                    with mock.patch.object(self.cache, "_flush", side_effect=AssertionError("set waits")):
                        self.cache.set("x", self.event(process, "second", kind))
                    self.assertEqual([[each.doc for _, each in found] for found in (
                        self.cache.unknown(), self.cache.items())], [[{"first": 1}], [{"second": 1}]])
                    self.assertGreater(self.cache.unmerged_age, 0)
                    proxy.down = False
                    self.cache.expire_all()
                    until(lambda: self.stored() == {"first": 1, "second": 1}, "both changes to be stored")

    def test_threads_that_set_get_and_flush_lose_and_double_nothing(self) -> None:
        def work(seed: int) -> None:
            rng = random.Random(seed)
            for _ in range(400):
                key = rng.randrange(4)
                self.cache.set(key, self.event(process, str(seed), kind, _id=key))
                with suppress(KeyError):
                    rng.choices([self.cache.get, self.cache.expire, lambda _: time.sleep(0.002)], [30, 1, 30])[0](key)
        process, kind = self.process(), self.kind(background_references=True)
        self.cache.max_entries = 3
        threads = [threading.Thread(target=work, args=(seed,)) for seed in range(3)]
        for each in threads:
            each.start()
        for each in threads:
            each.join()
        process.close()
        self.assertEqual(self.stored(), {"0": 400, "1": 400, "2": 400})

    def test_interrupted_get_counts_each_change_once(self) -> None:
        def interrupt() -> None:
            raise KeyboardInterrupt
        process, interrupter, runs = self.process(), Interrupter(interrupt), 0
        self.checkpoint(self.event(process))
        self.pause()
        while not runs or interrupter.place:
            self.cache.set("x", self.event(process))
            with suppress(KeyboardInterrupt):
                interrupter.run(lambda: self.cache.get("x"))
            runs += 1
        self.cache.expire_all()
        self.assertEqual(self.docs(), [{"n": runs + 1}])

    def test_coroutine_merges_in_the_loop(self) -> None:
        async def merge(update: Any, other: Any) -> None:
            update.doc["n"] += other.doc["n"]

        async def work() -> None:
            async with phonond.asyncio.Process(self.app) as process:
                cache = phonond.asyncio.LruCache()
                for n in 1, 2, 3:
                    await cache.set("x", self.event(process, kind=kind))
                    await phonond.asyncio.call(until, lambda: not cache.unmerged_age)
                    self.assertEqual(cache.get("x").doc, {"n": n})
        kind = self.kind(merge=merge)
        asyncio.run(work())
        self.assertEqual(self.docs(), [{"n": 3}])
