"""Programs that follow the manual of release 0.4.0."""

import asyncio
import os
import sqlite3
import tempfile
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import phonond
import phonond.asyncio
import phonond.fields
import phonond.model
from phonond import sqlguard

from .harness import Case, until


class Counts(phonond.Update):
    def merge(self, other):
        for page, n in other.doc.items():
            self.doc[page] = self.doc.get(page, 0) + n


class Manual040(Case):
    def test_sqlguard_stores_a_repeated_batch_once(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        sizes = []

        def connect():
            db = sqlite3.connect(os.path.join(directory.name, "amounts.db"))
            db.execute("PRAGMA synchronous = OFF")
            return db

        def write(cursor, update):
            cursor.execute("INSERT INTO amounts VALUES (?, ?)", (update._id, sum(update.doc.values())))

        class Amounts(phonond.Update):
            phonond_type = self.name + ".Amounts"
            background_references = True
            batch_size = 4
            execute_timeout = 30

            def merge(self, other):
                self.doc.update(other.doc)

            @classmethod
            def execute_batch(cls, updates):
                sizes.append(len(updates))
                for _ in range(2):  # as if a worker had died after its commit
                    with closing(connect()) as db:
                        sqlguard.store(db, updates, write)

        with closing(connect()) as db:
            db.execute(sqlguard.SCHEMA)
            db.execute("CREATE TABLE amounts (user TEXT, amount INTEGER)")
        process, cache = self.process(), phonond.LruCache()
        users = [f"user{i}" for i in range(10)]
        for number in (1, 2, 2):  # the second batch of input is delivered twice
            for user in users:
                cache.set(user, Amounts(process, _id=user, collection=self.name, doc={f"input:{number}": number}))
        cache.expire_all()
        with closing(connect()) as db:
            self.assertEqual(dict(db.execute("SELECT user, SUM(amount) FROM amounts GROUP BY user")),
                             dict.fromkeys(users, 3))
        self.assertLessEqual(max(sizes), 4)

    def test_acknowledge_input_while_the_database_is_slow(self):
        stored, ready = {}, threading.Event()

        class Views(Counts):
            def execute(self):
                ready.wait(10)
                stored[self.generation] = self.doc["home"]

        process, cache = self.process(), phonond.LruCache()
        position = "position:" + self.name
        for number in (1, 2, 3):
            cache.set("ann", Views(process, _id="ann", collection=self.name, doc={"home": number}))
            cache.merge_all()
            process.client.execute("SET", position, number)
        self.assertEqual((int(process.client.execute("GET", position)), stored), (3, {}))
        ready.set()
        process.close()
        self.assertEqual(sum(stored.values()), 6)
        self.assertEqual(list(stored), sorted(stored))

    def test_standby_takes_over_with_a_renamed_class(self):
        stored = []

        class Old(Counts):
            phonond_type = self.name + ".Views"

            def execute(self):
                raise sqlite3.OperationalError("unable to open database file")

        class New(Counts):
            phonond_type = Old.phonond_type
            source = "web"

            def state(self):
                return {"source": self.source}

            def execute(self):
                stored.append((self._id, self.doc, self.source))

        worker, cache = self.process(), phonond.LruCache(on_error=lambda key, error: None)
        cache.set("ann", Old(worker, _id="ann", collection=self.name, doc={"home": 3}))
        with self.assertRaises(sqlite3.OperationalError):
            cache.expire_all()
        standby = self.process()
        standby.take_over(New(standby, collection=self.name))
        worker.close()
        until(lambda: stored)
        self.assertEqual(stored, [("ann", {"home": 3}, "web")])

    def test_failed_batch_is_split_and_retried(self):
        stored = {}
        errors = []
        locked = {"user3"}

        class Views(Counts):
            @classmethod
            def execute_batch(cls, updates):
                if any(update._id in locked for update in updates):
                    raise sqlite3.OperationalError("row is locked")
                stored.update({update._id: update.doc for update in updates})

        process = self.process()
        cache = phonond.LruCache(on_error=lambda key, error: errors.append(key))
        users = [f"user{i}" for i in range(6)]
        for user in users:
            cache.set(user, Views(process, _id=user, collection=self.name, doc={"home": 1}))
        with self.assertRaises(sqlite3.OperationalError):
            cache.expire_all()
        self.assertEqual(set(stored), set(users) - locked)
        self.assertEqual(set(errors), locked)
        locked.clear()
        until(lambda: "user3" in stored)
        self.assertEqual(stored, dict.fromkeys(users, {"home": 1}))

    def test_execute_feeds_a_second_cache(self):
        totals = Counter()
        process = self.process()
        users = phonond.LruCache()
        sites = phonond.LruCache()
        name = self.name

        class SiteViews(Counts):
            def execute(self):
                totals.update(self.doc)

        class UserViews(Counts):
            def execute(self):
                sites.set("site", SiteViews(process, _id="site", collection=name + "-sites", doc=dict(self.doc)))

        def handle(number):
            user, page = f"user{number % 5}", "home" if number % 2 else "news"
            users.set(user, UserViews(process, _id=user, collection=name, doc={page: 1}))

        with ThreadPoolExecutor(4) as pool:
            list(pool.map(handle, range(100)))
        users.expire_all()
        sites.expire_all()
        self.assertEqual(totals, {"home": 50, "news": 50})

    def test_change_an_update_after_force_expiry(self):
        stored = []

        class Views(Counts):
            def execute(self):
                stored.append(dict(self.doc))

        update = Views(self.process(), _id="ann", collection=self.name, doc={"home": 2})
        update.force_expiry()
        self.assertEqual(stored, [{"home": 2}])
        update.doc["home"] = update.doc.get("home", 0) + 3
        update.end_session()
        self.assertEqual(stored, [{"home": 2}, {"home": 3}])

    def test_model_completes_after_its_ttl(self):
        stored = []

        class Session(phonond.model.Model):
            TTL = 1
            id = phonond.fields.ID()
            clicks = phonond.fields.Sum()

            def on_complete(self):
                stored.append((self.id, self.clicks))

        cache = phonond.LruCache()
        for clicks in (4, 5):
            cache.set(self.name, Session(id=self.name, clicks=clicks))
        until(lambda: sum(clicks for _, clicks in stored) == 9)
        self.assertEqual({key for key, _ in stored}, {self.name})
        self.assertEqual(list(cache.items()), [])

    def test_asyncio_execute_is_cancelled_and_retried(self):
        stored, cancelled = [], []

        class Views(Counts):
            background_references = True
            execute_timeout = 0.2

            async def execute(self):
                if not cancelled:
                    try:
                        await asyncio.Event().wait()  # the database does not answer
                    except asyncio.CancelledError:
                        cancelled.append(self.generation)
                        raise
                stored.append((self.generation, self.doc))

        async def main():
            errors = []
            async with phonond.asyncio.Process() as process:
                cache = phonond.asyncio.LruCache(on_error=lambda key, error: errors.append(key))
                for page in ("home", "news", "home"):
                    await cache.set("ann", Views(process, _id="ann", collection=self.name, doc={page: 1}))
                await cache.merge_all()
                await phonond.asyncio.call(until, lambda: stored)
            self.assertEqual(stored, [(cancelled[0], {"home": 2, "news": 1})])
            self.assertEqual(errors, ["ann"])

        asyncio.run(main())
