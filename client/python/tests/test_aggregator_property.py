"""Makes up tables. For each, the table and get equal a model, or an error names the cause and no event is lost.

PHONOND_TABLES is the number of tables for each database, and PHONOND_FIRST_TABLE the seed of the first.
"""

import json
import os
import random
from datetime import date, timedelta
from typing import Any, Dict, List, NamedTuple
from unittest import mock
from uuid import UUID

import pytest
from phonond._internal.aggregation.table import proof

from . import workers
from .databases import ORACLE
from .test_aggregator_table import HOUR

FIRST = int(os.environ.get("PHONOND_FIRST_TABLE", 0))
SEEDS = range(FIRST, FIRST + int(os.environ.get("PHONOND_TABLES", 5)))

# No two of these are equal in any collation.
TEXTS = ["Acme", "zoë", "", "it's 100%s?", 'a"b\\c', "NULL", "07"]
BYTES = [b"", b"\0", b"\\x00", b"a'", "é".encode()]
INTEGERS = [0, -1, 7, 2 ** 53, 2 ** 53 + 1, -2 ** 63]
UUIDS = [UUID(int=number << 100 | 15, version=4) for number in range(10, 15)]
DATES = [date(1999, 12, 31), date(2024, 2, 29), date(2026, 3, 29)]
TIMES = [HOUR + timedelta(hours=hours) for hours in (-1, 0, 1, 5000)]
NAMES = ["a", "x" * 63, "x" * 62, "é" * 31]
STATUSES = ["200", "404", "1", "ok"]  # MySQL takes a number that is no label for a position
CLOCKS = ["00:00:00", "10:00:00", "23:59:59"]
LONG_TEXTS = ["Acme", "x" * 16_384, "\\" * 40_000, "é" * 32_768, "Y" * 65_536]
LONG_BYTES = [b"", b"x" * 8192, b"\0" * 40_000, b"Y" * 65_534]
DOCUMENTS = [json.dumps(each, ensure_ascii=False) for each in (None, "Zoë", {"a": [1, 0.5]}, ["x" * 65_000])]

DIFFERS, NO_NEW_ROW = "does not keep what is written", "takes no new row"


def as_text(total: Any) -> Any:
    """The Go worker reads who as a string."""
    return {**total, "who": total["who"].decode()} if type(total) is dict and type(total["who"]) is bytes else total


class Fault(NamedTuple):
    cause: str  # a regular expression for the error
    remedy: str
    rejects: bool = False  # whether it may be a row's own fault


class Field(NamedTuple):
    """The column who."""

    type: str
    values: List[Any]
    unfit: Any = None  # a value that the column would change
    indexable: bool = True


class EachDatabase:
    @pytest.mark.timeout(600 + 30 * len(SEEDS))
    def test_made_up_tables_are_exact_or_an_error_names_the_cause(self: Any) -> None:
        for seed in SEEDS:
            for worker in self.workers:
                with self.subTest(PHONOND_FIRST_TABLE=seed, client=type(worker).__name__):
                    self.try_table(seed, worker)

    def try_table(self: Any, seed: int, worker: Any) -> None:
        self.random = random.Random(seed)
        self.faults: List[Fault] = []
        self.model: Dict[Any, Dict[str, Any]] = {}
        column, parts = self.random.choice(self.KEYS)
        self.who = Field("VARCHAR(20)", TEXTS) if self.chance(3) else self.random.choice(self.FIELDS)
        self.make_table(column)
        self.make_triggers()
        keys = [(part, month) for part in self.random.sample(parts, 3) for month in (1, 2, 3)]

        for _ in range(3):
            self.add([self.event(key) for key in self.random.sample(keys, self.random.randint(1, 7))])
            errors = worker.store()
            waiting, dead = self.backlog()
            if errors or waiting:
                self.assertTrue(self.faults, errors)
                self.assertRegex(errors, "|".join(fault.cause for fault in self.faults))
            if dead:
                self.assertTrue(any(fault.rejects for fault in self.faults), errors)
            else:
                self.compare(worker, keys, stored=not waiting)

        while self.faults:
            self.sql(self.faults.pop().remedy)
        for letter in self.records("dead"):
            self.client.execute("REF.RETRY", self.name, letter["generation"])
        self.assertEqual((worker.store(), self.backlog()), ("", (0, 0)))
        self.compare(self.random.choice(self.workers), keys, stored=True)

        if self.who.unfit is not None:
            bad, good = self.random.sample(keys, 2)
            self.add([(bad, {"n": 1, "who": self.who.unfit}), self.event(good)])
            errors = worker.store()
            self.assertEqual(self.backlog(), (0, 1), errors)
            self.compare(worker, [good], stored=True)

    def chance(self: Any, one_in: int) -> bool:
        return self.random.randrange(one_in) == 0

    def event(self: Any, key: Any) -> Any:
        """Makes up an event, and adds it to the model. The sums of its floats are exact in any order."""
        values = {"n": self.random.choice([-2, 1, 3, 2 ** 53 + 1]), "x": self.random.randint(-9, 9) / 8,
                  "seen": HOUR + timedelta(microseconds=self.random.randrange(3) * 500_001),
                  "who": self.random.choice(self.who.values)}
        values = {field: value for field, value in values.items() if not self.chance(2 if field == "who" else 4)}
        total = self.model.setdefault(key, {"n": 0, "x": 0, "seen": None, "who": None})
        total["n"] += values.get("n", 0)
        total["x"] += values.get("x", 0)
        total["seen"] = max(filter(None, [total["seen"], values.get("seen")]), default=None)
        total["who"] = values.get("who", total["who"])
        return key, values

    def compare(self: Any, worker: Any, keys: List[Any], stored: bool) -> None:
        secured = any("row-level security" in fault.cause for fault in self.faults)
        for key, total in zip(keys, worker.get(keys)):
            if not (secured and "row-level security" in str(total)):
                self.assertEqual(as_text(total), as_text(self.model.get(key)), key)
        if stored:
            self.assertCountEqual(self.sql(f"SELECT month, n, x, {self.who_as_written()} FROM t"), [
                (month, total["n"], total["x"], total["who"]) for (_, month), total in self.model.items()])

    def who_as_written(self: Any) -> str:
        return "who"

    def other_columns(self: Any) -> List[str]:
        optional = ["created TIMESTAMP NOT NULL DEFAULT CURRENT_TIMESTAMP",
                    "twice BIGINT GENERATED ALWAYS AS (2 * n) STORED"]
        return ["touched BIGINT", "plan INT NOT NULL DEFAULT 1", *(each for each in optional if self.chance(2))]

    def make_unique_keys(self: Any) -> None:
        """Each has the month, as a partitioned table requires."""
        if self.chance(3):
            self.sql("CREATE UNIQUE INDEX wider ON t (plan, month, k)")
        for column in ["plan", "who"] if self.who.indexable else ["plan"]:
            if self.chance(10):
                self.sql(f"CREATE UNIQUE INDEX by_{column} ON t ({column}, month)")
                self.faults.append(Fault("[Dd]uplicate|UNIQUE", self.DROP_INDEX.format("by_" + column), rejects=True))

    def make_triggers(self: Any) -> None:
        event = self.random.choice(["INSERT", "UPDATE"])
        if self.chance(4):
            self.sql("CREATE TABLE IF NOT EXISTS audit (n BIGINT)")
            self.trigger("audits", event, "INSERT INTO audit VALUES (NEW.n)")
        if self.chance(4):
            self.assign("touches", event, "touched", "NEW.n")
        if self.chance(4):
            column, value = self.random.choice([
                ("n", "abs(NEW.n)"), ("x", "round(NEW.x)"), ("seen", "NULL"),
                ("who", "lower(NEW.who)" if self.who.values is TEXTS else "NULL"),
                ("month", "CASE NEW.month WHEN 1 THEN 0 ELSE NEW.month END")])
            self.faults.append(Fault(DIFFERS, self.assign("changes", event, column, value)))
        if self.SKIP and self.chance(12):
            self.faults.append(Fault(DIFFERS, self.trigger("skips", event, self.SKIP)))
        if self.chance(12):  # if only updates fail, new rows succeed
            self.faults.append(Fault("frozen", self.trigger("raises", event, self.RAISE), rejects=event == "UPDATE"))


class Servers(EachDatabase):
    def make_table(self: Any, key: str) -> None:
        columns, types = self.other_columns(), {"key": key, "who": self.who.type}
        partitioned, numbered = self.chance(3), self.chance(2)
        if numbered:
            columns.append(self.ID.replace(" PRIMARY KEY", ", PRIMARY KEY (id, month)") if partitioned else self.ID)
        if not partitioned:
            self.create(*columns, **types)
        elif self.chance(2):
            self.sql(self.create_partitioned(*columns, **types))
        else:
            self.faults.append(Fault("partition", self.create_partitioned(*columns, **types)))
        self.make_unique_keys()
        if numbered and self.chance(3):
            self.faults.append(Fault(self.EXHAUSTED, self.leave_ids(self.random.randint(1, 8))))


class SqliteTest(EachDatabase, workers.InSqlite):
    KEYS = [("TEXT", TEXTS), ("TEXT COLLATE NOCASE", TEXTS), ("VARCHAR(20) COLLATE RTRIM", TEXTS), ("", TEXTS),
            ("BLOB", BYTES), ("INTEGER", INTEGERS), ("NUMERIC", INTEGERS), ("TEXT", INTEGERS), ("CHAR(36)", UUIDS),
            ("DATE", DATES), ("DATETIME", TIMES), ("TEXT", TIMES), ("TEXT", LONG_TEXTS[:3])]
    FIELDS = [Field("TEXT", LONG_TEXTS), Field("BLOB", LONG_BYTES), Field("JSON", DOCUMENTS, "07")]
    DROP_INDEX = "DROP INDEX {}"
    SKIP = "SELECT RAISE(IGNORE)"

    def make_table(self, key: str) -> None:
        numbered = self.chance(2)
        self.create(*self.other_columns(), *[self.ID] * numbered, key=key, who=self.who.type)
        self.make_unique_keys()
        if numbered and self.chance(4):
            self.sql(f"INSERT INTO sqlite_sequence VALUES ('t', {2 ** 63 - 1})")
            self.faults.append(Fault("is full", "DELETE FROM sqlite_sequence"))

    def test_made_up_tables_are_wrong_without_the_read_back(self) -> None:
        with mock.patch.object(proof, "prove"), self.assertRaisesRegex(AssertionError, "!="):
            for seed in range(20):
                self.try_table(seed, self.workers[0])


class PostgresTest(Servers, workers.InPostgres):
    KEYS = [("text", TEXTS), ('varchar(20) COLLATE "C"', TEXTS), ("char(20)", TEXTS), ("citext", TEXTS),
            ("text COLLATE caseless", TEXTS), ("tenant", TEXTS), ("tier", ["free", "paid", "trial"]), ("bytea", BYTES),
            ("bigint", INTEGERS), ("numeric(30, 2)", INTEGERS), ("text", INTEGERS), ("uuid", UUIDS), ("date", DATES),
            ("timestamptz", TIMES), ("timestamp(0)", TIMES), ("name", NAMES), ("customer", TEXTS),
            ("state", STATUSES), ("time(0)", CLOCKS)]
    FIELDS = [Field("text", LONG_TEXTS, indexable=False), Field("bytea", LONG_BYTES, indexable=False),
              Field("json", DOCUMENTS, "{", indexable=False), Field("jsonb", DOCUMENTS, "{", indexable=False),
              Field("status", STATUSES, "2"), Field("state", STATUSES, "2"), Field("name", NAMES, "x" * 64),
              Field("bit(2)", ["00", "01", "10"], "011")]
    DROP_INDEX = "DROP INDEX {}"
    SKIP = "RETURN NULL"
    EXHAUSTED = "maximum value of sequence"

    def start(self) -> None:
        super().start()
        self.sql("""CREATE EXTENSION citext; CREATE DOMAIN tenant AS varchar(20) NOT NULL;
            CREATE TYPE tier AS ENUM ('free', 'paid', 'trial'); CREATE DOMAIN customer AS tenant;
            CREATE TYPE status AS ENUM ('200', '404', '1', 'ok'); CREATE DOMAIN code AS status;
            CREATE DOMAIN state AS code;
            CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false)""")

    def who_as_written(self) -> str:
        return "who" if self.who.type == "bytea" else "who::text"

    def make_table(self, key: str) -> None:
        super().make_table(key)
        self.settings = {"role": "app", "timezone": self.random.choice(["UTC", "Europe/Berlin"])}
        if self.chance(4):
            visible = self.random.choice(["true", "month >= 0", "month <> 2", "n >= 0"])
            allowed = self.random.choice(["true", visible])
            self.sql("ALTER TABLE t ENABLE ROW LEVEL SECURITY; "
                     f"CREATE POLICY own ON t USING ({visible}) WITH CHECK ({allowed})")
            if visible in ("month <> 2", "n >= 0"):
                self.faults.append(
                    Fault(f"row-level security|{DIFFERS}", "ALTER TABLE t DISABLE ROW LEVEL SECURITY", rejects=True))


class MysqlTest(Servers, workers.InMysql):
    COLLATIONS = ["utf8mb4_general_ci", "utf8mb4_unicode_ci", "utf8mb4_bin", "utf8mb3_general_ci", "latin1_swedish_ci",
                  *(["utf8mb4_0900_ai_ci", "utf8mb4_0900_bin"] if ORACLE else ["utf8mb4_nopad_bin"])]
    KEYS = [*((f"VARCHAR(20) COLLATE {each}", TEXTS) for each in COLLATIONS), ("CHAR(20)", TEXTS),
            ("ENUM('free', 'paid', 'trial')", ["free", "paid", "trial"]), ("VARBINARY(20)", BYTES),
            ("BIGINT", INTEGERS), ("DECIMAL(30, 2)", INTEGERS), ("VARCHAR(20)", INTEGERS), ("CHAR(32)", UUIDS),
            ("BINARY(16)", UUIDS), ("CHAR(36)" if ORACLE else "UUID", UUIDS), ("DATE", DATES), ("DATETIME", TIMES),
            ("TIMESTAMP DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP", TIMES),
            ("ENUM('200', '404', '1', 'ok')", STATUSES), ("SET('200', '404', '1', 'ok')", STATUSES), ("TIME", CLOCKS)]
    FIELDS = [Field("MEDIUMTEXT", LONG_TEXTS, indexable=False), Field("MEDIUMBLOB", LONG_BYTES, indexable=False),
              Field("JSON", DOCUMENTS, "{", indexable=False), Field("ENUM('200', '404', '1', 'ok')", STATUSES, "2"),
              Field("SET('200', '404', '1', 'ok')", [*STATUSES, "", "200,ok"], "2")]
    DROP_INDEX = "DROP INDEX {} ON t"
    SKIP = ""
    EXHAUSTED = f"{NO_NEW_ROW}|auto-increment|column 'id'"

    def make_table(self, key: str) -> None:
        super().make_table(key)
        if self.chance(2):
            self.settings = {"sql_mode": "''", "time_zone": "'+05:30'"}
