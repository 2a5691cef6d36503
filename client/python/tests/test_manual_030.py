"""Programs that follow the manual of release 0.3.0."""

import asyncio
import os
import sqlite3
import tempfile
import threading
from collections import Counter
from contextlib import closing
from datetime import date
from decimal import Decimal

import phonond
import phonond.asyncio
import phonond.fields
import phonond.model

from .harness import Case, until


class Counts(phonond.Update):
    def merge(self, other):
        for page, n in other.doc.items():
            self.doc[page] = self.doc.get(page, 0) + n


class Manual030(Case):
    def test_threads_count_views_in_sqlite(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        path = os.path.join(directory.name, "users.db")
        users = ["ann", "bob", "eve"]

        def sql(statement, *args):
            with closing(sqlite3.connect(path)) as db, db:
                db.execute("PRAGMA synchronous = OFF")
                return db.execute(statement, args).fetchall()

        class Views(Counts):
            def execute(self):
                sql("UPDATE users SET views = views + ?, generation = ? WHERE id = ? AND generation < ?",
                    sum(self.doc.values()), self.generation, self._id, self.generation)

        def consume(page):
            for user in users * 10:
                cache.set(user, Views(process, _id=user, collection=self.name, doc={page: 1}, soft_session=60))

        sql("CREATE TABLE users (id TEXT PRIMARY KEY, views INTEGER, generation INTEGER)")
        for user in users:
            sql("INSERT INTO users VALUES (?, 0, 0)", user)
        process, cache = self.process(), phonond.LruCache(max_entries=10000)
        threads = [threading.Thread(target=consume, args=(page,)) for page in ("home", "news", "shop", "help")]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        cache.expire_all()
        self.assertEqual(dict(sql("SELECT id, views FROM users")), dict.fromkeys(users, 40))

    def test_last_worker_stores_the_record_with_its_types(self):
        stored = []

        class Sales(Counts):
            def execute(self):
                stored.append(self.doc)

        key = (date(2024, 2, 29), "books")
        first, second = phonond.LruCache(), phonond.LruCache()
        first.set("shop", Sales(self.process(), _id="shop", collection=self.name, doc={key: Decimal("0.10")}))
        second.set("shop", Sales(self.process(), _id="shop", collection=self.name, doc={key: Decimal("0.20")}))
        first.expire_all()
        self.assertEqual(stored, [])
        second.expire_all()
        self.assertEqual(stored, [{key: Decimal("0.30")}])

    def test_updates_leave_by_eviction_timeout_and_close(self):
        stored = {}

        class Views(Counts):
            def execute(self):
                stored[self._id] = self.doc

        process, cache = self.process(), phonond.LruCache(max_entries=2)
        for user in ("ann", "bob", "eve"):
            cache.set(user, Views(process, _id=user, collection=self.name, doc={"home": 1}, soft_session=60))
        until(lambda: "ann" in stored)
        cache.set("joe", Views(process, _id="joe", collection=self.name, doc={"home": 1}, soft_session=0.2))
        until(lambda: "joe" in stored)
        self.assertNotIn("eve", stored)
        process.close()
        self.assertEqual(stored, dict.fromkeys(["ann", "bob", "eve", "joe"], {"home": 1}))
        with self.assertRaises(phonond.ClosedError):
            cache.set("ann", Views(process, _id="ann", collection=self.name, doc={"home": 1}))

    def test_flush_again_after_a_database_error(self):
        stored = {}
        errors = []
        down = {"bob"}

        class Views(Counts):
            def execute(self):
                if self._id in down:
                    raise sqlite3.OperationalError("database is locked")
                stored[self._id, self.generation] = self.doc["home"]

        process = self.process()
        cache = phonond.LruCache(on_error=lambda key, error: errors.append((key, type(error))))
        for user in ("ann", "bob", "eve"):
            cache.set(user, Views(process, _id=user, collection=self.name, doc={"home": 2}))
        with self.assertRaises(sqlite3.OperationalError):
            cache.expire_all()
        self.assertEqual(sorted(user for user, _ in stored), ["ann", "eve"])
        self.assertIn(("bob", sqlite3.OperationalError), errors)
        down.clear()
        cache.expire_all()
        self.assertEqual(sorted((user, n) for (user, _), n in stored.items()), [("ann", 2), ("bob", 2), ("eve", 2)])

    def test_pop_an_update_whose_merge_fails(self):
        stored = {}

        class Views(Counts):
            def execute(self):
                stored[self._id] = self.doc

        process, cache = self.process(), phonond.LruCache(on_error=lambda key, error: None)
        other = Views(self.process(), _id="ann", collection=self.name, doc={"home": 1}, init_cache=True)
        cache.set("ann", Views(process, _id="ann", collection=self.name, doc={"home": "1"}))  # not a number
        cache.set("bob", Views(process, _id="bob", collection=self.name, doc={"home": 2}))
        with self.assertRaises(TypeError):
            cache.expire_all()
        self.assertEqual([key for key, _ in cache.items()], ["ann"])
        self.assertEqual(stored, {"bob": {"home": 2}})
        cache.pop("ann")
        cache.expire_all()
        other.end_session()
        process.close()
        until(lambda: "ann" in stored)
        self.assertEqual(stored, {"ann": {"home": 1}, "bob": {"home": 2}})

    def test_subclass_with_state_and_without_a_cache(self):
        stored = []

        class Visit(phonond.Update):
            def __init__(self, process, collection, user, page):
                self.pages = Counter([page])
                super().__init__(process, _id=user, collection=collection, init_cache=True)

            def state(self):
                return {"pages": self.pages}

            def clear(self):
                return {"pages": Counter()}

            def merge(self, other):
                self.pages += other.pages

            def execute(self):
                stored.append(self.pages)

        process = self.process()
        visits = [Visit(process, self.name, "ann", page) for page in ("home", "news", "home")]
        for visit in visits:
            visit.end_session()
        self.assertEqual(stored, [Counter(home=2, news=1)])

    def test_model_completes_with_the_whole_record(self):
        stored = []

        class Session(phonond.model.Model):
            id = phonond.fields.ID()
            clicks = phonond.fields.Sum()

            def on_complete(self):
                stored.append((self.id, self.clicks))

        cache = phonond.LruCache()
        for clicks in (1, 2, 3):
            cache.set(self.name, Session(id=self.name, clicks=clicks))
        cache.expire_all()
        self.assertEqual(stored, [(self.name, 6)])
        with self.assertRaises(phonond.exceptions.ArgumentError):
            Session(id=self.name, clicks=1, colour="red")

    def test_asyncio_tasks_share_a_cache(self):
        stored = []

        class Views(Counts):
            async def execute(self):
                stored.append((self._id, self.doc, asyncio.get_running_loop()))

        async def main():
            async with phonond.asyncio.Process() as process:
                cache = phonond.asyncio.LruCache()
                await asyncio.gather(*(
                    cache.set("ann", Views(process, _id="ann", collection=self.name, doc={page: 1}))
                    for page in ["home", "news"] * 5))
                await cache.expire_all()
                await phonond.asyncio.end_session(Views(process, _id="bob", collection=self.name, doc={"shop": 1}))
                loop = asyncio.get_running_loop()
                self.assertEqual(stored, [("ann", {"home": 5, "news": 5}, loop), ("bob", {"shop": 1}, loop)])

        asyncio.run(main())
