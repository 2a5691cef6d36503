"""Tests Aggregator with PostgreSQL and MariaDB, through each driver and mode."""

import asyncio
import sqlite3
import threading
import uuid
from contextlib import closing
from typing import Any, Callable, Dict, List
from unittest import mock

import phonond
import phonond.asyncio
import psycopg
import psycopg.rows
import psycopg2
import psycopg2.extras
import psycopg2.pool
import psycopg2.sql
import psycopg_pool
import pymysql
import sqlalchemy

from .databases import start_mysql, start_pgbouncer, start_postgres
from .harness import until
from .test_aggregator import UPSERT, AggregatorCase

POSTGRES_UPSERT = "INSERT INTO views VALUES (%(key)s, %(n)s) ON CONFLICT (page) DO UPDATE SET n = views.n + excluded.n"


class DatabasesTest(AggregatorCase):
    def check(self, ways: Dict[str, Callable[[], Any]], upsert: str, rejected: List[Any]) -> None:
        """Stores rows through each way to connect. The first attempt commits, but does not tell the cluster."""
        for what, connect in ways.items():
            with self.subTest(what):
                self.name = "test." + uuid.uuid4().hex
                self.sql("DELETE FROM views")
                options = {"connect": connect, "store": lambda cursor, rows: cursor.executemany(upsert, rows)}
                with self.adder() as views:
                    views.add_many(((key, {"n": 2}) for key in ("ann", *rejected, "bób")), source=self.name, position=7)
                self.store_without_reporting(options)
                asyncio.run(self.store_rest(options))
                self.assertEqual(self.totals(), {"ann": 2, "bób": 2})
                self.assertEqual(len(self.records("dead")), len(rejected))
                self.assertNotIn(phonond.ConfigError, map(type, self.errors))

    def store_without_reporting(self, options: Dict[str, Any]) -> None:
        def crash(*_: Any) -> None:
            raise ConnectionError("before AGG.DONE")
        with self.assertRaisesRegex(phonond.PendingError, "before AGG.DONE"):
            with mock.patch("phonond._internal.aggregation.storer._Attempt._done", crash):
                self.storer(**options).close()

    async def store_rest(self, options: Dict[str, Any]) -> None:
        async with phonond.asyncio.Aggregator(self.name, {"n": "sum"}, client=self.client, **options) as views:
            self.assertEqual(await views.position(self.name), 7)

    def use(self, connect: Callable[[], Any]) -> None:
        def sql(statement: str) -> List[Any]:
            with closing(connect()) as db, db.cursor() as cursor:
                cursor.execute(statement)
                rows = list(cursor.fetchall()) if cursor.description else []
                db.commit()
                return rows
        self.sql = sql  # type: ignore[method-assign]

    def test_sqlite(self) -> None:
        self.check({"autocommit": lambda: sqlite3.connect(self.path, isolation_level=None)}, UPSERT, ["bad"])

    def test_postgres(self) -> None:
        address = start_postgres(self)
        self.use(lambda: psycopg.connect(**address))
        self.sql("""CREATE TABLE pages (page text PRIMARY KEY); INSERT INTO pages VALUES ('ann'), ('bób');
            CREATE TABLE views (page text PRIMARY KEY REFERENCES pages DEFERRABLE INITIALLY DEFERRED, n bigint)""")
        engine = sqlalchemy.create_engine("postgresql+psycopg2://", creator=lambda: psycopg2.connect(**address))
        self.addCleanup(engine.dispose)
        self.check({
            "psycopg": lambda: psycopg.connect(**address),
            "autocommit": lambda: psycopg.connect(**address, autocommit=True, row_factory=psycopg.rows.dict_row),
            "asyncio": lambda: psycopg.AsyncConnection.connect(**address),
            "psycopg2": lambda: psycopg2.connect(**address),
            "SQLAlchemy": engine.connect,
            "its pool": engine.raw_connection,
        }, POSTGRES_UPSERT, ["unknown", "nul\0", "\ud800"])

    def test_mariadb(self) -> None:
        address = start_mysql(self)
        self.use(lambda: pymysql.connect(**address))
        self.sql("CREATE TABLE views (page VARCHAR(8) PRIMARY KEY CHECK (page <> 'bad'), n BIGINT)")
        self.check({
            "pymysql": lambda: pymysql.connect(**address),
            "autocommit": lambda: pymysql.connect(**address, autocommit=True),
        }, "INSERT INTO views VALUES (%(key)s, %(n)s) ON DUPLICATE KEY UPDATE n = n + VALUES(n)",
            ["bad", "far too long"])

        self.sql("DROP TABLE views")
        self.sql("""CREATE TABLE views (page VARCHAR(8) PRIMARY KEY, n BIGINT) CHARSET utf8mb3
            PARTITION BY LIST COLUMNS (page) (PARTITION known VALUES IN ('ann', 'bób'))""")

        def update_or_insert(cursor: Any, rows: List[Any]) -> None:
            with cursor.connection.cursor() as other:
                for row in rows:
                    if not other.execute("UPDATE views SET n = n + %(n)s WHERE page = %(key)s", row):
                        other.execute("INSERT INTO views VALUES (%(key)s, %(n)s)", row)
        self.count(["ann", "\U0001F600", "unknown"], lambda: pymysql.connect(**address), update_or_insert)
        self.assertEqual((self.totals(), len(self.records("dead"))), ({"ann": 1}, 1))
        self.assertIn("'unknown': OperationalError: (1526", str(self.errors.pop()))
        self.assert_outside_is_reported(lambda: pymysql.connect(**address))

    def count(self, keys: List[str], connect: Callable[[], Any], store: Any = None) -> None:
        """Stores each key once, in a new aggregator, and checks that store is not reported."""
        self.name = "test." + uuid.uuid4().hex
        store = store or (lambda cursor, rows: cursor.executemany(POSTGRES_UPSERT, rows))
        with self.storer(connect=connect, store=store) as views:
            views.add_many((key, {"n": 1}) for key in keys)
        self.assertNotIn(phonond.ConfigError, map(type, self.errors))

    def assert_outside_is_reported(self, connect: Callable[[], Any]) -> None:
        views = self.storer(connect=connect, store=lambda *_: self.sql("DELETE FROM views"))
        views.add("ann", {"n": 1})
        self.assertRaisesRegex(phonond.ConfigError, "has not used its cursor", views.close)
        self.assertIn("has not used its cursor", str(self.errors.pop()))

    def postgres(self) -> Dict[str, Any]:
        address = start_postgres(self)
        self.use(lambda: psycopg.connect(**address))
        self.sql("CREATE TABLE views (page varchar(8) PRIMARY KEY, n bigint)")
        return address

    def test_pools_get_their_places_back_and_keep_no_used_connection(self) -> None:
        address = self.postgres()
        old = psycopg2.pool.ThreadedConnectionPool(1, 2, **address)
        self.addCleanup(old.closeall)
        new = psycopg_pool.ConnectionPool(kwargs=address, min_size=1, timeout=20)
        self.addCleanup(new.close)
        engine = sqlalchemy.create_engine(
            "postgresql+psycopg2://", creator=lambda: psycopg2.connect(**address), pool_size=1, max_overflow=0)
        self.addCleanup(engine.dispose)
        backends: List[int] = []

        def store(cursor: Any, rows: List[Any]) -> None:
            cursor.executemany(POSTGRES_UPSERT, rows)
            backends.append(cursor.connection.info.backend_pid)
        ways = [old.getconn, new.getconn, lambda: new.getconn(), new.connection, engine.connect, engine.raw_connection,
                engine.begin]
        for connect in ways * 3:
            self.count(["ann"], connect, store)
        self.assertEqual(self.totals(), {"ann": 3 * len(ways)})
        until(lambda: not {pid for pid, in self.sql("SELECT pid FROM pg_stat_activity")} & set(backends))

        with self.assertRaisesRegex(phonond.PendingError, r"exhausted.* connect=pool\.getconn"):
            for _ in range(3):
                self.count(["ann"], lambda: old.getconn())

        for kind in "sqlalchemy", "psycopg2", "psycopg":
            with self.subTest("a fork in the middle of a transaction", kind=kind):
                self.assertEqual(self.program("forks_in_store", self.name + kind, address["host"], kind).wait(), 0)
                self.assertEqual(self.totals()[kind[:8]], 1)

    def test_psycopg_works_behind_pgbouncer(self) -> None:
        address = start_pgbouncer(self, self.postgres())
        for keys in ["ann"], ["ann"], ["ann", *"abcdefg", "far too long"]:
            self.count(keys, lambda: psycopg.connect(**address))
        self.assertEqual(self.totals(), {"ann": 3, **dict.fromkeys("abcdefg", 1)})

    def test_postgres_names_why_the_guard_cannot_be_locked(self) -> None:
        address = self.postgres()
        self.sql("CREATE ROLE app LOGIN; GRANT ALL ON views TO app; REVOKE CREATE ON SCHEMA public FROM PUBLIC")

        def as_app() -> Any:
            return psycopg.connect(**{**address, "user": "app"})
        self.assertRaisesRegex(phonond.PendingError, "missing, and cannot be created", self.count, ["ann"], as_app)
        self.errors.clear()

        # The rival's table is invisible until its commit, for which the worker's CREATE TABLE waits.
        with psycopg.connect(**address) as rival:
            rival.execute("""CREATE TABLE phonond_aggregators (
                db integer, name text, generation bigint, positions text, PRIMARY KEY (db, name))""")

            def commit() -> None:
                until(lambda: self.sql("SELECT 1 FROM pg_locks WHERE NOT granted"))
                rival.commit()
            thread = threading.Thread(target=commit)
            thread.start()
            self.count(["ann"], lambda: psycopg.connect(**address))
            thread.join()
        self.assertEqual((self.totals(), self.errors), ({"ann": 1}, []))
        self.assertRaisesRegex(phonond.PendingError, "denied for table phonond_agg", self.count, ["ann"], as_app)

    def test_postgres_tells_whether_store_uses_the_transaction_and_which_row_fails(self) -> None:
        address = self.postgres()
        insert = psycopg2.sql.SQL("INSERT INTO {} VALUES %s").format(psycopg2.sql.Identifier("views"))
        self.count(["a"], lambda: psycopg2.connect(**address),
                   lambda cursor, rows: psycopg2.extras.execute_values(cursor, insert, rows, "(%(key)s, %(n)s)"))
        self.sql("""CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS
                'BEGIN ASSERT new.page <> ''bad''; RETURN new; END';
            CREATE TRIGGER refuse BEFORE INSERT ON views FOR EACH ROW EXECUTE FUNCTION refuse()""")
        self.count(["b", "bad", "c"], lambda: psycopg.connect(**address),
                   lambda cursor, rows: cursor.connection.cursor().executemany(POSTGRES_UPSERT, rows))
        self.assertEqual((self.totals(), len(self.records("dead"))), (dict.fromkeys("abc", 1), 1))
        self.assert_outside_is_reported(lambda: psycopg.connect(**address))

    def test_row_level_security_rejects_one_row_but_a_missing_privilege_none(self) -> None:
        address = self.postgres()
        self.count(["ann"], lambda: psycopg.connect(**address))
        self.sql("""CREATE ROLE app LOGIN; GRANT ALL ON phonond_aggregators TO app;
            ALTER TABLE views ENABLE ROW LEVEL SECURITY; CREATE POLICY own ON views USING (page <> 'secret')""")

        def as_app() -> Any:
            return psycopg.connect(**{**address, "user": "app"})
        self.assertRaisesRegex(phonond.PendingError, "permission denied", self.count, ["bob", "secret"], as_app)
        self.assertEqual(self.records("dead"), [])
        self.sql("GRANT ALL ON views TO app")
        self.storer(connect=as_app, store=lambda cursor, rows: cursor.executemany(POSTGRES_UPSERT, rows)).close()
        self.assertEqual((self.totals(), len(self.records("dead"))), ({"ann": 1, "bob": 1}, 1))

    def test_rejected_row_of_a_store_that_writes_outside_ends_its_generation(self) -> None:
        address = self.postgres()

        def store(_: Any, rows: List[Any]) -> None:
            with psycopg.connect(**address, autocommit=True) as other:
                for row in rows:
                    other.execute(POSTGRES_UPSERT, row)
        views = self.storer(connect=lambda: psycopg.connect(**address), store=store)
        views.add_many((key, {"n": 1}) for key in ("a", "b", "far too long", "z"))
        self.assertRaises(phonond.ConfigError, views.close)
        self.assertEqual((self.totals().keys(), len(self.records("dead"))), ({"a", "b", "z"}, 1))
        self.assertEqual(list(map(type, self.errors)), [phonond.ConfigError, phonond.DeadLetterError])

    def test_store_is_trusted_if_the_user_may_not_read_pg_locks(self) -> None:
        address = self.postgres()
        self.sql("""CREATE ROLE app LOGIN; GRANT ALL ON views TO app; GRANT ALL ON SCHEMA public TO app;
            REVOKE SELECT ON pg_locks FROM PUBLIC""")
        self.count(["ann"], lambda: psycopg.connect(**{**address, "user": "app"}),
                   lambda cursor, rows: cursor.connection.cursor().executemany(POSTGRES_UPSERT, rows))
        self.assertEqual(self.totals(), {"ann": 1})

    def test_django_orm_runs_in_the_guards_transaction(self) -> None:
        address = self.postgres()
        for engine, where in ("postgresql", address["host"]), ("sqlite3", self.path):
            with self.subTest(engine):
                self.assertEqual(self.program("django_orm", self.name + engine, engine, where).wait(), 0)
