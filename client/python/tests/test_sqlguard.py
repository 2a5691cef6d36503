"""Tests the guard with SQLite."""

import asyncio
import itertools
import re
import sqlite3
import sys
import tempfile
from contextlib import closing

import aiosqlite
import phonond
from phonond import sqlguard

from .harness import Case, nodes


def add(cursor, update):
    return cursor.execute("INSERT INTO views VALUES (?, ?) ON CONFLICT (id) DO UPDATE SET n = n + excluded.n",
                          (update._id, update.doc["n"]))


class GuardTest(Case):
    def setUp(self):
        super().setUp()
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.path = directory.name + "/db"
        with self.connect() as db:
            db.executescript(sqlguard.SCHEMA + "; CREATE TABLE views (id PRIMARY KEY, n CHECK (n > 0))")
        connect = self.connect

        class Views(phonond.ConflictFreeUpdate):
            def execute(self):
                for _ in range(2):  # as if a worker had died after its commit
                    with connect() as db:
                        sqlguard.store(db, [self], add)

        self.Views = Views

    def connect(self, **options):
        return closing(sqlite3.connect(self.path, **options))

    def views(self):
        with self.connect() as db:
            return dict(db.execute("SELECT * FROM views"))

    def record(self, name, n, generation=1_700_000_000_000_000):
        update = self.Views(self.process(), _id=name, collection=self.name, doc={"n": n})
        update.generation = generation
        return update

    def test_collections_and_databases_that_write_one_row_are_each_stored_once(self):
        processes = []
        for number, collection in (1, "web"), (1, "app"), (0, "web"):
            client = phonond.Client(nodes(), db=number)
            self.addCleanup(client.close)
            processes.append(self.process(client=client))
            phonond.LruCache().set("ann", self.Views(processes[-1], collection=self.name + collection, doc={"n": 1}))
        for process in reversed(processes):  # the highest generation is stored first
            process.close()
        self.assertEqual(self.views(), {"ann": 3})

    def test_failed_batch_leaves_neither_rows_nor_generations(self):
        with self.connect() as db:
            with self.assertRaises(sqlite3.IntegrityError):
                sqlguard.store(db, [self.record("ann", 1), self.record("bob", -1)], add)
            sqlguard.store(db, [self.record("bob", 2)], add)
        self.assertEqual(self.views(), {"bob": 2})

    def test_write_that_ends_the_transaction_makes_a_dead_letter_of_its_record_alone(self):
        connect = self.connect

        def write(cursor, update):
            for step in steps if update._id == "bob" else ["add"]:
                if step == "raise":
                    raise RuntimeError("the second statement has failed")
                add(cursor, update) if step == "add" else getattr(cursor.connection, step)()

        class Batched(phonond.ConflictFreeUpdate):
            @classmethod
            def execute_batch(cls, updates):
                with connect() as db:
                    sqlguard.store(db, updates, write)

        process, cache = self.process(), phonond.LruCache()
        for steps, others, bob in [
            (["add", "commit"], 1, 1), (["add", "rollback"], 2, 1), (["rollback", "add", "commit"], 3, 2),
            (["add", "commit", "raise"], 4, 3),
        ]:
            for name in "ann", "bob", "cat":
                cache.set(name, Batched(process, collection=self.name, doc={"n": 1}))
            self.assertRaisesRegex(phonond.DeadLetterError, "bob is a dead letter: possibly stored", cache.expire_all)
            self.assertEqual(self.views(), {"ann": others, "bob": bob, "cat": others}, steps)

    def test_write_need_not_fetch_its_rows(self):
        def write(cursor, update):
            return cursor.execute("INSERT INTO views VALUES (?, 1) RETURNING n", (update._id,))

        async def store_async():
            async with aiosqlite.connect(self.path) as db:
                await sqlguard.store_async(db, [self.record("bob", 1)], write)
        with self.connect() as db:
            sqlguard.store(db, [self.record("ann", 1)], write)
        asyncio.run(store_async())
        self.assertEqual(self.views(), {"ann": 1, "bob": 1})

    def test_repeat_and_late_executor_are_skipped_silently(self):
        async def store_async(batch):
            async with aiosqlite.connect(self.path) as db:
                await sqlguard.store_async(db, batch, add)

        with self.connect() as db:
            for store in lambda batch: sqlguard.store(db, batch, add), lambda batch: asyncio.run(store_async(batch)):
                for generation in 9, 9, 8:
                    store([self.record("ann", 1, generation), self.record("bob", 1, generation)])
        self.assertEqual(self.views(), {"ann": 1, "bob": 1})

    def test_row_factory_of_the_application_does_not_matter(self):
        factories = sqlite3.Row, lambda cursor, row: {"column": row[0]}, lambda cursor, row: row[0]
        with self.connect() as db:
            db.text_factory = bytes
            for generation, db.row_factory in enumerate(factories, 1):
                for _ in range(2):
                    sqlguard.store(db, [self.record("ann", 1, generation)], add)
        self.assertEqual(self.views(), {"ann": 3})

    def test_guard_that_was_rolled_back_or_deleted_stores_a_repeat_again(self):
        with self.connect() as db:
            sqlguard.store(db, [self.record("ann", 1)], add)
            for loss in "UPDATE phonond_generations SET generation = 1", "DELETE FROM phonond_generations":
                db.execute(loss)
                sqlguard.store(db, [self.record("ann", 1)], add)
        self.assertEqual(self.views(), {"ann": 3})

    def test_exit_in_write_leaves_no_generation_for_the_next_commit(self):
        with self.connect() as db:
            with self.assertRaises(SystemExit):
                sqlguard.store(db, [self.record("ann", 1)], lambda cursor, update: sys.exit())
            sqlguard.store(db, [self.record("ann", 1)], add)
        self.assertEqual(self.views(), {"ann": 1})

    def test_cancelled_call_leaves_no_generation_for_the_next_commit(self):
        async def cancel(cursor, update):
            asyncio.current_task().cancel()
            await asyncio.sleep(0)

        async def main():
            async with aiosqlite.connect(self.path) as db:
                with self.assertRaises(asyncio.CancelledError):
                    await asyncio.create_task(sqlguard.store_async(db, [self.record("ann", 1)], cancel))
                await sqlguard.store_async(db, [self.record("ann", 1)], add)
        asyncio.run(main())
        self.assertEqual(self.views(), {"ann": 1})

    def test_coroutines_that_nobody_would_await_are_refused(self):
        async def write(cursor, update):
            add(cursor, update)

        async def main():
            async with aiosqlite.connect(self.path) as db:
                with self.assertRaisesRegex(phonond.ConfigError, "store_async"):
                    sqlguard.store(db, [self.record("ann", 1)], add)
        with self.connect() as db:
            with self.assertRaisesRegex(phonond.ConfigError, "store_async"):
                sqlguard.store(db, [self.record("ann", 1)], write)
            sqlguard.store(db, [self.record("ann", 1)], add)
        asyncio.run(main())
        self.assertEqual(self.views(), {"ann": 1})

    def store_after(self, statements, write, asynchronous=False, generation=1, **options):
        """Stores a record on a connection that has run statements. Returns its synchronous afterwards."""
        async def store_async():
            async with aiosqlite.connect(self.path, uri=True, **options) as db:
                for statement in statements:
                    await db.execute_fetchall(statement)
                await sqlguard.store_async(db, batch, write)
                return (await db.execute_fetchall("PRAGMA synchronous"))[0][0]

        batch = [self.record("ann", 1, generation)]
        if asynchronous:
            return asyncio.run(store_async())
        with self.connect(uri=True, **options) as db:
            for statement in statements:
                db.execute(statement)
            sqlguard.store(db, batch, write)
            return db.execute("PRAGMA synchronous").fetchone()[0]

    def test_connection_that_could_commit_a_part_is_refused(self):
        attach = f"ATTACH '{self.path}.other' AS other"
        for pragma, error in [
            ("other.journal_mode = WAL", "atomically with phonond_generations"),
            ("main.journal_mode = WAL", "atomically with phonond_generations"),
            ("main.journal_mode = MEMORY", "journal_mode=MEMORY"),
            ("main.journal_mode = OFF", "journal_mode=OFF"),
            ("other.journal_mode = OFF", "journal_mode=OFF"),
        ]:
            for asynchronous, begin in itertools.product((False, True), ([], ["BEGIN"])):
                statements = [attach, "PRAGMA journal_mode = DELETE", f"PRAGMA {pragma}", *begin]
                with self.subTest(statements), self.assertRaisesRegex(phonond.ConfigError, error):
                    self.store_after(statements, add, asynchronous)
        self.store_after([attach], add)
        self.assertEqual(self.views(), {"ann": 1})

    def test_wal_is_accepted_alone_and_with_a_file_that_is_only_read(self):
        self.store_after(["PRAGMA journal_mode = WAL"], add)
        with closing(sqlite3.connect(self.path + ".other")) as db:
            db.execute("CREATE TABLE names (id)")
        attach = f"ATTACH 'file:{self.path}.other?mode=ro' AS other"
        self.store_after([attach], add, generation=2)
        self.store_after([attach, "BEGIN"], add, generation=3)
        self.assertEqual(self.views(), {"ann": 3})

    def test_database_in_memory_is_accepted(self):
        with closing(sqlite3.connect(":memory:")) as db:
            db.executescript(sqlguard.SCHEMA + "; CREATE TABLE views (id PRIMARY KEY, n)")
            sqlguard.store(db, [self.record("ann", 1)], add)
            self.assertEqual(db.execute("SELECT * FROM views").fetchall(), [("ann", 1)])

    def test_last_commit_is_durable_and_the_connection_keeps_its_setting(self):
        trace = []

        class Traced(sqlite3.Connection):
            def __init__(self, *args, **options):
                super().__init__(*args, **options)
                self.set_trace_callback(trace.append)

        for generation, (asynchronous, begin) in enumerate(itertools.product((False, True), ([], ["BEGIN"])), 1):
            trace.clear()
            statements = ["PRAGMA main.synchronous = 1", *begin]
            self.assertEqual(self.store_after(statements, add, asynchronous, generation, factory=Traced), 1)
            steps = re.findall(r"synchronous = \d|INSERT INTO views|user_version =|COMMIT", "\n".join(trace))
            write = "user_version =" if begin else "INSERT INTO views"
            self.assertEqual(steps[-4:], ["synchronous = 3", write, "COMMIT", "synchronous = 1"])
        self.assertEqual(self.views(), {"ann": 4})

    def test_transaction_that_has_begun_shares_the_outcome_of_the_batch(self):
        for options in [{}, {"autocommit": False}] if sys.version_info >= (3, 12) else [{}]:
            with self.connect(**options) as db:
                db.execute("INSERT INTO views VALUES ('failed', 1)")
                self.assertRaises(sqlite3.IntegrityError, sqlguard.store, db, [self.record("ann", -1)], add)
                db.execute("REPLACE INTO views VALUES ('own', 1)")
                sqlguard.store(db, [self.record("ann", 1)], add)
            self.assertEqual(self.views(), {"ann": 1, "own": 1})

    def test_misuse_is_refused(self):
        with self.connect(isolation_level=None) as db, self.assertRaisesRegex(phonond.ConfigError, "autocommit"):
            sqlguard.store(db, [self.record("ann", 1)], add)
        with self.connect() as db, self.assertRaisesRegex(phonond.ConfigError, "no generation"):
            sqlguard.store(db, [self.record("ann", 1, generation=0)], add)
        with self.assertRaisesRegex(phonond.ConfigError, "not a DB-API connection"):
            sqlguard.store(self.path, [self.record("ann", 1)], add)
        self.assertEqual(self.views(), {})
