"""Small programs that use updates as the manual describes."""

import asyncio
import sqlite3
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

import phonond
import phonond.asyncio

from .harness import Case, until


class Counts(phonond.Update):
    def merge(self, other):
        for page, n in other.doc.items():
            self.doc[page] = self.doc.get(page, 0) + n


class ScenariosTest(Case):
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
