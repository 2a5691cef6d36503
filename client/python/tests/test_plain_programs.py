"""Tests programs that use none of the options for batches and background threads, as those for phonon."""

import contextvars
import sqlite3
import threading
import time
from contextlib import closing
from typing import Any, List
from unittest import mock

import phonond
from phonond._internal.jobs import job, scheduler
from phonond._internal.records import records
from phonond._internal.updates import outbox, takeover

from .events import Events, EventsCase
from .harness import until


class PlainProgramsTest(EventsCase):
    def plain(self, base: Any = Events, **attributes: Any) -> Any:
        return type("Plain" + self.name[5:] + str(len(base.__mro__)), (base,), attributes)

    def test_each_flush_executes_in_the_callers_thread_and_context(self) -> None:
        tenant, seen = contextvars.ContextVar("tenant", default=""), []
        tenant.set("shop")
        kind = self.plain(execute=lambda update: seen.append((threading.current_thread(), tenant.get())))
        process, cache = self.process(), phonond.LruCache()
        flushes = [lambda: cache.expire("x"), cache.expire_all, lambda: cache.get("x").end_session(), process.close]
        for flush in flushes:
            cache.set("x", self.event(process, kind=kind))
            flush()
        self.assertEqual(seen, [(threading.current_thread(), "shop")] * len(flushes))

    @mock.patch.object(job.Watch, "LIFETIME", 0.01)
    @mock.patch.object(outbox, "BATCH", 4)
    def test_long_flush_leaves_no_record_to_another_thread(self) -> None:
        def execute(update: Any) -> None:
            time.sleep(0.06)  # the flush outlasts several reports
            db.execute("INSERT INTO views VALUES (1)")
        kind = self.plain(execute=execute)
        process = self.process()
        cache = phonond.LruCache()
        with closing(sqlite3.connect(":memory:")) as db:
            db.execute("CREATE TABLE views (n)")
            for i in range(20):
                cache.set(i, self.event(process, kind=kind, _id=i))
            cache.expire_all()
            self.assertEqual(db.execute("SELECT sum(n) FROM views").fetchone(), (20,))

    @mock.patch.object(scheduler, "PIPELINE", 4)
    def test_large_flush_executes_in_the_callers_thread_while_another_acknowledges(self) -> None:
        threads: List[threading.Thread] = []
        kind = self.plain(execute=lambda update: threads.append(threading.current_thread()))
        process, cache = self.process(), phonond.LruCache()
        updates = [self.event(process, kind=kind, _id=i) for i in range(50)]
        for i, update in enumerate(updates):
            cache.set(i, update)
        cache.expire_all()
        self.assertEqual(threads, [threading.current_thread()] * len(updates))
        self.assertEqual(process._outbox.scheduler.jobs(), [])

    def test_options_keep_execute_out_of_the_callers_thread(self) -> None:
        for options in {"execute_timeout": 600.5}, {"execute_timeout": None}, {"background_references": True}, {}:
            threads: List[threading.Thread] = []
            kind = self.plain(execute=lambda update: threads.append(threading.current_thread()), **options)
            with phonond.Process(self.client) as process:
                cache = phonond.LruCache()
                cache.set("x", self.event(process, kind=kind))
                if not options:
                    cache.merge_all()
                    cache.set("x", self.event(process, kind=kind))
                cache.expire_all()
            self.assertTrue(threads and threading.current_thread() not in threads, options)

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
