"""Tests Aggregator with the pools, engines and models that applications have.

Pools have one place, so that a connection that is kept or lost stops the test.
"""

import asyncio
import inspect
import json
import sqlite3
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing, suppress
from functools import partial
from typing import Any, AsyncIterator, Awaitable, Callable, Dict, List

import asyncpg
import django
import phonond
import phonond.asyncio
import psycopg
import psycopg_pool
import pymysql
import sqlalchemy
import sqlalchemy.orm
from phonond._internal.aggregation.errors import Scope, lacks_table, scope_of
from phonond._internal.aggregation.session import Session
from phonond._internal.aggregation.waiter import Waiter
from sqlalchemy.ext.asyncio import create_async_engine

from .databases import driver, require, start_mysql, start_postgres
from .harness import TIMEOUT, until
from .test_aggregator import AggregatorCase

Connect = Callable[[], Any]
KEY = "ann's 100%"
ONE_PLACE = {"pool_size": 1, "max_overflow": 0}


class Bill(sqlalchemy.orm.declarative_base()):
    __tablename__ = "bills"
    __table_args__ = (sqlalchemy.CheckConstraint("n > 0"),)
    id = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)
    tenant = sqlalchemy.Column(sqlalchemy.String(20), nullable=False, unique=True)
    n = sqlalchemy.Column(sqlalchemy.Integer, nullable=False)


def run(test: Awaitable[None]) -> None:
    """In debug mode, the loop refuses calls from other threads."""
    asyncio.run(asyncio.wait_for(test, 3 * TIMEOUT), debug=True)


class PoolCase(AggregatorCase):
    """Has the table of Bill. The tests of a class share a server."""

    address: Dict[str, Any]

    @classmethod
    def start(cls, server: Callable[[unittest.TestCase], Dict[str, Any]]) -> None:
        owner = unittest.TestCase()
        cls.addClassCleanup(owner.doCleanups)
        cls.address = server(owner)

    def url(self, name: str = "") -> str:
        raise NotImplementedError

    def kill(self) -> None:
        """Has the server close all connections."""

    def setUp(self) -> None:
        super().setUp()
        self.admin = sqlalchemy.create_engine(self.url(), poolclass=sqlalchemy.pool.NullPool)
        Bill.metadata.create_all(self.admin)

    def query(self, statement: str) -> List[Any]:
        with self.admin.begin() as db:
            result = db.exec_driver_sql(statement)
            return list(map(tuple, result)) if result.returns_rows else []

    def options(self, connect: Connect, **options: Any) -> Dict[str, Any]:
        return {"name": self.name, "fields": {"n": "sum"}, "connect": connect, "client": self.app, "every": 3600,
                "on_error": self.errors.append, "table": "bills", "key": "tenant", **options}

    async def meter(self, connect: Connect, probe: Any = lambda: None, cursor: bool = True, gets: int = 10) -> None:
        """Gets and stores. probe is the application's use of its pool, whose result must not change."""
        async def probed() -> Any:
            result = probe()
            return await result if inspect.isawaitable(result) else result
        self.name += "+"
        self.errors.clear()
        self.query("DELETE FROM bills")
        self.query("DROP TABLE IF EXISTS phonond_aggregators")
        before = await probed()
        async with phonond.asyncio.Aggregator(**self.options(connect, store=False)) as reader:
            for total in 1, 2:
                await reader.add_many([(KEY, {"n": 1}), ("bad", {"n": -1})])
                self.assertEqual(await asyncio.gather(*(reader.get(KEY) for _ in range(gets))), [{"n": total}] * gets)
                self.assertEqual(await probed(), before)
                async with phonond.asyncio.Aggregator(**self.options(connect)):
                    pass
                self.assertEqual(await probed(), before)
            self.kill()
            self.assertEqual(await reader.get(KEY), {"n": 2})
        if cursor:
            def store(cursor: Any, rows: List[Any]) -> Any:
                return cursor.execute(f"UPDATE bills SET n = n + {rows[0]['n']}")
            async with phonond.asyncio.Aggregator(**self.options(connect, table=None, key=None, store=store)) as bills:
                await bills.add(KEY, {"n": 1})
        self.assertEqual(await probed(), before)
        self.assertEqual(self.query("SELECT tenant, n FROM bills"), [(KEY, 2 + cursor)])
        errors = [error for error in self.errors if "pool exhausted" not in str(error)]  # Oracle's pool never waits
        self.assertEqual(list(map(type, errors)), [phonond.DeadLetterError] * 2, errors)

    def check_driver(self, connect: Connect, cursor: bool = True) -> None:
        run(self.meter(connect, cursor=cursor))
        with closing(Waiter(None, TIMEOUT)) as wait, closing(Session(connect, wait, reads=True)) as session:
            def failure(statement: str) -> Any:
                with self.assertRaises(Exception) as raised:
                    session.execute(statement)
                return raised.exception, session.dialect
            self.assertTrue(lacks_table(*failure("SELECT * FROM missing")))
            self.assertIs(scope_of(*failure("UPDATE bills SET n = -1")), Scope.ROW)
            self.kill()
            for _ in "the statement that notices", "the next one":
                error = failure("SELECT 1")
                self.assertIs(scope_of(*error), Scope.GENERAL, error)

    def check_engine(self, name: str, settings: str, **options: Any) -> None:
        engine = sqlalchemy.create_engine(self.url(name), **ONE_PLACE, **options)
        self.addCleanup(engine.dispose)

        def probe() -> Any:
            with engine.connect() as db:
                return db.exec_driver_sql(settings).all()
        run(self.meter(engine.connect, probe))

    async def check_async_engine(self, name: str, settings: str, **options: Any) -> None:
        engine = create_async_engine(
            self.url(name), poolclass=sqlalchemy.pool.AsyncAdaptedQueuePool, **ONE_PLACE, **options)

        async def probe() -> Any:
            async with engine.connect() as db:
                return (await db.exec_driver_sql(settings)).all()
        try:
            for connect in engine.connect, engine.begin, engine.raw_connection:
                self.assert_refused(connect, "use phonond.asyncio.Aggregator")
                await self.meter(connect, probe, cursor=name != "asyncpg")
        finally:
            await engine.dispose()

    def check_django(self, engine: str, **database: Any) -> None:
        self.name += "+"
        database["ENGINE"] = "django.db.backends." + engine
        with tempfile.TemporaryDirectory() as directory:
            self.assertEqual(self.program("django_migrated", self.name, directory, json.dumps(database)).wait(), 0)

    def assert_refused(self, connect: Connect, error: str) -> None:
        with phonond.Aggregator(**self.options(connect, store=False)) as bills:
            self.assertRaisesRegex(phonond.ConfigError, error, bills.get, KEY)


class SqliteTest(PoolCase):
    def url(self, name: str = "pysqlite") -> str:
        return f"sqlite+{name}:///{self.path}"

    def test_engines_of_sqlite(self) -> None:
        self.check_engine("pysqlite", "PRAGMA synchronous", poolclass=sqlalchemy.pool.QueuePool,
                          creator=lambda: sqlite3.connect(self.path, check_same_thread=False))
        run(self.check_async_engine("aiosqlite", "PRAGMA synchronous"))

    def test_django_migrations_on_sqlite(self) -> None:
        self.check_django("sqlite3", NAME=self.path)

    def test_blocked_loop_acquires_nothing_after_the_timeout(self) -> None:
        async def test() -> None:
            place, wait = asyncio.Lock(), Waiter(asyncio.get_running_loop(), 0.01)
            others = asyncio.all_tasks()
            with ThreadPoolExecutor() as thread:
                self.assertIsNotNone(thread.submit(wait.acquire, place.acquire()).exception())
            await asyncio.sleep(0)  # the loop creates the task
            await asyncio.wait(asyncio.all_tasks() - others)
            self.assertFalse(place.locked())
        run(test())


class PostgresTest(PoolCase):
    SETTINGS = "SELECT name, setting FROM pg_settings"

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.start(start_postgres)

    def url(self, name: str = "psycopg2") -> str:
        return f"postgresql+{name}://postgres@/postgres?host={self.address['host']}"

    def kill(self) -> None:
        until(lambda: not self.query("""SELECT pg_terminate_backend(pid) FROM pg_stat_activity
            WHERE pid <> pg_backend_pid() AND backend_type = 'client backend'"""))

    def test_drivers_of_postgres(self) -> None:
        for connect in psycopg.connect, psycopg.AsyncConnection.connect, driver(self, "psycopg2").connect:
            self.check_driver(partial(connect, **self.address))
        self.check_driver(partial(asyncpg.connect, host=self.address["host"], user="postgres"), cursor=False)

    def test_pg8000(self) -> None:
        path = self.address["host"] + "/.s.PGSQL.5432"
        self.check_driver(partial(driver(self, "pg8000.dbapi").connect, "postgres", unix_sock=path))

    def test_engines_of_psycopg2_and_asyncpg(self) -> None:
        self.check_engine("psycopg2", self.SETTINGS)
        for ping in False, True:
            run(self.check_async_engine("asyncpg", self.SETTINGS, pool_pre_ping=ping))

    def test_engines_of_psycopg(self) -> None:
        driver(self, "sqlalchemy.dialects.postgresql.psycopg")
        self.check_engine("psycopg", self.SETTINGS)
        run(self.check_async_engine("psycopg", self.SETTINGS))

    def test_pool_of_psycopg(self) -> None:
        def probe() -> Any:
            with pool.connection() as db:
                return db.autocommit, db.prepare_threshold, db.execute(self.SETTINGS).fetchall()
        with psycopg_pool.ConnectionPool(kwargs=self.address, min_size=1) as pool:
            for wrong in lambda: pool, lambda: self.admin, sqlalchemy.orm.sessionmaker(self.admin):
                self.assert_refused(wrong, "one of psycopg, .* engine.connect, or a pool's getconn")
            for connect in pool.connection, pool.getconn:
                run(self.meter(connect, probe))

    def test_async_pool_of_psycopg(self) -> None:
        async def test() -> None:
            async def probe() -> Any:
                async with pool.connection() as db:
                    return db.autocommit, db.prepare_threshold, await (await db.execute(self.SETTINGS)).fetchall()
            async with psycopg_pool.AsyncConnectionPool(kwargs=self.address, min_size=1, open=False) as pool:
                for connect in pool.connection, pool.getconn:
                    await self.meter(connect, probe)
        run(test())

    def test_pool_of_asyncpg(self) -> None:
        async def test() -> None:
            async with asyncpg.create_pool(host=self.address["host"], user="postgres", min_size=1, max_size=1) as pool:
                self.assert_refused(pool.acquire, "use phonond.asyncio.Aggregator")
                await self.meter(pool.acquire, lambda: pool.fetch(self.SETTINGS), cursor=False)

                session = await asyncio.to_thread(Session, pool.acquire, Waiter(asyncio.get_running_loop(), TIMEOUT))
                session.connection._protocol.abort()  # as asyncpg does after a protocol error
                await asyncio.to_thread(session.close)
                self.assertEqual(await pool.fetchval("SELECT 1"), 1)
        run(test())

    def test_django_migrations_on_postgres(self) -> None:
        self.check_django("postgresql", NAME="postgres", USER="postgres", HOST=self.address["host"])

    def test_django_keeps_all_places_of_its_pool(self) -> None:
        require(self, django.VERSION >= (5, 1), "Django 5.1")
        for user, pool in ("postgres", True), ("from the pool", {"min_size": 1}):
            self.check_django(
                "postgresql", NAME="postgres", USER=user, HOST=self.address["host"], OPTIONS={"pool": pool})


class MysqlTest(PoolCase):
    SETTINGS = """SHOW VARIABLES WHERE variable_name IN ('autocommit', 'wait_timeout', 'sql_mode', 'sql_notes',
        'time_zone', 'tx_isolation', 'transaction_isolation', 'default_storage_engine')"""
    OWN = {"init_command": "SET wait_timeout = 1234, time_zone = '+03:00'"}

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.start(start_mysql)

    def url(self, name: str = "pymysql") -> str:
        return f"mysql+{name}://root@/test?unix_socket={self.address['unix_socket']}"

    def kill(self) -> None:
        others = "SELECT id FROM information_schema.processlist WHERE db = 'test' AND id <> connection_id()"
        with closing(pymysql.connect(**self.address)) as db, db.cursor() as cursor:
            cursor.execute(others)
            for other, in cursor.fetchall():
                with suppress(pymysql.OperationalError):  # it has ended by itself
                    cursor.execute(f"KILL {other}")
            until(lambda: not cursor.execute(others))

    def test_pymysql(self) -> None:
        self.check_driver(partial(pymysql.connect, **self.address))
        self.check_engine("pymysql", self.SETTINGS, connect_args=self.OWN)

    def test_mysqlclient_and_django_migrations(self) -> None:
        self.check_driver(partial(driver(self, "MySQLdb").connect, **self.address))
        self.check_engine("mysqldb", self.SETTINGS, connect_args=self.OWN)
        self.check_django("mysql", NAME="test", HOST=self.address["unix_socket"])

    def test_aiomysql_and_its_engine(self) -> None:
        self.check_driver(partial(driver(self, "aiomysql").connect, unix_socket=self.address["unix_socket"], db="test"))
        run(self.check_async_engine("aiomysql", self.SETTINGS, connect_args=self.OWN))

    def test_pool_of_aiomysql(self) -> None:
        create_pool = driver(self, "aiomysql").create_pool

        async def test() -> None:
            async def wrapped() -> Any:
                return await pool.acquire()

            @asynccontextmanager
            async def managed() -> AsyncIterator[Any]:
                async with pool.acquire() as db:
                    yield db

            async def probe() -> Any:
                async with pool.acquire() as db, db.cursor() as cursor:
                    await cursor.execute(self.SETTINGS)
                    return await cursor.fetchall()
            async with create_pool(1, 1, unix_socket=self.address["unix_socket"], db="test", **self.OWN) as pool:
                self.assert_refused(pool.acquire, "use phonond.asyncio.Aggregator")
                for connect in pool.acquire, wrapped, managed:
                    await self.meter(connect, probe)

                wait = Waiter(asyncio.get_running_loop(), TIMEOUT)
                session = await asyncio.to_thread(Session, pool.acquire, wait)
                waiting = asyncio.create_task(probe())
                self.kill()
                await asyncio.to_thread(session.close)
                await waiting
        run(test())

    def test_oracles_connector(self) -> None:
        connect = partial(driver(self, "mysql.connector").connect, **self.address, user="root")
        self.check_engine("mysqlconnector", self.SETTINGS, connect_args=self.OWN)
        for what, each in {
            "C": connect,
            "pure": partial(connect, use_pure=True, autocommit=True),
            "asyncio": partial(driver(self, "mysql.connector.aio").connect, **self.address, user="root"),
        }.items():
            with self.subTest(what):
                self.check_driver(each)

    def test_oracles_connector_that_raises_on_warnings(self) -> None:
        connect = driver(self, "mysql.connector").connect
        run(self.meter(partial(connect, **self.address, user="root", raise_on_warnings=True)))

    def test_pool_of_oracles_connector(self) -> None:
        pool = driver(self, "mysql.connector.pooling").MySQLConnectionPool(
            1, "test", pool_reset_session=False, **self.address, user="root", **self.OWN)

        def probe() -> Any:
            with pool.get_connection() as db, db.cursor() as cursor:
                cursor.execute(self.SETTINGS)
                return cursor.fetchall()
        run(self.meter(pool.get_connection, probe, gets=1))
        with pool.get_connection(), phonond.Aggregator(**self.options(pool.get_connection, store=False)) as bills:
            self.assertRaisesRegex(phonond.NotAppliedError, "exhausted", bills.get, KEY)

    def test_async_pool_of_oracles_connector(self) -> None:
        pooling = driver(self, "mysql.connector.aio.pooling")

        async def test() -> None:
            async def probe() -> Any:
                async with await pool.get_connection() as db, await db.cursor() as cursor:
                    await cursor.execute(self.SETTINGS)
                    return await cursor.fetchall()
            pool = pooling.MySQLConnectionPool(1, "test", **self.address, user="root", **self.OWN)
            await pool.initialize_pool()
            await self.meter(pool.get_connection, probe, gets=1)
            await pool.close_pool()
        run(test())
