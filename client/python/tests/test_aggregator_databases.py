"""Tests Aggregator with PostgreSQL and MariaDB, through each driver and mode."""

import asyncio
import sqlite3
import uuid
from contextlib import closing
from typing import Any, Callable, Dict, List
from unittest import mock

import phonond
import phonond.asyncio
import psycopg
import psycopg.rows
import psycopg2
import pymysql
import sqlalchemy

from .databases import start_mariadb, start_postgres
from .test_aggregator import UPSERT, AggregatorCase


class DatabasesTest(AggregatorCase):
    def check(self, ways: Dict[str, Callable[[], Any]], upsert: str, rejected: List[Any]) -> None:
        """Stores rows through each way to connect. The first attempt commits, but does not tell the cluster."""
        for what, connect in ways.items():
            with self.subTest(what):
                self.name = "test." + uuid.uuid4().hex
                self.sql("DELETE FROM views")
                options = {"connect": connect, "store": lambda cursor, rows: cursor.executemany(upsert, rows)}
                with self.adder() as views:
                    views.add_many(((key, {"n": 2}) for key in ("ann", *rejected, "bób")), source="log", position=7)
                self.store_without_reporting(options)
                asyncio.run(self.store_rest(options))
                self.assertEqual(self.totals(), {"ann": 2, "bób": 2})
                self.assertEqual(len(self.records("dead")), len(rejected))

    def store_without_reporting(self, options: Dict[str, Any]) -> None:
        def crash(*_: Any) -> None:
            raise ConnectionError("before AGG.DONE")
        with self.assertRaisesRegex(phonond.PendingError, "before AGG.DONE"):
            with mock.patch("phonond._internal.aggregation.storer._Attempt._done", crash):
                self.storer(**options).close()

    async def store_rest(self, options: Dict[str, Any]) -> None:
        async with phonond.asyncio.Aggregator(self.name, {"n": "sum"}, client=self.client, **options) as views:
            self.assertEqual(await views.position("log"), 7)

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
        engine = sqlalchemy.create_engine("postgresql://", creator=lambda: psycopg2.connect(**address))
        self.addCleanup(engine.dispose)
        self.check({
            "psycopg": lambda: psycopg.connect(**address),
            "autocommit": lambda: psycopg.connect(**address, autocommit=True, row_factory=psycopg.rows.dict_row),
            "asyncio": lambda: psycopg.AsyncConnection.connect(**address),
            "psycopg2": lambda: psycopg2.connect(**address),
            "SQLAlchemy": engine.connect,
            "its pool": engine.raw_connection,
        }, "INSERT INTO views VALUES (%(key)s, %(n)s) ON CONFLICT (page) DO UPDATE SET n = views.n + excluded.n",
            ["unknown", "nul\0", "\ud800"])

    def test_mariadb(self) -> None:
        address = start_mariadb(self)
        self.use(lambda: pymysql.connect(**address))
        self.sql("CREATE TABLE views (page VARCHAR(8) PRIMARY KEY CHECK (page <> 'bad'), n BIGINT)")
        self.check({
            "pymysql": lambda: pymysql.connect(**address),
            "autocommit": lambda: pymysql.connect(**address, autocommit=True),
        }, "INSERT INTO views VALUES (%(key)s, %(n)s) ON DUPLICATE KEY UPDATE n = n + VALUES(n)",
            ["bad", "far too long"])
