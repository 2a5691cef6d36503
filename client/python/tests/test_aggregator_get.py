"""Tests that get counts dead letters, and each spelling of a key."""

import os
import sqlite3
import threading
import uuid
from collections import defaultdict
from contextlib import closing, suppress
from typing import Any, Callable, List, Tuple
from unittest import mock

import phonond
import pymysql
from phonond._internal.aggregation.table.totals import Totals

from .databases import ORACLE, driver, start_mysql, start_pgbouncer
from .test_aggregator_table import PostgresCase, TableCase

ID = "0a0eebc9-9c0b-4ef8-bb6d-6bb9bd380a11"


class DeadLettersTest(TableCase):
    def setUp(self) -> None:
        super().setUp()
        self.anew("k TEXT PRIMARY KEY, n INTEGER CHECK (n < 100), who TEXT")
        self.reader = self.worker(store=False)
        self.store_rows(("a", {"n": 60, "who": "ann"}))

    def worker(self, **options: Any) -> phonond.Aggregator:
        return self.table({"n": "sum", "who": "last"}, table="t", key="k", **options)

    def store_rows(self, *events: Any) -> None:
        with self.worker() as writer:
            writer.add_many([*events, (uuid.uuid4().hex, {"n": 1})])

    def get_around(self, action: Callable[[], None]) -> Any:
        """Runs an action between the cluster's reply and the query of the table."""
        actions, read = [action], Totals._read

        def later(*args: Any) -> Any:
            while actions:
                actions.pop()()
            return read(*args)
        with mock.patch.object(Totals, "_read", later):
            return self.reader.get("a")

    def test_total_stays_while_a_row_is_set_aside_and_retried(self) -> None:
        want = {"n": 110, "who": "bob"}
        self.reader.add("a", {"n": 50, "who": "bob"})
        self.assertEqual(self.get_around(self.store_rows), want)
        [letter] = self.records("dead")
        self.assertEqual(self.reader.get("a"), want)

        def retry() -> None:
            self.sql("ALTER TABLE t RENAME TO old")
            self.sql("CREATE TABLE t (k TEXT PRIMARY KEY, n INTEGER, who TEXT)")
            self.sql("INSERT INTO t SELECT * FROM old")
            self.client.execute("REF.RETRY", self.name, letter["generation"])
            self.store_rows()
        self.assertEqual(self.get_around(retry), want)
        self.assertEqual(self.sql("SELECT n FROM t WHERE k = 'a'"), [(110,)])

    def test_each_letter_of_a_key_counts_until_it_is_dropped(self) -> None:
        for _ in range(3):
            self.reader.add("a", {"n": 2 ** 62})
            self.reader.flush()
        self.assertEqual(self.reader.get("a")["n"], 60 + 3 * 2 ** 62)
        newest = max(letter["generation"] for letter in self.records("dead"))
        self.client.execute("REF.DROP", self.name, newest)
        self.assertEqual(self.reader.get("a")["n"], 60 + 2 * 2 ** 62)

    def test_letter_that_the_column_cannot_hold_fails_only_its_key(self) -> None:
        self.store_rows(("b", {"n": 0.5}))
        self.assertRaisesRegex(phonond.ConfigError, "cannot hold a float.*phononctl records", self.reader.get, "b")
        self.assertEqual(self.reader.get("a"), {"n": 60, "who": "ann"})


class OtherDatabaseTest(TableCase):
    """A worker that only gets has no storer to check the guard's binding."""

    def store_one(self, **options: Any) -> None:
        with self.table(**options) as writer:
            writer.add("/", {"n": 1})

    def test_copy_is_refused_once_it_lacks_a_record(self) -> None:
        self.store_one()
        copy = f"{self.path}.copy"
        self.sql(f"VACUUM INTO '{copy}'")
        self.addCleanup(os.remove, copy)
        reader = self.table(store=False, connect=lambda: sqlite3.connect(copy))
        self.assertEqual(reader.get("/"), {"n": 1})
        self.store_one()
        self.assertRaisesRegex(phonond.MismatchError, "is behind", reader.get, "/")

    def test_table_that_the_aggregator_has_left_is_refused(self) -> None:
        self.store_one()
        reader = self.table(store=False)
        self.assertEqual(reader.get("/"), {"n": 1})
        self.sql("CREATE TABLE moved (page TEXT PRIMARY KEY, n BIGINT)")
        self.sql("INSERT INTO moved SELECT * FROM counts")
        self.assertRaises(phonond.MismatchError, self.store_one, table="moved")
        self.client.execute("AGG.RESOLVE", self.name, "ACCEPT")
        self.store_one(table="moved")
        self.assertRaisesRegex(phonond.MismatchError, "main.moved, but this process reads main.counts", reader.get, "/")
        self.assertEqual(self.table(store=False, table="MOVED").get("/"), {"n": 2})


class Spellings:
    # A column's type, the fold, spellings of one key, and other keys that are similar.
    CASES: List[Tuple[str, str, List[str], List[str]]]

    def check_spellings(self: Any) -> None:
        for column, fold, same, others in self.CASES:
            with self.subTest(column):
                self.anew(f"c BIGINT, k {column}, n BIGINT, UNIQUE (c, k)")
                reader = self.table(table="t", key=("c", "k"), store=False)
                reader.add_many([((1, key), {"n": 1}) for key in same] + [((1, key), {"n": 100}) for key in others])
                reader.add((2, same[-1]), {"n": 100})
                self.assertEqual(reader.get((1, same[0])), {"n": len(same)})
                reader.add((1, same[-1]), {"n": 1})
                self.assertEqual(reader.get((1, same[0])), {"n": len(same) + 1})
                reply = self.client.execute("AGG.GET", self.name, b"\0(3:\0i11:x", "FIELDS", 1, "n")
                self.assertEqual(reply[7], b"=" + fold.encode() if fold else b"")

    def assert_counts_each_equal_character(self: Any, column: str, groups: List[List[str]]) -> None:
        """Spells keys with the first character of each group, and with the others."""
        pairs = [(group[0], other) for group in groups for other in group[1:]]
        self.assertGreater(len(pairs), 40)
        keys = [["".join(side) for side in zip(*pairs[i:i + 150])] for i in range(0, len(pairs), 150)]
        self.anew(f"c BIGINT, k {column}, n BIGINT, UNIQUE (c, k)")
        reader = self.table(table="t", key=("c", "k"), store=False)
        reader.add_many([((i, other), {"n": 1}) for i, (_, other) in enumerate(keys)])
        for i, (first, other) in enumerate(keys):
            self.assertEqual(reader.get((i, first)), {"n": 1}, f"{column}: {first!a} and {other!a}")


class SqliteTest(Spellings, TableCase):
    CASES = [
        ("TEXT", "", ["a"], ["A", "a "]),
        ("TEXT COLLATE NOCASE", "u", ["ann", "Ann", "ANN"], ["ánn", "ann "]),
        ("TEXT COLLATE RTRIM", "u", ["a", "a  "], ["A", " a"]),
        ("TEXT COLLATE initial", "*", ["ann", "adam"], ["bob"]),
        ("INTEGER", "n", ["7", "07", "+7", "7.0"], ["70", "-7", "7-"]),
        ("STRING COLLATE NOCASE", "n", ["a7", "A7"], ["a-7"]),
    ]

    def connect(self) -> Any:
        connection = super().connect()
        connection.create_collation("initial", lambda a, b: (a[:1] > b[:1]) - (a[:1] < b[:1]))
        return connection

    def start(self) -> None:
        self.address = {"database": self.path}  # so that sql uses connect

    def test_get_counts_each_spelling(self) -> None:
        self.check_spellings()

    def test_total_is_the_same_before_and_after_the_spellings_are_stored(self) -> None:
        self.anew("k TEXT COLLATE NOCASE PRIMARY KEY, n INTEGER CHECK (n < 1000), who TEXT")
        options: Any = {"fields": {"n": "sum", "who": "last"}, "table": "t", "key": "k"}
        reader = self.table(**options, store=False)
        reader.add_many([("a", {"n": 1, "who": "x"}), ("A", {"n": 100, "who": "y"}), ("B", {"n": 1000})])
        for _ in range(2):
            self.assertEqual([reader.get(key) for key in "aAb"],
                             [{"n": 101, "who": "x"}, {"n": 101, "who": "x"}, {"n": 1000, "who": None}])
            self.table(**options).close()
        self.assertEqual(len(self.records("dead")), 1)

    def test_many_keys_are_refused_only_under_an_unknown_collation(self) -> None:
        for collation in "NOCASE", "initial":
            self.anew(f"k TEXT COLLATE {collation} PRIMARY KEY, n INTEGER")
            reader = self.table(table="t", key="k", store=False)
            reader.add_many((chr(0x4e00 + i), {"n": 1}) for i in range(10_500))
            if collation == "NOCASE":
                self.assertEqual(reader.get("\u4e00"), {"n": 1})
            else:
                self.assertRaisesRegex(phonond.ConfigError, "too many.*binary collation", reader.get, "\u4e00")


class PostgresTest(Spellings, PostgresCase):
    CASES = [
        ("text", "", ["a"], ["A", "a "]),
        ('text COLLATE "C"', "", ["a"], ["A"]),
        ("mood", "", ["sad"], ["Sad"]),
        ("char(5)", "u", ["a", "a  "], ["A", "a\0"]),
        ("citext", "u", ["ann", "ANN"], ["ánn", "ann\0", "ann "]),
        ("varchar(9) COLLATE base", "u", ["straße", "STRASSE"], ["strase"]),
        ("varchar(3) COLLATE digits", "*", ["a7", "a07"], ["a70", "a077"]),
        ("bigint", "n", ["7", "07"], ["70", "7-"]),
        ("uuid", "n", [ID, ID.upper(), "{" + ID.replace("-", "") + "}"], [ID[1:]]),
        ("inet", "a", ["::ffff:10.0.3.17", "0::FFFF:a00:311/128"], ["::ffff:10.0.3.17/120"]),
        ("time", "*", ["01:00", "1:00:00"], ["02:00", "never"]),
    ]

    def test_get_counts_each_spelling(self) -> None:
        self.sql("CREATE EXTENSION citext; CREATE TYPE mood AS ENUM ('sad', 'Sad')")
        for name, locale in ("base", "und-u-ks-level1"), ("digits", "und-u-kn"):
            self.sql(f"CREATE COLLATION {name} (provider = icu, locale = '{locale}', deterministic = false)")
        self.check_spellings()
        groups = self.sql("SELECT array_agg(chr(n)) FROM generate_series(1, 131071) n "
                          "WHERE n NOT BETWEEN 55296 AND 57343 GROUP BY chr(n) COLLATE base HAVING count(*) > 1")
        # Thai's leading vowels are reordered with the next character, so a letter keeps the characters apart.
        self.assert_counts_each_equal_character("text COLLATE base", [[c + "x" for c in group] for group, in groups])

    def test_get_runs_no_statement_of_another_client_of_pgbouncer(self) -> None:
        pg8000 = driver(self, "pg8000.dbapi")
        socket = start_pgbouncer(self, self.address)["host"] + "/.s.PGSQL.5432"

        def connect() -> Any:
            return pg8000.connect("postgres", unix_sock=socket)

        stop = threading.Event()

        def interfere() -> None:
            with closing(connect()) as other:
                while not stop.is_set():
                    with suppress(pg8000.Error):
                        other.cursor().execute("SELECT 1 / (%s::int - 1)", (2,))
                    other.cursor().execute("COMMIT")

        thread = threading.Thread(target=interfere)
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(stop.set)
        with self.table(connect=connect) as writer:
            writer.add("a", {"n": 1})
        reader = self.table(connect=connect, store=False)
        self.assertEqual([reader.get("a") for _ in range(50)], [{"n": 1}] * 50)
        self.assertEqual(self.errors, [])


class MysqlTest(Spellings, TableCase):
    TEXT = "VARCHAR(40)"
    EXACT, NEWEST = ("0900_bin", "0900_ai_ci") if ORACLE else ("nopad_bin", "uca1400_ai_ci")
    CASES = [
        (f"VARCHAR(9) COLLATE utf8mb4_{EXACT}", "", ["a"], ["A", "a "]),
        (f"CHAR(9) COLLATE utf8mb4_{EXACT}", "u", ["a", "a "], ["A"]),
        ("VARCHAR(9) COLLATE utf8mb4_bin", "u", ["a", "a "], ["A"]),
        (f"VARCHAR(9) COLLATE utf8mb4_{NEWEST}", "u", ["straße", "STRASSE"], ["strase"]),
        ("VARCHAR(9) COLLATE utf8mb4_general_ci", "b", ["straße😀", "STRASE😁"], ["strasse😀"]),
        ("VARCHAR(9) COLLATE latin1_swedish_ci", "u", ["über", "YBER"], ["uber"]),
        ("VARCHAR(9) COLLATE utf8mb4_danish_ci", "*", ["å", "aa"], ["a"]),
        ("CHAR(36) COLLATE ascii_general_ci", "u", [ID, ID.upper()], [ID.replace("e", "", 1)]),
        ("ENUM('get', 'gets') COLLATE utf8mb4_general_ci", "b", ["get", "GET"], ["gets"]),
        ("BIGINT", "n", ["7", "07"], ["70"]),
        ("DATE", "*", ["2026-01-02", "2026-1-2"], ["2026-01-03", "never"]),
    ]

    def start(self) -> None:
        self.address = start_mysql(self)

    def connect(self) -> Any:
        return pymysql.connect(**self.address, charset="utf8mb4")

    def test_get_counts_each_spelling(self) -> None:
        self.check_spellings()
        self.sql("CREATE TABLE numbers (n INT)")
        self.sql("INSERT INTO numbers VALUES " + ", ".join(f"({n})" for n in range(256)))
        character = "CONVERT(UNHEX(LPAD(HEX(256 * a.n + b.n), 8, '0')) USING utf32)"
        for collation in self.NEWEST, "general_ci", "unicode_ci":
            groups = defaultdict(list)
            for code, weight in self.sql(
                f"SELECT 256 * a.n + b.n, WEIGHT_STRING(CONVERT({character} USING utf8mb4) COLLATE utf8mb4_{collation})"
                " FROM numbers a, numbers b WHERE a.n NOT BETWEEN 216 AND 223"
            ):
                groups[weight].append(chr(code) + "x")
            self.assert_counts_each_equal_character(f"VARCHAR(300) COLLATE utf8mb4_{collation}", list(groups.values()))
