"""Tests programs that use none of the options for batches and background threads, as those for phonon."""

import contextvars
import threading
from typing import Any, List
from unittest import mock

import phonond
from phonond._internal.records import records
from phonond._internal.updates import takeover

from .events import Events, EventsCase, PickledEvents
from .harness import until


class Views(Events):
    pass


class Purchases(Events):
    pass


class PickledViews(PickledEvents):
    pass


class PickledPurchases(PickledEvents):
    pass


class PlainProgramsTest(EventsCase):
    def plain(self, base: Any = Events, **attributes: Any) -> Any:
        return type("Plain" + self.name[5:] + str(len(base.__mro__)), (base,), attributes)

    def test_no_flush_executes_in_the_callers_thread_or_context(self) -> None:
        transaction, seen = contextvars.ContextVar("transaction", default=""), []
        transaction.set("open")
        kind = self.plain(execute=lambda update: seen.append((threading.current_thread().name, transaction.get())))
        process, cache = self.process(), phonond.LruCache()
        flushes = [lambda: cache.expire("x"), cache.expire_all, lambda: cache.get("x").end_session(), process.close]
        for done, flush in enumerate(flushes, 1):
            cache.set("x", self.event(process, kind=kind))
            flush()
            self.assertEqual(seen, [("phonond execute", "")] * done)

    def test_flush_within_execute_does_not_join_its_transaction(self) -> None:
        def execute(update: Any) -> None:
            threads.append(threading.current_thread())
            if update._id == "outer":
                self.event(process, kind=kind, _id="inner").end_session()
        threads: List[threading.Thread] = []
        kind, process = self.plain(execute=execute), self.process()
        self.event(process, kind=kind, _id="outer").end_session()
        self.assertEqual(len(set(threads)), 2)

    def test_unrelated_classes_are_stored_separately(self) -> None:
        for pickled in False, True:
            views, purchases = (PickledViews, PickledPurchases) if pickled else (Views, Purchases)
            process, first, second = self.process(), phonond.LruCache(), phonond.LruCache()
            for other in first, second:  # in one cache, and in the cluster
                first.set("x", self.event(process, kind=views, doc={"n": 500}))
                other.set("x", self.event(process, kind=purchases, doc={"n": 1}))
                first.expire_all()
                second.expire_all()
            process.close()
        self.assertEqual(self.docs(), [{"n": 500}, {"n": 1}] * 4)

    def test_subclass_merges_into_its_base_in_the_cache_and_in_the_cluster(self) -> None:
        base = self.plain()
        process = self.process()
        cache = phonond.LruCache()
        subclass = self.plain(base)
        cache.set("x", self.event(process, kind=base))
        cache.set("x", self.event(process, kind=subclass))
        self.event(process, kind=subclass).end_session()
        cache.expire_all()
        self.assertEqual(self.docs(), [{"n": 3}])

    def test_record_of_a_class_that_the_program_lacks_is_left_whole(self) -> None:
        process, cache = self.process(), phonond.LruCache()
        cache.set("x", update := self.event(process, kind=self.plain()))
        other = process.reference(self.resource())
        self.client.execute("REF.MERGE", self.resource(), other.owner, "", update.encode(), "TYPE", "py:payments")
        cache.merge_all()
        self.assertEqual([row["type"] for row in self.records()], [b"py:payments", update._kind().type.encode()])
        self.client.execute("REF.DROP", self.resource(), self.records()[0]["generation"])

    def test_own_attributes_are_not_taken_for_options(self) -> None:
        kind = self.plain(max_attempts=1, execute_timeout="30s", retired_fields=None,
                          execute=mock.Mock(side_effect=[OSError("the database restarts"), None]))
        update = self.event(self.process(), kind=kind)
        self.assertRaises(OSError, update.end_session)
        update.end_session()
        self.assert_nothing_left()

    def test_one_cache_key_with_two_collections_keeps_them_apart(self) -> None:
        process = self.process()
        cache = phonond.LruCache()
        stored = []
        kind = self.plain(execute=lambda update: stored.append((update.collection[len(self.name):], update.doc)))
        for collection in "web", "app":
            cache.set("x", kind(process, collection=self.name + collection, doc={collection: 1}))
        cache.expire_all()
        self.assertEqual(sorted(stored), [("app", {"app": 1}), ("web", {"web": 1})])

    def test_worker_takes_over_only_its_own_collections(self) -> None:
        stored, own = [], self.name
        kind = self.kind(execute=lambda update: stored.append(update.collection))
        for self.name in own + "-blog", own + ".staging", own:
            self.orphan(kind, "x")
        with phonond.Process(self.client) as process:
            process.take_over(self.event(process, kind=kind))
            until(lambda: stored, "the takeover")
        self.assertEqual(stored, [own])

    @mock.patch.object(records, "MAX_PREFIXES", 2)
    @mock.patch.object(takeover, "PAGE", 1)
    def test_other_collections_do_not_starve_a_worker_with_many(self) -> None:
        kind = self.kind()
        process = self.process()
        own = self.name
        for self.name in own + "-blog", own:
            self.orphan(kind, "x")
        for collection in own + "-a", own + "-b", own:
            process.take_over(kind(process, collection=collection))
        until(self.docs, "the takeover")
