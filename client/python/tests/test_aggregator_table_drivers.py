"""Tests Aggregator's table and get through each driver and pool."""

import asyncio
import sqlite3
from contextlib import closing
from decimal import Decimal
from typing import Any, Callable, List

import aiosqlite
import asyncpg
import phonond
import phonond.asyncio
import psycopg
import psycopg.rows
import psycopg2
import psycopg2.pool
import psycopg_pool
import pymysql
import sqlalchemy

from .databases import start_mysql, start_pgbouncer
from .harness import until
from .test_aggregator_table import HOUR, USAGE, PostgresCase, TableCase

KEY = "ann's 100%", HOUR


class Drivers(TableCase):
    """Its methods store twice, with a dead letter, and get the total throughout."""

    cost: Any = Decimal("0.0004")

    def options(self, connect: Callable[[], Any]) -> Any:
        self.name += "+"
        self.errors.clear()
        self.sql("DELETE FROM t")
        return {"connect": connect, "table": "t", "key": ("who", "hour"), "client": self.app, "every": 3600,
                "on_error": self.errors.append}

    def create(self, text: str, time: str, cost: str) -> None:
        self.anew(f"who {text}, hour {time}, calls BIGINT CHECK (calls > 0), cost {cost}, seen {time}, "
                  "PRIMARY KEY (who, hour)")

    def event(self, times: int = 1) -> Any:
        return {"calls": times, "cost": self.cost * times, "seen": HOUR}

    def meter(self, connect: Callable[[], Any]) -> None:
        options = self.options(connect)
        for done in 0, 1:
            with phonond.Aggregator(self.name, USAGE, **options) as usage:
                for _ in range(7):  # psycopg would prepare the statement
                    self.assertEqual(usage.get(KEY), self.event() if done else None)
                usage.add_many([(KEY, self.event()), (("bad", HOUR), self.event(-1))])
                self.assertEqual(usage.get(KEY), self.event(done + 1))
        self.assert_stored()

    async def meter_in_loop(self, connect: Callable[[], Any]) -> None:
        options = self.options(connect)
        for done in 0, 1:
            async with phonond.asyncio.Aggregator(self.name, USAGE, **options) as usage:
                await usage.add_many([(KEY, self.event()), (("bad", HOUR), self.event(-1))])
                totals = await asyncio.gather(*(usage.get(KEY) for _ in range(12)))
                self.assertEqual(totals, [self.event(done + 1)] * 12)
        self.assert_stored()

    def assert_stored(self) -> None:
        self.assertEqual(self.sql("SELECT calls FROM t"), [(2,)])
        self.assertEqual(list(map(type, self.errors)), [phonond.DeadLetterError] * 2)


class SqliteTest(Drivers):
    cost = 4

    def test_each_driver(self) -> None:
        self.create("TEXT", "TIMESTAMP", "INTEGER")
        self.meter(lambda: sqlite3.connect(self.path, isolation_level=None, detect_types=sqlite3.PARSE_DECLTYPES))
        asyncio.run(self.meter_in_loop(lambda: aiosqlite.connect(self.path)))

    def test_django_finds_the_rows(self) -> None:
        for use_tz in "1", "":
            self.assertEqual(self.program("django_table", self.name + use_tz, "sqlite3", self.path, use_tz).wait(), 0)


class MysqlTest(Drivers):
    def connect(self) -> Any:
        return pymysql.connect(**self.address)

    def test_each_driver(self) -> None:
        self.address = start_mysql(self)
        self.create("VARCHAR(20)", "TIMESTAMP", "DECIMAL(20, 4)")
        self.meter(lambda: pymysql.connect(**self.address, cursorclass=pymysql.cursors.DictCursor))

        self.sql("SET GLOBAL time_zone = '+03:00'")
        engine = sqlalchemy.create_engine("mysql+pymysql://", creator=self.connect, pool_size=1, max_overflow=0)
        self.addCleanup(engine.dispose)
        self.meter(engine.connect)
        with phonond.Aggregator(self.name, USAGE, **self.options(engine.connect), store=False) as usage:
            self.assertIsNone(usage.get(KEY))
        with engine.connect() as given_back:
            settings = given_back.exec_driver_sql("SELECT @@time_zone, @@autocommit").one()
            given_back.exec_driver_sql("SET TRANSACTION READ WRITE")  # it fails inside a transaction
        self.assertEqual(tuple(settings), ("+03:00", 0))

        program = self.program("django_table", self.name + "d", "mysql", self.address["unix_socket"], 1)
        self.assertEqual(program.wait(), 0)


class PostgresTest(Drivers, PostgresCase):
    def setUp(self) -> None:
        super().setUp()
        self.create("text", "timestamptz", "numeric")

    def test_each_driver(self) -> None:
        address = self.address
        bouncer = start_pgbouncer(self, {name: address[name] for name in ("host", "user", "dbname")})
        for what, connect in {
            "dicts": lambda: psycopg.connect(**address, autocommit=True, row_factory=psycopg.rows.dict_row),
            "psycopg2": lambda: psycopg2.connect(**address),
            "context manager": lambda: closing(psycopg2.connect(**address)),
            "PgBouncer": lambda: psycopg.connect(**bouncer),
            "asyncpg without a loop": lambda: asyncpg.connect(host=address["host"], user="postgres"),
        }.items():
            with self.subTest(what):
                self.meter(connect)
        with psycopg.connect(**bouncer) as shared:
            self.assertEqual(shared.execute("SELECT name FROM pg_prepared_statements").fetchall(), [])
        asyncio.run(self.meter_in_loop(lambda: psycopg.AsyncConnection.connect(**address)))
        asyncio.run(self.meter_with_asyncpg())
        for use_tz in "1", "":
            program = self.program("django_table", self.name + "d" + use_tz, "postgresql", address["host"], use_tz)
            self.assertEqual(program.wait(), 0)

    async def meter_with_asyncpg(self) -> None:
        address = {"host": self.address["host"], "user": "postgres"}
        await self.meter_in_loop(lambda: asyncpg.connect(**address))
        async with asyncpg.create_pool(**address, min_size=2, max_size=2) as pool:
            await self.meter_in_loop(pool.acquire)
            self.assertEqual(pool.get_idle_size(), 2)

    def test_get_borrows_from_a_pool_and_gives_back_what_it_got(self) -> None:
        old = psycopg2.pool.ThreadedConnectionPool(1, 2, **self.address)
        self.addCleanup(old.closeall)
        new = psycopg_pool.ConnectionPool(kwargs=self.address, min_size=1, timeout=20)
        self.addCleanup(new.close)
        engine = sqlalchemy.create_engine(
            "postgresql+psycopg2://", creator=lambda: psycopg2.connect(**self.address), pool_size=1, max_overflow=0)
        self.addCleanup(engine.dispose)

        def backends() -> List[Any]:
            return self.sql("SELECT pid, state FROM pg_stat_activity WHERE query LIKE 'SELECT (SELECT generation%'")
        for connect in old.getconn, new.getconn, new.connection, engine.connect, engine.raw_connection:
            self.meter(connect)
            with phonond.Aggregator(self.name, USAGE, **self.options(connect) | {"store": False}) as usage:
                self.assertIsNone(usage.get(KEY))
                before = backends()
                self.assertIsNone(usage.get(KEY))
            until(lambda: before and backends() == before, "the same connections, which are still open")
        with new.connection() as given_back:
            self.assertEqual((given_back.autocommit, given_back.prepare_threshold), (False, 5))
        self.assertFalse(old.getconn().autocommit)
