"""Tests that SQLite commits the guard and the rows together and durably, or that the worker refuses."""

import sqlite3
import sys
from typing import Any, List

import phonond

from .test_aggregator import AggregatorCase

GUARD = ("CREATE TABLE other.phonond_aggregators "
         "(db INTEGER, name TEXT, generation BIGINT, positions TEXT, PRIMARY KEY (db, name))")


class JournalsTest(AggregatorCase):
    """The attached database other has the table far."""

    def setUp(self) -> None:
        self.statements: List[str] = []
        self.options: Any = {}
        self.mode = "rwc"
        self.factory: Any = sqlite3.Connection
        super().setUp()
        self.sql("CREATE TABLE other.far (page TEXT PRIMARY KEY, n INTEGER)")

    def connect(self) -> sqlite3.Connection:
        connection = sqlite3.connect(self.path, timeout=60, uri=True, factory=self.factory)
        connection.execute("ATTACH ? AS other", [f"file:{self.path}.other?mode={self.mode}"])
        for statement in self.statements:
            connection.execute(statement)
        for name, value in self.options.items():
            setattr(connection, name, value)
        return connection

    def store_far(self, cursor: Any, rows: Any) -> None:
        cursor.executemany("INSERT INTO far VALUES (:key, :n)", rows)

    def count(self, **options: Any) -> None:
        with self.storer(**options) as views:
            views.add("a", {"n": 1})

    def assert_refused_until_mended(self, pragma: str, error: str, **options: Any) -> None:
        self.statements = [f"PRAGMA {pragma}"]
        self.assertRaisesRegex(phonond.PendingError, error, self.count, **options)
        self.assertEqual(self.sql("SELECT * FROM far"), [])
        self.statements = []
        self.sql("PRAGMA journal_mode = DELETE")
        self.storer(**options).close()
        self.assertEqual(self.sql("SELECT * FROM far"), [("a", 1)])
        self.sql("DELETE FROM far")

    def assert_unsafe_modes_are_refused(self, **options: Any) -> None:
        for pragma, error in [
            ("other.journal_mode = WAL", "atomically.*journal_mode=DELETE"),
            ("main.journal_mode = WAL", "atomically.*journal_mode=DELETE"),
            ("main.journal_mode = MEMORY", "journal_mode=MEMORY"),
            ("other.journal_mode = MEMORY", "journal_mode=MEMORY"),
            ("other.journal_mode = OFF", "journal_mode=OFF"),
        ]:
            with self.subTest(pragma):
                self.assert_refused_until_mended(pragma, error, **options)

    def test_table_waits_while_a_crash_could_part_it_from_the_guard(self) -> None:
        self.assert_unsafe_modes_are_refused(store=None, table="far", key="page")

    def test_store_waits_while_a_crash_could_part_its_rows_from_the_guard(self) -> None:
        self.assert_unsafe_modes_are_refused(store=self.store_far)

    def test_attached_database_may_have_wal_if_it_has_the_guard_too(self) -> None:
        self.sql(GUARD)
        self.sql("PRAGMA journal_mode = WAL")
        self.count(store=None, table="other.far", key="page")
        self.assertEqual(self.sql("SELECT * FROM far"), [("a", 1)])

    def test_store_may_read_a_database_that_is_attached_read_only(self) -> None:
        self.sql("PRAGMA journal_mode = WAL")
        self.mode = "ro"
        self.count()
        self.assertEqual(self.totals(), {"a": 1})

    def test_each_database_is_synchronous_only_during_the_transaction(self) -> None:
        def levels(connection: Any) -> List[int]:
            return [connection.execute(f"PRAGMA {schema}.synchronous").fetchone()[0] for schema in ("main", "other")]

        during, after = [], []

        def store(cursor: Any, rows: Any) -> None:
            during.append(levels(cursor))
            self.store(cursor, rows)

        class Watched(sqlite3.Connection):
            def close(self) -> None:
                after.append(levels(self))
                super().close()

        self.factory = Watched
        self.statements = ["PRAGMA main.synchronous = FULL", "PRAGMA other.synchronous = OFF"]
        for self.options in [{}, {"autocommit": False}] if sys.version_info >= (3, 12) else [{}]:
            self.count(store=store)
            self.assertEqual((during.pop(), after.pop()), ([3, 3], [2, 0]))
