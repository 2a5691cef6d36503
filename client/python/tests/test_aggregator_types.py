"""Tests Aggregator's tuples, UUIDs, dates, times and Decimals, and its options for a table."""

import decimal
import uuid
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any, List, NamedTuple
from unittest import mock
from zoneinfo import ZoneInfo

import phonond
from phonond._internal.aggregation import sender

from .test_aggregator import AggregatorCase

NAIVE = datetime(2026, 10, 25, 2, 30)
AWARE = NAIVE.replace(tzinfo=timezone.utc)


class TypesTest(AggregatorCase):
    def stored(self, fields: Any, events: List[Any]) -> List[Any]:
        """Returns the rows that store gets from another process's events, which are merged there and in the cluster."""
        rows: List[Any] = []
        with self.adder(fields) as views:
            for _ in range(2):
                views.add_many(events)
                views.flush()
        self.storer(fields, store=lambda cursor, some: (cursor.execute("SELECT 1"), rows.extend(some))).close()
        return rows

    def test_keys_reach_store_in_their_types_and_in_order(self) -> None:
        class Visit(NamedTuple):
            page: str
            count: int
        first, second = (NAIVE.replace(tzinfo=ZoneInfo("Europe/Berlin"), fold=fold) for fold in (0, 1))
        keys = [("a", 9), Visit("a", 10), ("a\0:", -1), ("b", b"", date(1, 1, 1)), ("one",), first, second,
                uuid.UUID(int=1)]
        rows = self.stored({"n": "sum"}, [(key, {"n": 1}) for key in reversed(keys)])
        want = [("a", 9), ("a", 10), *keys[2:4], "one",
                AWARE - timedelta(hours=2), AWARE - timedelta(hours=1), keys[-1]]
        self.assertEqual(repr(rows), repr([{"key": key, "n": 2} for key in want]))

    def test_counts_and_other_events_of_several_sources_add_up(self) -> None:
        """A count takes a shortcut whenever the queue is not empty, so the sender starts only at the end."""
        values = [1, -3, 2 ** 40, 0.5, 7]
        with mock.patch.object(sender, "BATCH_ROWS", 4), mock.patch.object(sender.Background, "start"):
            views = self.adder()
            for position in range(60):
                for source, at in ("a", position), ("a", position), ("b", 100 + position):  # the second is a repetition
                    views.add(f"k{position % 6}", {"n": values[position % 5]}, source=source, position=at)
                views.add(f"k{position % 6}", {"n": 1})
            for position in range(60, 90):
                views.add(f"k{position % 6}", {"n": 1}, source="a", position=position)
            self.assertRaisesRegex(ValueError, "add_many", views.add, "k5", {"n": 2}, source="a", position=89)
            self.assertRaisesRegex(ValueError, "needs a source", views.add, "k5", {"n": 1}, position=90)
            self.assertRaisesRegex(TypeError, "not bool", views.add, "k5", {"n": True})
        self.assertEqual((views.position("a"), views.position("b")), (89, 159))
        views.close()
        self.storer().close()
        self.assertEqual(self.totals(), {f"k{i}": 4 * sum(values) + 15 for i in range(6)})

    def test_decimals_are_exact_in_any_context(self) -> None:
        fields = {"sum": "sum", "min": "min", "max": "max", "last": "last"}
        values = [Decimal("1E+40"), 1, Decimal("-1E-30")]
        with decimal.localcontext(decimal.Context(prec=2, capitals=0)):
            [row] = self.stored(fields, [("k", dict.fromkeys(fields, value)) for value in values])
        total = Decimal("2" + "0" * 39 + "1." + "9" * 29 + "8")
        self.assertEqual(row, {"key": "k", "sum": total, "min": values[2], "max": values[0], "last": values[2]})

    def test_decimal_sum_that_outgrows_a_cell_is_a_dead_letter(self) -> None:
        rows = self.stored({"n": "sum"}, [("k", {"n": Decimal("9" * 100)})] * 2 + [("other", {"n": 1})])
        self.assertIn({"key": "other", "n": 2}, rows)
        self.assertTrue(self.records("dead"))

    def test_bad_input_raises_and_changes_nothing(self) -> None:
        fields = {"n": "sum", "seen": "max", "top": "max"}
        self.sql("CREATE TABLE t (who, hour, n, seen, top, PRIMARY KEY (who, hour))")
        good = "ann", AWARE
        with self.storer(fields, store=None, table="t", key=("who", "hour")) as views:
            # Refused events must not decide the kinds.
            self.assertRaises(ValueError, views.add, (1, NAIVE), {"seen": NAIVE}, position=1)
            self.assertRaisesRegex(TypeError, "naive", views.add_many, [((1, NAIVE), {}), ((1, AWARE), {})])
            views.add(good, {"n": 0.5, "seen": AWARE, "top": 1})
            for key, values, error in [
                ("ann", {}, r"parts \(who, hour\)"),
                ((*good, 1), {}, "must have the parts"),
                ((), {}, "the parts"),
                (("ann", NAIVE), {}, "'hour' is a naive time, but has been an aware time"),
                (("ann", 1), {}, "'hour' is an integer"),
                ((1, AWARE), {}, "'who' is an integer, but has been text"),
                ((None, AWARE), {}, "not NoneType"),
                ((("a", "b"), AWARE), {}, "not tuple"),
                ((Decimal(1), AWARE), {}, "not Decimal"),
                (("x" * 70_000, AWARE), {}, "at most"),
                (("ann", datetime.min.replace(tzinfo=timezone(timedelta(hours=1)))), {}, "years 1 to 9999"),
                (good, {"seen": NAIVE}, "'seen' is a naive time"),
                (good, {"seen": 1}, "'seen' is an integer"),
                (good, {"seen": AWARE.date()}, "is a date"),
                (good, {"top": AWARE}, "has been an integer"),
                (good, {"n": Decimal(1)}, "has been a float"),
                (good, {"n": AWARE}, "not datetime"),
                (good, {"top": Decimal("NaN")}, "finite"),
                (good, {"top": Decimal("-Infinity")}, "finite"),
                (good, {"top": Decimal("1E+999999999")}, "100 characters"),
                (good, {"top": uuid.uuid4()}, "not UUID"),
            ]:
                with self.assertRaisesRegex((TypeError, ValueError), error):
                    views.add(key, {"n": 1, **values})
            self.assertRaisesRegex(TypeError, "must have the parts", views.get, "ann")
            self.assertEqual(views.get(good), {"n": 0.5, "seen": AWARE, "top": 1})
        self.assertEqual(len(self.sql("SELECT * FROM t")), 1)

    def test_options_that_do_not_go_together_are_refused(self) -> None:
        table = {"connect": self.connect, "table": "views", "key": "page"}
        for options, error in [
            ({"store": self.store}, "not both"),
            ({"connect": None}, "needs connect"),
            ({"key": None}, "each other"),
            ({"table": None}, "each other"),
            ({"table": "a.b.c"}, "such as"),
            ({"key": ()}, "one or more"),
            ({"key": ("a", "a")}, "different"),
            ({"key": "n"}, "both a field"),
            ({"store": True}, "a function"),
        ]:
            self.assertRaisesRegex(phonond.ConfigError, error, self.adder, **{**table, **options})
        with self.storer() as views:
            self.assertRaisesRegex(phonond.ConfigError, "get needs", views.get, "home")
