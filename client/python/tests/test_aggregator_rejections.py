"""Tests that a row which the database rejects stops no other, whatever the error."""

import sqlite3
import time
from contextlib import suppress
from typing import Any, List

import phonond

from .harness import until
from .test_aggregator import AggregatorCase


class RejectionsTest(AggregatorCase):
    def dead(self) -> List[bytes]:
        return sorted(record["key"] for record in self.records("dead"))

    def count(self, *keys: Any, **options: Any) -> None:
        with self.storer(**options) as views:
            views.add_many((key, {"n": 1}) for key in keys)

    def refuse_odd(self, cursor: Any, rows: List[Any]) -> None:
        if any(row["key"] == "odd" for row in rows):
            raise KeyError("odd")
        self.store(cursor, rows)

    def test_row_that_ends_the_transaction_becomes_a_dead_letter(self) -> None:
        self.sql("""CREATE TRIGGER refuse BEFORE INSERT ON views WHEN new.page = 'odd'
            BEGIN SELECT RAISE(ROLLBACK, 'an odd page'); END""")
        self.count("bad", "odd", *range(50))
        self.assertEqual((self.totals(), self.dead()), (dict.fromkeys(range(50), 1), [b"bad", b"odd"]))
        self.assertIn("an odd page", str(self.records("dead")))

    def test_row_that_fails_the_commit_becomes_a_dead_letter(self) -> None:
        self.sql("CREATE TABLE pages (page PRIMARY KEY)")
        self.sql("INSERT INTO pages VALUES ('a'), ('z')")
        self.sql("DROP TABLE views")
        self.sql("CREATE TABLE views (page PRIMARY KEY REFERENCES pages DEFERRABLE INITIALLY DEFERRED, n)")
        self.sql("INSERT INTO views VALUES ('earlier orphan', 1)")

        def connect() -> sqlite3.Connection:
            return self.connect().execute("PRAGMA foreign_keys = ON").connection
        self.count("a", "orphan", "z", connect=connect)
        self.assertEqual((self.totals(), self.dead()), ({"a": 1, "z": 1, "earlier orphan": 1}, [b"orphan"]))

    def test_generation_whose_only_row_fails_does_not_block_the_next(self) -> None:
        self.assertRaisesRegex(phonond.PendingError, "KeyError", self.count, "odd", store=self.refuse_odd)
        self.assertEqual(self.dead(), [])
        self.count("home", store=self.refuse_odd)
        self.assertEqual((self.totals(), self.dead()), ({"home": 1}, [b"odd"]))

    def test_broken_store_makes_no_dead_letters_and_gets_few_calls(self) -> None:
        sizes: List[int] = []

        def store(cursor: Any, rows: List[Any]) -> None:
            sizes.append(len(rows))
            cursor.execute("a typo")
        views = self.storer(store=store, every=0.01)
        views.add_many((key, {"n": 1}) for key in range(100))
        until(lambda: sizes.count(100) > 8)
        self.assertEqual(sizes[:8], [100, 100, 1, 1, 1, 1, 1, 100])
        self.assertLess(sizes.count(1), 5 * 4, "each attempt probes")
        self.assertRaisesRegex(phonond.PendingError, "syntax error", views.close)
        self.assertEqual(self.dead(), [])

    def test_store_that_breaks_during_the_probes_makes_no_dead_letters(self) -> None:
        def store(cursor: Any, rows: List[Any]) -> None:
            if len(rows) > 1 or self.writes:
                raise RuntimeError("broken")
            self.store(cursor, rows)
        self.assertRaisesRegex(phonond.PendingError, "broken", self.count, "a", "b", store=store)
        self.assertEqual((self.totals(), self.dead()), ({}, []))

    def test_row_that_fails_only_for_a_moment_is_no_dead_letter(self) -> None:
        self.no_probe_delay.stop()
        calls: List[float] = []

        def store(cursor: Any, rows: List[Any]) -> None:
            calls.append(time.monotonic())
            (self.refuse_odd if calls[-1] < calls[0] + 0.3 else self.store)(cursor, rows)
        with self.storer(store=store, every=0.01) as views:
            views.add_many((key, {"n": 1}) for key in ("home", "odd"))
            until(self.totals)
        calls.clear()
        self.count("home", "odd", store=store)  # in close
        self.assertEqual((self.totals(), self.dead()), ({"home": 2, "odd": 2}, []))

    def test_close_retries_only_within_its_timeout(self) -> None:
        self.no_probe_delay.stop()
        views = self.storer(store=self.refuse_odd)
        views.add_many((key, {"n": 1}) for key in ("home", "odd"))
        views.flush()
        self.assertRaises(phonond.PendingError, views.close, 1)
        self.assertEqual((self.totals(), self.dead()), ({}, []))

    def test_row_must_fail_alone_four_times_to_be_a_dead_letter(self) -> None:
        def store(cursor: Any, rows: List[Any]) -> None:
            keys = [row["key"] for row in rows]
            if keys == ["home"] or probes:  # from the control on
                probes.append(keys)
            (self.refuse_odd if probes.count(["odd"]) <= failures else self.store)(cursor, rows)
        for failures, dead in (3, []), (4, [b"odd"]):
            probes: List[List[str]] = []
            with suppress(phonond.PendingError):
                self.count("home", "odd", store=store)
            self.count()
            self.assertEqual(self.dead(), dead)

    def test_transient_error_makes_no_dead_letter(self) -> None:
        for error in TimeoutError("slow"), sqlite3.OperationalError("database or disk is full"):
            def store(cursor: Any, rows: List[Any]) -> None:
                if any(row["key"] == "odd" for row in rows):
                    raise error
                self.store(cursor, rows)
            self.assertRaisesRegex(phonond.PendingError, str(error), self.count, "home", "odd", store=store)
        self.assertEqual((self.writes, self.dead()), ({}, []))

    def test_store_that_ignores_its_cursor_is_reported_once_and_never_probed(self) -> None:
        calls: List[List[str]] = []

        def store(_: Any, rows: List[Any]) -> None:
            calls.append([row["key"] for row in rows])
            if "bad" in calls[-1]:
                raise KeyError("bad")
        views = self.storer(store=store, every=0.01)
        for count in 1, 2:
            views.add("home", {"n": 1})
            until(lambda: len(calls) == count)
        views.add_many((key, {"n": 1}) for key in ("a", "bad"))
        self.assertRaises(phonond.PendingError, views.close)
        self.assertEqual({tuple(keys) for keys in calls[2:]}, {("a", "bad")})
        [report] = [error for error in self.errors if isinstance(error, phonond.ConfigError)]
        self.assertIn("has not used its cursor", str(report))

    def test_store_that_skips_some_rows_is_not_reported(self) -> None:
        def store(cursor: Any, rows: List[Any]) -> None:
            for row in rows:
                if row["key"] != "a":
                    self.store(cursor, [row])
        self.count("a", "bad", "c", store=store)
        self.assertEqual((self.totals(), list(map(type, self.errors))), ({"c": 1}, [phonond.DeadLetterError]))

    def test_store_that_validates_before_its_first_statement_is_bisected(self) -> None:
        def store(cursor: Any, rows: List[Any]) -> None:
            if any(row["key"] == "odd" for row in rows):
                raise phonond.PermanentError("odd")
            if wanted := [row for row in rows if not row["key"].startswith("bot")]:
                self.store(cursor, wanted)
        self.count("bot1", "bot2", "odd", "z", store=store)
        self.assertEqual((self.totals(), self.dead()), ({"z": 1}, [b"odd"]))

    def test_rows_are_sorted_by_key(self) -> None:
        keys = [-10, -9, 2, 10, "", "\0", "B", b"a", "b", "é", b"\xff"]
        self.count(*reversed(keys))
        self.assertEqual(list(self.writes), keys)
