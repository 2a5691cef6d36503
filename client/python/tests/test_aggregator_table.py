"""Tests Aggregator's table and get, with each database."""

import os
import sqlite3
import threading
import uuid
from contextlib import closing
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any, Dict, List
from unittest import mock

import phonond
import psycopg
import pymysql
from phonond._internal.aggregation.table.totals import Totals

from .databases import ORACLE, start_mysql, start_postgres
from .harness import until
from .test_aggregator import AggregatorCase

HOUR = datetime(2026, 3, 29, 1, tzinfo=timezone.utc)
EAST = timezone(timedelta(hours=5, minutes=30))
USAGE = {"calls": "sum", "cost": "sum", "seen": "max"}


class TableCase(AggregatorCase):
    """Has the table counts (page, n)."""

    TEXT = "TEXT"
    BYTES = "BLOB"
    UUID = "TEXT"
    AWARE = "TEXT"
    NAIVE = "TEXT"

    def setUp(self) -> None:
        self.address: Dict[str, Any] = {}
        super().setUp()
        self.start()
        self.sql(f"CREATE TABLE counts (page {self.TEXT} PRIMARY KEY, n BIGINT)")

    def start(self) -> None:
        """Starts the database's server."""

    def sql(self, statement: str) -> List[Any]:
        with closing(self.connect() if self.address else sqlite3.connect(self.path, timeout=60)) as db:
            cursor = db.cursor()
            cursor.execute(statement)
            rows = list(cursor.fetchall()) if cursor.description else []
            db.commit()
            return rows

    def totals(self) -> Dict[Any, int]:
        return dict(self.sql("SELECT page, n FROM counts"))

    def table(self, fields: Any = None, **options: Any) -> phonond.Aggregator:
        aggregator = self.storer(fields, **{"store": None, "table": "counts", "key": "page", **options})
        if aggregator._totals:
            self.addCleanup(aggregator._totals.close)
        return aggregator

    def anew(self, columns: str = "") -> None:
        """Goes on with another aggregator, and with the table t."""
        self.name = "test." + uuid.uuid4().hex
        self.errors.clear()
        self.sql("DROP TABLE IF EXISTS t")
        if columns:
            self.sql(f"CREATE TABLE t ({columns})")

    def assert_round_trip(self, key: Any, /, events: List[Dict[str, Any]], want: Any, **options: Any) -> None:
        """Stores each event on its own. The total must be the same before and after the last is stored."""
        for event in events:
            with self.table(**options) as writer:
                writer.add(key, event)
                before = writer.get(key)
        with self.table(**options, store=False) as reader:
            for got in before, reader.get(key):
                self.assertEqual(got, want)
                self.assertEqual(list(map(type, got.values())), list(map(type, want.values())))
        self.assertEqual(self.errors, [])

    def assert_refused(self, columns: str, key: Any, value: Any, error: str, operator: str = "last") -> None:
        with self.subTest(columns, key=repr(key), value=repr(value)):
            self.anew(columns)
            with self.adder({"v": operator}) as other:  # it does not know the table, so add refuses nothing
                other.add(key, {"v": value})
            views = self.table({"v": operator}, table="t", key="k")
            self.assertRaisesRegex(phonond.ConfigError, error, views.get, key)
            self.assertRaisesRegex(phonond.PendingError, error, views.close)
            self.assertEqual(self.records("dead"), [])
            self.assertEqual(self.sql("SELECT * FROM t"), [])


class EachDatabase:
    """The tests for every database. Each check is a subtest, because a server takes a while to start."""

    def test_get_refuses_a_table_that_a_deleted_aggregator_has_written(self) -> None:
        with self.table() as writer:
            writer.add("/", {"n": 1}, source="log", position=1)
        self.client.execute("DEL", *self.client.execute("KEYS", f"*{self.name}*"))
        with self.table(store=False) as reader:
            reader.add("/", {"n": 1}, source="log", position=1)
            with self.assertRaisesRegex(phonond.MismatchError, "may count twice"):
                reader.get("/")

    def test_table(self: Any) -> None:
        for name in dir(self):
            if name.startswith("check_"):
                with self.subTest(name):
                    self.anew()
                    self.sql("DELETE FROM counts")
                    getattr(self, name)()

    def check_each_type_is_the_same_before_and_after_it_is_stored(self: Any) -> None:
        key = "it's \"a\" \\ {b}, 100%s?", b"\0\xff", -7, uuid.uuid4(), date(1999, 12, 31), HOUR.astimezone(EAST)
        self.anew(f"a {self.TEXT}, b {self.BYTES}, c BIGINT, d {self.UUID}, e DATE, f {self.AWARE}, n BIGINT, "
                  f"x DOUBLE PRECISION, low {self.NAIVE}, high {self.AWARE}, day DATE, who {self.UUID}, "
                  f"what {self.TEXT}, raw {self.BYTES}, never BIGINT, UNIQUE (f, e, d, c, b, a)")
        fields = {"n": "sum", "x": "sum", "low": "min", "high": "max", "day": "max", "who": "last", "what": "last",
                  "raw": "last", "never": "min"}
        first = {"n": 2 ** 62, "x": 0.5, "low": datetime(2026, 1, 1), "high": HOUR, "day": date(2026, 1, 2),
                 "who": uuid.uuid4(), "what": "old", "raw": b"\\\0"}
        later = HOUR + timedelta(microseconds=1)
        second = {"n": 1, "x": 2, "low": datetime(2026, 1, 1, 0, 0, 0, 1), "high": later.astimezone(EAST),
                  "day": date(2026, 1, 1), "what": "NULL"}
        want = {**first, "n": 2 ** 62 + 1, "x": 2.5, "high": later, "what": "NULL", "never": None}
        self.assert_round_trip(key, [first, second], want, fields=fields, table="t", key=tuple("abcdef"))

    def check_text_goes_into_columns_that_parse_it(self: Any) -> None:
        self.anew(f"a {self.UUID}, b DATE, c BIGINT, d {self.TEXT}, v {self.TEXT}, UNIQUE (a, b, c, d)")
        self.assert_round_trip((str(uuid.uuid4()), "2026-01-31", "-5", HOUR.date()), [{"v": 404}], {"v": "404"},
                               fields={"v": "last"}, table="t", key=tuple("abcd"))

    def check_absent_field_leaves_its_column_alone(self: Any) -> None:
        self.anew("k BIGINT PRIMARY KEY, n BIGINT, m BIGINT, high BIGINT NOT NULL, low BIGINT NOT NULL DEFAULT 9")
        self.sql("INSERT INTO t VALUES (1, NULL, NULL, 5, 5), (3, 1, 1, 1, 1)")
        with self.table({"n": "sum", "m": "sum", "high": "max", "low": "min"}, table="t", key="k") as views:
            views.add_many([(1, {"n": 2}), (2, {"high": 3}), (3, {"high": 2, "low": 0})])
            self.assertEqual(views.get(1), {"n": 2, "m": 0, "high": 5, "low": 5})
        self.assertEqual(self.sql("SELECT * FROM t ORDER BY k"), [(1, 2, None, 5, 5), (2, 0, 0, 3, 9), (3, 1, 1, 2, 0)])

    def check_names_with_quotes_stay_text(self: Any) -> None:
        name = "a\"b`c'%s ? %(x)s"
        quoted = "`" + name.replace("`", "``") + "`" if self.SCHEMA == "test" else '"' + name.replace('"', '""') + '"'
        self.sql(f"CREATE TABLE {quoted} (k BIGINT PRIMARY KEY, {quoted} BIGINT, high BIGINT NOT NULL)")
        self.assert_round_trip(1, [{name: 1, "high": 1}, {name: 2}], {name: 3, "high": 1},
                               fields={name: "sum", "high": "max"}, table=f"{self.SCHEMA}.{name}", key="k")

    def check_statement_says_whether_its_types_are_guesses(self: Any) -> None:
        for added in False, True:
            self.anew("k BIGINT PRIMARY KEY")
            with self.table(table="t", key="k", store=False) as views:
                if added:
                    views.add(1, {"n": 0.5})
                with self.assertRaises(phonond.ConfigError) as raised:
                    views.get(1)
            statement = str(raised.exception).partition("This would fit: ")[2]
            self.assertEqual("guesses" in statement, not added)
            self.sql(statement)

    def check_unsuitable_table_is_named_and_the_rows_wait_for_the_statement_shown(self: Any) -> None:
        for columns, error in [
            ("", "table .t. .* is missing"),
            ("k BIGINT PRIMARY KEY", "no column .n."),
            ("k BIGINT, n BIGINT", r"no unique key on exactly \(.k.\)"),
            ("k BIGINT, n BIGINT, PRIMARY KEY (k, n)", "no unique key"),
            (f"k BIGINT PRIMARY KEY, n {self.TEXT}", "column .n. of type .* does not suit sum"),
            ("k BIGINT PRIMARY KEY, n BIGINT, other BIGINT NOT NULL", "column .other., which is NOT NULL"),
            *self.UNSUITABLE,
        ]:
            with self.subTest(columns):
                self.anew(columns)
                views = self.table(table="t", key="k")
                views.add(1, {"n": 1})
                with self.assertRaisesRegex(phonond.ConfigError, error) as raised:
                    views.get(1)
                self.assertRaisesRegex(phonond.PendingError, error, views.close)
                statement = str(raised.exception).partition("This would fit: ")[2]
                if statement.startswith("CREATE TABLE"):
                    self.sql("DROP TABLE IF EXISTS t")
                self.sql(statement)
                self.table(table="t", key="k").close()
                self.assertEqual(self.sql("SELECT k, n FROM t"), [(1, 1)])

    def check_value_that_would_be_rounded_is_refused(self: Any) -> None:
        self.assert_refused("k BIGINT PRIMARY KEY, v BIGINT", 1, 0.5, "column .v. .* cannot hold a float", "sum")
        self.assert_refused("k BIGINT PRIMARY KEY, v DOUBLE PRECISION", 1, Decimal(1), "cannot hold a Decimal", "sum")
        self.assert_refused("k DATE PRIMARY KEY, v BIGINT", HOUR, 1, "column .k. .* cannot hold an aware time")
        for refused in self.REFUSED:
            self.assert_refused(**refused)

    def check_row_that_does_not_fit_among_others_is_a_dead_letter(self: Any) -> None:
        self.sql(f"INSERT INTO counts VALUES ('full', {2 ** 63 - 1})")
        with self.adder() as other:
            other.add_many([(("two", "parts"), {"n": 1}), (1, {"n": 1})])
        with self.table() as views:
            views.add_many([("a", {"n": 1}), ("half", {"n": 0.5}), ("full", {"n": 1}), ("1", {"n": 1})])
        self.assertEqual((self.totals(), len(self.records("dead"))), ({"a": 1, "1": 2, "full": 2 ** 63 - 1}, 3))
        self.assertRaisesRegex(phonond.ConfigError, "phononctl records", self.table(store=False).get, "half")

    def check_keys_that_the_database_takes_as_equal_are_merged(self: Any) -> None:
        self.anew(self.CASELESS + ", n BIGINT")
        with self.table(table="t", key="k") as views:
            views.add_many([("Ann", {"n": 1}), ("ann", {"n": 2})])
        reader = self.table(table="t", key="k", store=False)
        self.assertEqual(reader.get("Ann"), {"n": 3})
        self.assertEqual(reader.get("ann"), {"n": 3})

    def check_total_lies_between_the_events_flushed_before_and_those_added_by_its_end(self: Any) -> None:
        added, flushed = [0, 0], [0, 0]
        failures: List[BaseException] = []
        guards = set()
        stop = threading.Event()
        writers = [self.table(every=0.01) for _ in added]
        reader = self.table(store=False)

        def add(i: int) -> None:
            added[i] += 1
            writers[i].add("home", {"n": 1})
            writers[i].flush()
            flushed[i] += 1

        def get(views: phonond.Aggregator) -> None:
            low = sum(flushed)
            total = (views.get("home") or {"n": 0})["n"]
            self.assertTrue(low <= total <= sum(added), (low, total, added))

        def repeat(step: Any, argument: Any) -> None:
            try:
                while not stop.is_set():
                    step(argument)
            except BaseException as error:
                failures.append(error)

        steps = (add, 0), (add, 1), (get, reader), (get, reader), (get, writers[0])
        threads = [threading.Thread(target=repeat, args=step) for step in steps]
        for thread in threads:
            thread.start()
        try:
            until(lambda: guards.add(self.totals().get("home")) or len(guards) > 15 or failures)
        finally:
            stop.set()
            for thread in threads:
                thread.join()
        self.assertEqual(failures, [])
        for writer in writers:
            writer.close()
        self.assertEqual((self.totals(), reader.get("home")), ({"home": sum(added)}, {"n": sum(added)}))

    def check_generation_that_is_stored_between_the_two_reads_counts_once(self: Any) -> None:
        writer, reader = self.table(), self.table(store=False)
        writer.add("home", {"n": 1})
        writer.flush()
        ask = Totals._ask

        def ask_and_store(totals: Totals, cell: bytes) -> Any:
            reply = ask(totals, cell)
            writer.close()
            return reply
        with mock.patch.object(Totals, "_ask", ask_and_store):
            self.assertEqual(reader.get("home"), {"n": 1})

    def check_get_takes_a_key_that_the_database_cannot_hold_as_bad_input(self: Any) -> None:
        reader = self.table(store=False)
        for key in ["\ud800", "a\0"] if self.SCHEMA == "public" else ["\ud800"]:
            self.assertRaisesRegex(phonond.EncodingError, "cannot hold the key", reader.get, key)

    def check_get_raises_if_the_guard_does_not_match(self: Any) -> None:
        with self.table() as views:
            views.add("home", {"n": 1})
        reader = self.table(store=False)
        self.assertEqual((reader.get("home"), reader.get("news")), ({"n": 1}, None))
        for change, error in [
            ("UPDATE phonond_aggregators SET generation = generation - 1", "is behind.*records resolve"),
            ("UPDATE phonond_aggregators SET generation = generation + 1000000000", "another cluster"),
            ("UPDATE phonond_aggregators SET generation = -generation", "too early"),
            ("DELETE FROM phonond_aggregators", "is behind"),
            ("DROP TABLE phonond_aggregators", "is behind"),
        ]:
            self.sql(change)
            self.assertRaisesRegex(phonond.MismatchError, error, reader.get, "home")
        views = self.table()
        views.add("home", {"n": 1})
        self.assertRaises(phonond.MismatchError, views.close)
        self.assertEqual(self.totals(), {"home": 1})


class Servers(EachDatabase):
    def check_float_is_refused_by_a_decimal_column_with_a_scale(self: Any) -> None:
        self.assert_refused("k BIGINT PRIMARY KEY, v DECIMAL(10, 2)", 1, 0.5, "a float: add a Decimal, or", "sum")

    def check_add_refuses_a_decimal_that_its_column_is_known_not_to_hold(self: Any) -> None:
        self.anew("k BIGINT PRIMARY KEY, calls BIGINT, cost DECIMAL(4, 2)")
        with self.table({"calls": "sum", "cost": "sum"}, table="t", key="k") as views:
            self.assertIsNone(views.get(1))
            views.add(1, {"calls": 1, "cost": Decimal("-99.250")})
            for cost in Decimal(1) / 3, Decimal(100):
                self.assertRaisesRegex(ValueError, "more digits", views.add, 1, {"calls": 1, "cost": cost})
            with mock.patch("phonond._internal.aggregation.rows.DIGITS_TIME", 0):
                views.add(1, {"cost": Decimal(100)})
        self.assertEqual(self.sql("SELECT * FROM t"), [(1, 1, Decimal("0.75"))])

    def check_metering_program_is_exact(self: Any) -> None:
        self.anew(f"customer {self.TEXT}, hour {self.AWARE}, calls BIGINT, cost DECIMAL(60, 4), seen {self.AWARE}, "
                  "UNIQUE (customer, hour)")
        small = {"calls": 1, "cost": Decimal("0.0004"), "seen": HOUR}
        want = {"calls": 2, "cost": Decimal("1" + "0" * 40 + ".0008"), "seen": HOUR}
        self.assert_round_trip(("ann", HOUR), [small, {"cost": Decimal("1E+40")}, small], want, fields=USAGE, table="t",
                               key=("customer", "hour"))

    def check_get_keeps_its_connection_reconnects_and_is_not_inherited(self: Any) -> None:
        opened: List[Any] = []
        reader = self.table(store=False, connect=lambda: opened.append(self.connect()) or opened[-1])
        for n in 1, 2:
            self.sql("DELETE FROM counts")
            self.sql(f"INSERT INTO counts VALUES ('home', {n})")
            self.assertEqual(reader.get("home"), {"n": n})
        if not (child := os.fork()):
            try:
                os._exit(0 if reader.get("home") == {"n": 2} and len(opened) == 2 and not reader.close() else 1)
            finally:
                os._exit(2)
        self.assertEqual((os.waitpid(child, 0)[1], reader.get("home"), len(opened)), (0, {"n": 2}, 1))
        self.kill(opened[0])
        self.assertEqual((reader.get("home"), len(opened)), ({"n": 2}, 2))
        reader.close()
        self.assertRaises(self.CLOSED, lambda: opened[1].cursor().execute("SELECT 1"))


class SqliteTest(EachDatabase, TableCase):
    SCHEMA, CASELESS = "main", "k TEXT COLLATE NOCASE PRIMARY KEY"
    UNSUITABLE = [("k REAL PRIMARY KEY, n BIGINT", "does not suit a key")]
    REFUSED = [
        dict(columns="k BIGINT PRIMARY KEY, v DECIMAL(10, 2)",
             key=1, value=Decimal("0.5"), error="SQLite has no exact decimals", operator="sum"),
        dict(columns="k STRING PRIMARY KEY, v BIGINT",
             key="007", value=1, error="cannot hold text"),
    ]

    def check_times_and_uuids_are_text(self) -> None:
        self.anew("a, b, c, d, n, PRIMARY KEY (a, b, c, d)")
        with self.table(table="t", key=tuple("abcd")) as views:
            views.add((HOUR.astimezone(EAST), datetime(1, 2, 3, 0, 0, 0, 40), HOUR.date(), uuid.UUID(int=10)), {"n": 1})
        self.assertEqual(self.sql("SELECT * FROM t"), [(
            "2026-03-29 01:00:00", "0001-02-03 00:00:00.000040", "2026-03-29",
            "00000000-0000-0000-0000-00000000000a", 1)])

    def check_times_are_compared_however_they_are_spelled(self) -> None:
        self.anew("k INTEGER PRIMARY KEY, low TEXT, high TEXT")
        for key, (old, step) in enumerate([
            ("2026-03-29T01:00:00", 1), ("2026-03-29 01:00:00+00:00", 1), ("2026-03-29T06:30:00+05:30", 1000),
        ]):
            self.sql(f"INSERT INTO t VALUES ({key}, '{old}', '{old}')")
            later = HOUR + timedelta(microseconds=step)
            self.assert_round_trip(key, [{"low": later, "high": later}], {"low": HOUR, "high": later},
                                   fields={"low": "min", "high": "max"}, table="t", key="k")

    def check_get_refuses_while_unstored_keys_have_another_type(self) -> None:
        with self.adder() as other:
            other.add(42, {"n": 1})
        reader = self.table(store=False)
        self.assertRaisesRegex(phonond.ConfigError, "^KEYTYPE", reader.get, "42")
        self.table().close()
        self.assertEqual(reader.get("42"), {"n": 1})

    def check_start_reports_an_unsuitable_table(self) -> None:
        self.anew("page TEXT PRIMARY KEY, n INTEGER")
        self.table(table="t").close()
        self.sql("DROP TABLE t")
        self.table(table="t").close()
        [error] = self.errors
        self.assertIsInstance(error, phonond.ConfigError)
        self.assertIn('CREATE TABLE "t" ("page" TEXT, "n" INTEGER, PRIMARY KEY ("page"))', str(error))


class PostgresCase(TableCase):
    TEXT = "text"
    BYTES = "bytea"
    UUID = "uuid"
    AWARE = "timestamptz"
    NAIVE = "timestamp"

    def start(self) -> None:
        self.address = {**start_postgres(self), "options": "-c timezone=America/New_York"}

    def connect(self) -> Any:
        return psycopg.connect(**self.address)


class PostgresTest(Servers, PostgresCase):
    SCHEMA = "public"
    CASELESS = "k citext PRIMARY KEY"
    CLOSED = psycopg.OperationalError
    UNSUITABLE = [("k bigint, n bigint, EXCLUDE (k WITH =)", "no unique key"),
                  ("k bigint PRIMARY KEY, n real", "too few digits.* TYPE double precision")]
    REFUSED = [
        dict(columns="k bigint PRIMARY KEY, v numeric(10, 2)",
             key=1, value=Decimal("0.004"), error="0.004 without rounding", operator="sum"),
        dict(columns="k bigint PRIMARY KEY, v timestamptz",
             key=1, value=datetime(2026, 1, 1), error="cannot hold a naive time", operator="max"),
        dict(columns="k timestamptz(0) PRIMARY KEY, v bigint",
             key=HOUR.replace(microsecond=1), value=1, error="without rounding"),
        dict(columns="k varchar(2) PRIMARY KEY, v bigint",
             key="ab ", value=1, error="text of length 3"),
        dict(columns="k bigint PRIMARY KEY DEFERRABLE, v bigint",
             key=1, value=1, error="no unique key"),
    ]

    def start(self) -> None:
        super().start()
        self.sql("CREATE EXTENSION citext")

    def kill(self, connection: Any) -> None:
        self.sql(f"SELECT pg_terminate_backend({connection.info.backend_pid}, 60000)")

    def check_enums_domains_and_aware_times_without_a_zone(self) -> None:
        self.sql("CREATE TYPE plan AS ENUM ('free', 'paid'); CREATE DOMAIN cents AS numeric(10, 2)")
        self.anew("id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, k plan UNIQUE, cost cents, seen timestamp(0)")
        event = {"cost": Decimal("0.250"), "seen": HOUR.replace(microsecond=900_000).astimezone(EAST)}
        self.assert_round_trip("paid", [event, event], {"cost": Decimal("0.5"), "seen": HOUR},
                               fields={"cost": "sum", "seen": "max"}, table="t", key="k")
        self.assertEqual(self.sql("SELECT seen FROM t"), [(HOUR.replace(tzinfo=None),)])

    def check_table_that_a_crash_would_empty_is_refused(self) -> None:
        self.sql("CREATE UNLOGGED TABLE t (page text PRIMARY KEY, n bigint)")
        reader = self.table(table="t", store=False)
        self.assertRaisesRegex(phonond.ConfigError, "UNLOGGED.*ALTER TABLE t SET LOGGED", reader.get, "a")
        self.sql("DROP TABLE t; CREATE TABLE t (page text PRIMARY KEY, n bigint) PARTITION BY LIST (page); "
                 "CREATE UNLOGGED TABLE part PARTITION OF t DEFAULT")
        self.assertRaisesRegex(phonond.ConfigError, "UNLOGGED.*ALTER TABLE part SET LOGGED", reader.get, "a")

        def connect() -> Any:
            connection = psycopg.connect(**self.address, autocommit=True)
            connection.execute("CREATE TEMPORARY TABLE counts (page text PRIMARY KEY, n bigint)")
            return connection
        self.anew()
        self.assertRaisesRegex(phonond.ConfigError, "is temporary", self.table(store=False, connect=connect).get, "a")

    def check_get_notices_an_altered_key_column(self) -> None:
        self.anew("k timestamp PRIMARY KEY, n bigint")
        self.sql("INSERT INTO t VALUES ('2026-03-29 01:00', 1)")
        reader = self.table(table="t", key="k", store=False)
        self.assertEqual(reader.get(HOUR), {"n": 1})
        self.sql("ALTER TABLE t ALTER k TYPE timestamptz USING k AT TIME ZONE 'UTC'")
        with mock.patch("phonond._internal.aggregation.table.statements.LAYOUT_TIME", 0):
            self.assertEqual(reader.get(HOUR), {"n": 1})

    def check_process_that_does_not_store_needs_only_select(self) -> None:
        with self.table() as views:
            views.add("home", {"n": 1})
        self.sql("CREATE ROLE viewer LOGIN; GRANT SELECT ON counts, phonond_aggregators TO viewer")
        with self.table(store=False, connect=lambda: psycopg.connect(**{**self.address, "user": "viewer"})) as views:
            views.add("home", {"n": 1})
            self.assertEqual(views.get("home"), {"n": 2})
        self.assertEqual((self.totals(), self.errors), ({"home": 1}, []))

    def check_get_leaves_a_connection_to_a_database_that_has_fallen_behind(self) -> None:
        self.sql("CREATE SCHEMA former; CREATE TABLE former.counts (LIKE counts INCLUDING ALL)")
        paths = ["public", "former"]
        reader = self.table(store=False, connect=lambda: psycopg.connect(
            **{**self.address, "options": "-c search_path=" + paths.pop()}))
        self.assertIsNone(reader.get("home"))
        with self.table() as views:
            views.add("home", {"n": 1})
        self.assertEqual(reader.get("home"), {"n": 1})

    def check_get_gives_up_on_a_database_that_does_not_answer(self) -> None:
        reader = self.table(store=False)
        with self.connect() as rival, mock.patch.object(reader._totals._readers, "_timeout", 0.2):
            rival.execute("LOCK TABLE counts")
            self.assertRaisesRegex(phonond.NotAppliedError, "has not answered", reader.get, "home")
        until(lambda: reader._totals._readers._idle)
        self.assertIsNone(reader.get("home"))


class MariadbTest(Servers, TableCase):
    TEXT = "VARCHAR(40)"
    BYTES = "VARBINARY(9)"
    UUID = "CHAR(36)"
    AWARE = "TIMESTAMP(6) NULL"
    NAIVE = "DATETIME(6)"
    SCHEMA = "test"
    CASELESS = "k VARCHAR(9) PRIMARY KEY"
    CLOSED = pymysql.InterfaceError
    UNSUITABLE = [("k BIGINT PRIMARY KEY, n FLOAT", "too few digits"),
                  ("k BIGINT PRIMARY KEY, n DOUBLE(10, 2)", "too few digits")]
    REFUSED = [
        dict(columns="k BIGINT PRIMARY KEY, v DECIMAL(10, 2)",
             key=1, value=Decimal("0.004"), error="0.004 without rounding", operator="sum"),
        dict(columns="k DATETIME PRIMARY KEY, v BIGINT",
             key=HOUR.replace(microsecond=1), value=1, error="without rounding"),
        dict(columns="k VARCHAR(2) PRIMARY KEY, v BIGINT",
             key="abc", value=1, error="text of length 3"),
        dict(columns="k BINARY(2) PRIMARY KEY, v BIGINT",
             key=b"a", value=1, error="bytes of length 1"),
        dict(columns="k VARCHAR(9), v BIGINT, UNIQUE (k(2))",
             key="abc", value=1, error="no unique key"),
    ]

    def start(self) -> None:
        self.address = {**start_mysql(self), "init_command": "SET time_zone = '-04:00', sql_mode = ''"}

    def connect(self) -> Any:
        return pymysql.connect(**self.address)

    def kill(self, connection: Any) -> None:
        self.sql(f"KILL {connection.thread_id()}")

    def check_engine_without_transactions_is_refused(self) -> None:
        self.sql("CREATE TABLE t (page BIGINT PRIMARY KEY, n BIGINT) ENGINE = MyISAM")
        self.assertRaisesRegex(phonond.ConfigError, "MyISAM", self.table(table="t", store=False).get, 1)

    def check_suggested_collation_tells_trailing_spaces_apart(self) -> None:
        with self.assertRaises(phonond.ConfigError) as raised:
            self.table(table="t", store=False).get("a")
        self.sql(str(raised.exception).partition("This would fit: ")[2])
        with self.table(table="t") as views:
            views.add_many([("a", {"n": 1}), ("a ", {"n": 2})])
        self.assertEqual(self.sql("SELECT * FROM t ORDER BY n"), [("a", 1), ("a ", 2)])

    def check_uuids_follow_their_column_and_times_are_utc(self) -> None:
        self.anew(f"id SERIAL, a CHAR(32), b BINARY(16), c {'CHAR(36)' if ORACLE else 'UUID'}, d DATETIME, "
                  "e TIMESTAMP NULL, v BINARY(16), UNIQUE (a, b, c, d, e)")
        one = uuid.uuid4()
        self.assert_round_trip((one, one, one, HOUR.astimezone(EAST), HOUR), [{"v": one}], {"v": one},
                               fields={"v": "last"}, table="t", key=tuple("abcde"))
        self.assertEqual(self.sql("SELECT a, b, d, UNIX_TIMESTAMP(e) FROM t"),
                         [(one.hex, one.bytes, HOUR.replace(tzinfo=None), HOUR.timestamp())])

    def check_sum_is_not_clipped_without_strict_mode(self) -> None:
        self.anew("k BIGINT PRIMARY KEY, n TINYINT")
        with self.table(table="t", key="k") as views:
            views.add_many([(1, {"n": 1}), (2, {"n": 1000})])
        self.assertEqual((self.sql("SELECT * FROM t"), len(self.records("dead"))), ([(1, 1)], 1))
