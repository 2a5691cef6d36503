"""Tests the guard with PostgreSQL, through each driver and framework."""

import asyncio
import itertools
import random
from contextlib import closing, nullcontext, suppress
from typing import Any

import phonond
import psycopg
import psycopg2
import sqlalchemy
from phonond import sqlguard

from .databases import start_postgres
from .harness import Case

IDS = "ann", "nul\0", random.Random(1).randbytes(1500).hex()  # the last one is too long for an index


def add(cursor: Any, update: Any) -> Any:
    return cursor.execute("UPDATE views SET n = n + 1")


class PostgresTest(Case):
    def setUp(self) -> None:
        super().setUp()
        self.address = start_postgres(self)
        self.db = psycopg.connect(**self.address, autocommit=True)
        self.addCleanup(self.db.close)
        self.db.execute(sqlguard.SCHEMA + "; CREATE TABLE views (n int); INSERT INTO views VALUES (0)")
        self.worker, self.generation = self.process(), 0

    def records(self, *ids: str) -> Any:
        updates = [phonond.Update(self.worker, each, collection=self.name) for each in ids]
        self.generation += 1
        for each in updates:
            each.generation = self.generation
        return updates

    def take_total(self) -> Any:
        [(total,)] = self.db.execute("SELECT n FROM views")
        self.db.execute("UPDATE views SET n = 0")
        return total

    def test_guard_fails_if_write_has_caught_an_error(self) -> None:
        """After an error in a transaction, PostgreSQL's COMMIT rolls back and succeeds."""
        def write(cursor: Any, update: Any) -> None:
            with suppress(psycopg.DataError):
                cursor.execute("SELECT 1 / 0")
        with closing(psycopg.connect(**self.address)) as db:
            self.assertRaises(psycopg.errors.InFailedSqlTransaction, sqlguard.store, db, self.records("ann"), write)

    def check(self, what: str, connection: Any) -> None:
        """Stores records after a failed attempt, and then again."""
        records = self.records(*IDS)
        with self.assertRaises(ZeroDivisionError):
            sqlguard.store(connection, records, lambda cursor, update: (add(cursor, update), 1 / 0))
        for _ in range(2):
            sqlguard.store(connection, records, add)
        self.assertEqual(self.take_total(), len(IDS), what)

    def test_guard_is_right_or_refuses_with_every_driver(self) -> None:
        for name in [each for each in dir(self) if each.startswith("use_")]:  # they share the server
            with self.subTest(name):
                getattr(self, name)()

    def use_psycopg(self) -> None:
        for pipeline in False, True:
            with psycopg.connect(**self.address) as connection, connection.pipeline() if pipeline else nullcontext():
                self.check(f"pipeline mode: {pipeline}", connection)
                with self.assertRaises(psycopg.DataError):
                    sqlguard.store(connection, self.records("ann"), lambda cursor, _: cursor.execute("SELECT 1 / 0"))
        self.assertRaisesRegex(phonond.ConfigError, "autocommit", sqlguard.store, self.db, self.records("ann"), add)

    def use_a_write_that_ends_the_transaction(self) -> None:
        for connect, end in itertools.product((psycopg.connect, psycopg2.connect), ("COMMIT", "ROLLBACK")):
            records = self.records(*sorted(IDS))
            with closing(connect(**self.address)) as db:
                with self.assertRaisesRegex(phonond.PermanentError, "^possibly stored"):
                    sqlguard.store(db, records, lambda cursor, update: (add(cursor, update), cursor.execute(end)))
                sqlguard.store(db, records[1:], add)
            self.assertEqual(self.take_total(), len(IDS) - (end == "ROLLBACK"), end)

    def use_a_write_that_commits_and_then_fails(self) -> None:
        def write(cursor: Any, update: Any) -> None:
            cursor.connection.commit()
            cursor.execute("SELECT 1 / 0")

        records = self.records("ann")
        with closing(psycopg.connect(**self.address)) as db:
            self.assertRaises(psycopg.DataError, sqlguard.store, db, records, write)
            self.assertRaisesRegex(phonond.PermanentError, "^possibly stored", sqlguard.store, db, records, add)
        self.assertEqual(self.take_total(), 0)

    def use_a_batch_that_needs_several_statements_and_has_a_record_twice(self) -> None:
        records = self.records(*map(str, range(1001)), "7")
        with psycopg.connect(**self.address) as connection:
            for batch in records[::3], records:
                sqlguard.store(connection, batch, add)
        self.assertEqual(self.take_total(), 1001)

    def use_psycopg_async(self) -> None:
        async def main() -> None:
            records = self.records(*IDS)
            self.db.execute("DELETE FROM phonond_generations")  # so that it writes the marks
            async with await psycopg.AsyncConnection.connect(**self.address) as connection, connection.pipeline():
                for _ in range(2):
                    await sqlguard.store_async(connection, records, add)
        asyncio.run(main())
        self.assertEqual(self.take_total(), len(IDS))

    def use_a_role_that_cannot_delete_and_has_rows_as_dicts(self) -> None:
        self.db.execute("CREATE ROLE worker; GRANT SELECT, INSERT, UPDATE ON phonond_generations, views TO worker")
        self.db.execute("DELETE FROM phonond_generations")
        with psycopg.connect(**self.address, options="-c role=worker", row_factory=psycopg.rows.dict_row) as connection:
            self.check("role", connection)

    def use_repeatable_read_while_another_worker_writes_the_marks(self) -> None:
        def write(cursor: Any, update: Any) -> None:
            self.db.execute("UPDATE phonond_generations SET generation = generation + 1 WHERE db = -1")
            add(cursor, update)

        with psycopg.connect(**self.address) as connection:
            connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
            sqlguard.store(connection, self.records("ann"), add)
            self.db.execute("UPDATE phonond_generations SET generation = 1 WHERE db = -1")
            with connection.pipeline():
                sqlguard.store(connection, self.records("ann"), write)
        self.assertEqual(self.take_total(), 2)

    def use_the_table_of_another_cluster(self) -> None:
        async def store_async() -> None:
            async with await psycopg.AsyncConnection.connect(**self.address) as connection, connection.pipeline():
                await sqlguard.store_async(connection, self.records("ann"), add)

        self.db.execute("TRUNCATE phonond_generations; INSERT INTO phonond_generations VALUES (-1, 'write/x/x', 1)")
        self.assertRaises(phonond.MismatchError, asyncio.run, store_async())
        with psycopg.connect(**self.address) as connection, connection.pipeline():
            self.assertRaises(phonond.MismatchError, sqlguard.store, connection, self.records("ann"), add)
        self.assertEqual(self.db.execute("DELETE FROM phonond_generations").rowcount, 1)
        self.assertEqual(self.take_total(), 0)

    def use_synchronous_commit(self) -> None:
        self.db.execute("""
            CREATE TABLE commits (setting text);
            CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                UPDATE commits SET setting = current_setting('synchronous_commit'); RETURN NULL; END $$;
            CREATE CONSTRAINT TRIGGER note AFTER INSERT ON commits INITIALLY DEFERRED
                FOR EACH ROW EXECUTE FUNCTION note()""")
        for own, at_commit in ("off", "on"), ("remote_apply", "remote_apply"):
            with psycopg.connect(**self.address, options=f"-c synchronous_commit={own}") as db:
                sqlguard.store(db, self.records("ann"), lambda cursor, _: cursor.execute("INSERT INTO commits SELECT"))
                self.assertEqual(db.execute("DELETE FROM commits RETURNING *").fetchall(), [(at_commit,)])
                self.assertEqual(db.execute("SHOW synchronous_commit").fetchall(), [(own,)])

    def use_psycopg2(self) -> None:
        with closing(psycopg2.connect(**self.address)) as connection:
            self.check("psycopg2", connection)

    def use_sqlalchemy(self) -> None:
        engine = sqlalchemy.create_engine("postgresql+psycopg2://", connect_args=self.address)
        self.addCleanup(engine.dispose)
        with engine.connect() as connection:
            self.check("Connection", connection)
        with closing(engine.raw_connection()) as connection:
            self.check("raw_connection", connection)
        with engine.begin() as connection:
            sqlguard.store(connection, self.records("ann"), add)
        self.assertEqual(self.take_total(), 1)
        with engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            with self.assertRaisesRegex(phonond.ConfigError, "autocommit"):
                sqlguard.store(connection, self.records("ann"), add)

    def use_django(self) -> None:
        from django.conf import settings
        settings.configure(DATABASES={"default": {
            "ENGINE": "django.db.backends.postgresql", "NAME": "postgres", "USER": "postgres",
            "HOST": self.address["host"]}})
        from django.db import connection, transaction
        self.addCleanup(connection.close)
        self.check("Django", connection)
        with transaction.atomic(), self.assertRaisesRegex(phonond.ConfigError, "atomic"):
            sqlguard.store(connection, self.records("ann"), add)

    def use_a_table_of_an_earlier_release(self) -> None:
        [record] = self.records("x" * 3000)  # it fits the index, compressed
        self.db.execute("INSERT INTO phonond_generations VALUES (1, %s, %s)", (record.resource_id, record.generation))
        with psycopg.connect(**self.address) as connection:
            sqlguard.store(connection, [record], add)
        self.assertEqual(self.take_total(), 0)
