"""Tests what becomes of a cache's records if the guard's table and the cluster do not match."""

import asyncio
import sqlite3
import tempfile
from contextlib import closing, suppress
from unittest import mock

import aiosqlite
import phonond
import phonond.asyncio
from phonond import sqlguard
from phonond._internal.transport import replies
from phonond._internal.updates import outbox

from .clusters import OwnCluster
from .harness import Case, nodes, until

# Renames the cluster in all marks. Its id is in the mark write/CLUSTER/LINEAGE.
OTHER_CLUSTER = """UPDATE phonond_generations SET resource = replace(resource, (
    SELECT substr(resource, 6, instr(substr(resource, 7), '/')) FROM phonond_generations WHERE resource LIKE 'write/%'
), '/production') WHERE db = -1"""


def add(cursor, update):
    return cursor.execute("INSERT INTO views VALUES (?)", (update._id,))


class ClustersTest(Case):
    def setUp(self):
        super().setUp()
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.paths = {name: f"{directory.name}/{name}" for name in ("main", "other")}
        for name in self.paths:
            self.sql(sqlguard.SCHEMA, name)
            self.sql("CREATE TABLE views (id)", name)
        paths = self.paths

        class Views(phonond.Update):
            """Records whose id starts with "other" go to the other database."""

            max_attempts = 1
            phonond_type = self.name

            def merge(self, other):
                pass

            @classmethod
            def execute_batch(cls, records):
                for name, path in paths.items():
                    with closing(sqlite3.connect(path, timeout=60)) as db:
                        sqlguard.store(db, [r for r in records if r._id.startswith("other") == (name == "other")], add)

        self.Views = Views

    def sql(self, statement, name="main"):
        with closing(sqlite3.connect(self.paths[name], timeout=60)) as db, db:
            return [row[0] for row in db.execute(statement)]

    def stored(self, name="main"):
        return self.sql("SELECT id FROM views ORDER BY 1", name)

    def records(self):
        rows = self.client.execute("REF.RECORDS", "PREFIX", f"phonon_Update.{self.name}.")
        return [replies.mapping(row) for row in rows]

    def worker(self, client=None):
        process = phonond.Process(client or self.app)
        self.addCleanup(self.close, process)
        return process

    def close(self, process):
        try:
            process.close(timeout=0)
        except phonond.PendingError:  # the test has left records in the cluster
            pass

    def flush(self, process, *ids, cache=None):
        cache = phonond.LruCache() if cache is None else cache
        for each in ids:
            cache.set(each, self.Views(process, collection=self.name, doc={"n": 1}))
        cache.expire_all()

    def test_table_of_another_cluster_keeps_its_records_waiting_until_it_is_accepted(self):
        process, cache = self.worker(), phonond.LruCache()
        self.flush(process, "ann")
        self.sql(OTHER_CLUSTER)
        self.sql("INSERT INTO phonond_generations VALUES (1, 'from 0.7.0', 1)", "other")
        others = [f"other{i}" for i in range(10)]
        with self.assertRaisesRegex(phonond.MismatchError, "production, and.*phononctl records resolve .* --accept"):
            self.flush(process, "ann", "bob", *others, cache=cache)
        self.assertEqual((self.stored(), self.stored("other")), (["ann"], others))
        waiting = self.records()
        self.assertEqual([(row["error"][:9], row["state"] == b"dead") for row in waiting], [(b"MISMATCH ", False)] * 2)

        self.client.execute("REF.RESOLVE", waiting[0]["resource"])
        until(lambda: not self.records())
        cache.expire_all()
        self.assertEqual(self.stored(), ["ann", "ann", "bob"])

    def test_empty_table_of_a_type_that_has_another_is_refused_until_it_is_accepted(self):
        process = self.worker()
        self.flush(process, "ann")
        self.assertRaisesRegex(phonond.MismatchError, "is empty", self.flush, process, "other")
        self.assertEqual(self.sql("SELECT resource FROM phonond_generations", "other"), [])
        self.client.execute("REF.RESOLVE", self.records()[0]["resource"])
        until(lambda: not self.records())
        self.flush(process, "bob", "other2")
        self.assertEqual((self.stored(), self.stored("other")), (["ann", "bob"], ["other", "other2"]))

    def test_empty_table_gets_no_record_whose_claim_has_ended(self):
        process, store, ended = self.worker(), sqlguard.store, []
        self.flush(process, "ann")

        def store_late(db, records, write):
            if records and not ended:
                ended.append(self.client.execute("REF.YIELD", records[0].resource_id, records[0]._claim_token))
            store(db, records, write)

        with mock.patch.object(sqlguard, "store", store_late), suppress(phonond.PendingError, phonond.MismatchError):
            self.flush(process, "other")
        until(lambda: all(row["error"] for row in self.records()))
        self.assertEqual((ended, [row["error"][:9] for row in self.records()], self.stored("other")),
                         ([1], [b"MISMATCH "], []))

    def test_record_waits_while_sqlite_cannot_commit_atomically(self):
        def connect(*args, connect=sqlite3.connect, **options):
            db = connect(*args, **options)
            db.execute("PRAGMA journal_mode = MEMORY")
            return db

        with mock.patch.object(sqlite3, "connect", connect):
            self.assertRaisesRegex(phonond.ConfigError, "journal_mode=MEMORY", self.flush, self.worker(), "ann")
            self.assertEqual([row["state"] == b"dead" for row in self.records()], [False])
        until(lambda: self.stored() == ["ann"])

    def test_flush_behind_a_record_that_another_worker_has_found_refused_is_a_mismatch(self):
        first = self.worker()
        self.flush(first, "ann")
        self.sql(OTHER_CLUSTER)
        with mock.patch.object(outbox, "LONGEST_BACKOFF", 0):
            self.assertRaises(phonond.MismatchError, self.flush, first, "ann")
            self.assertRaises(phonond.MismatchError, self.flush, self.worker(), "ann")

    def test_record_below_its_guard_is_a_dead_letter_that_is_possibly_stored(self):
        process, cache = self.worker(), phonond.LruCache()
        self.flush(process, "ann")
        cache.set("ann", self.Views(process, collection=self.name, doc={"n": 1}))
        self.sql(f"UPDATE phonond_generations SET generation = {self.later_generation(process)} WHERE db >= 0")
        with self.assertRaisesRegex(phonond.DeadLetterError, "possibly stored"):
            self.flush(process, "bob", cache=cache)
        [letter] = self.records()
        self.assertEqual((letter["state"], letter["error"][:16]), (b"dead", b"possibly stored:"))
        self.assertEqual(self.stored(), ["ann", "bob"])

    def test_retry_of_a_dead_letter_that_has_committed_stores_nothing(self):
        process, store = self.worker(), sqlguard.store

        def store_and_fail(*args):
            store(*args)
            raise phonond.PermanentError("after the commit")

        with mock.patch.object(sqlguard, "store", store_and_fail):
            self.assertRaises(phonond.DeadLetterError, self.flush, process, "ann")
        self.flush(process, "ann")
        [letter] = self.records()
        self.client.execute("REF.RETRY", letter["resource"], letter["generation"])
        until(lambda: self.records()[0]["state"] == b"dead")
        self.assertEqual((self.records()[0]["error"][:16], self.stored()), (b"possibly stored:", ["ann", "ann"]))

    def later_generation(self, process):
        """Returns a generation above the open one of "ann", from the same group."""
        resource = f"phonon_Update.{self.name}.ann"
        until(lambda: self.client.execute("REF.COUNT", resource))
        with process.reference(f"{{{resource}}}later") as reference:
            return reference.generation

    def test_coroutine_gets_the_same_verdicts(self):
        path = self.paths["main"]

        async def execute_batch(cls, records):
            async with aiosqlite.connect(path, timeout=60) as db:
                try:
                    await sqlguard.store_async(db, records, add)
                except phonond.PhononError as error:
                    raise RuntimeError("the application's own error") from error

        async def main():
            async with phonond.asyncio.Process(self.app) as process:
                cache = phonond.asyncio.LruCache()
                await cache.set("ann", self.Views(process, collection=self.name, doc={"n": 1}))
                await cache.expire_all()
                self.sql(OTHER_CLUSTER)
                await cache.set("ann", self.Views(process, collection=self.name, doc={"n": 1}))
                with self.assertRaises(phonond.MismatchError):
                    await cache.expire_all()
                self.client.execute("REF.RESOLVE", self.records()[0]["resource"])
                await cache.expire_all()

        self.Views.execute_batch = classmethod(execute_batch)
        asyncio.run(main())
        self.assertEqual(self.stored(), ["ann", "ann"])

    def test_guard_that_cannot_be_checked_keeps_the_record(self):
        rules = "on", ">secret", "~*", "+@all", "-ref.guard"
        self.client.execute("ACL", "SETUSER", self.name, *rules)
        self.addCleanup(self.client.execute, "ACL", "DELUSER", self.name)
        client = phonond.Client(nodes(), db=1, username=self.name, password="secret")
        self.addCleanup(client.close)
        with self.assertRaisesRegex(phonond.PendingError, "ref.guard"):
            self.flush(self.worker(client), "ann")
        self.assertEqual(([row["state"] == b"dead" for row in self.records()], self.stored()), ([False], []))

    def test_next_dev_cluster_goes_on_and_the_earlier_one_is_then_refused(self):
        earlier = self.worker(OwnCluster(self, dev=True).connect(db=1))
        self.flush(earlier, "ann")
        with phonond.Process(OwnCluster(self, dev=True).connect(db=1)) as process:
            self.flush(process, "ann")
        self.assertRaisesRegex(phonond.MismatchError, "is at generation", self.flush, earlier, "ann")
        self.assertEqual(self.stored(), ["ann", "ann"])
