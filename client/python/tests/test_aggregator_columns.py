"""Runs the cases in client/testdata/columns.toml with each client, so that the clients cannot differ."""

import itertools
import tomllib
from decimal import Decimal
from typing import Any, Dict, List, Tuple
from unittest import mock
from uuid import UUID

from phonond._internal.aggregation.kinds import classify
from phonond._internal.aggregation.table import batch

from . import workers
from .databases import ORACLE
from .harness import CHECKOUT

CASES = tomllib.loads((CHECKOUT / "client/testdata/columns.toml").read_text())["case"]


def value_of(entry: Any) -> Any:
    if type(entry) is not dict:
        return entry
    if "decimal" in entry or "uuid" in entry:
        return Decimal(entry["decimal"]) if "decimal" in entry else UUID(entry["uuid"])
    if "bytes" in entry:
        return entry["bytes"].encode() * entry.get("times", 1)
    return entry.get("inside", "{}").format(entry["text"] * entry["times"])


def comparable(value: Any) -> Any:
    """Drivers differ in whether a column's value is text, bytes or a number."""
    if type(value) is float and value.is_integer():
        value = int(value)
    return value if value is None or type(value) is bytes else str(value).encode()


class EachDatabase:
    def test_each_value_is_stored_as_it_was_meant_or_is_a_dead_letter(self: Any) -> None:
        for case, worker in itertools.product(CASES, self.workers):
            if self.NAME in case["in"]:
                with self.subTest(case["type"], client=type(worker).__name__):
                    self.try_case(case, worker)

    def try_case(self: Any, case: Dict[str, Any], worker: Any) -> None:
        """Each value has months of its own, except that all keys also meet in month 0."""
        pairs = [(each, each) for each in case.get("kept", [])] + case.get("spelled", [])
        good = [(value_of(given), value_of(stored)) for given, stored in pairs]
        values = good + [(value_of(each), None) for each in case.get("refused", [])]
        is_key, is_field = case.get("only") != "field", case.get("only") != "key"
        key, field = good[0] if is_key else ("a", "a"), good[0] if is_field else ("a", "a")
        self.create(key=case["type"] if is_key else "VARCHAR(9)", who=case["type"] if is_field else "VARCHAR(9)")
        self.settings = self.CARELESS
        self.model: Dict[Tuple[Any, int], List[Any]] = {}
        self.dead = 0

        self.store(worker, [(key, month, field) for month in range(1, len(values) + 2)]
                   + [(each, 0, None) for each in good if is_key])
        rows = [(key, len(values) + 1, None)]
        for month, value in enumerate(values, 1):
            rows += [(key, month, value), (key, -month, value)] if is_field else []
            rows += [(value, 0, None), (value, 100 + month, None)] if is_key else []
        self.store(worker, rows)
        self.store(worker, [(key, 1, None), (key, 1000, None)])  # no row of the statement has the field

    def store(self: Any, worker: Any, rows: List[Any]) -> None:
        """:param rows: a key, a month, and a field or None. Each value is a pair of what is given and what is stored"""
        events: Dict[Any, List[Any]] = {}  # by their kinds, because one process may not mix some
        for (key, stored_key), month, field in rows:
            values = {"n": 1, "who": field[0]} if field else {"n": 1}
            events.setdefault((classify(key)[1], classify(values.get("who"))[1]), []).append(((key, month), values))
            if stored_key is None or field and field[1] is None:
                self.dead += 1
                continue
            row = self.model.setdefault((comparable(stored_key), month), [0, None])
            row[:] = row[0] + 1, comparable(field[1]) if field else row[1]

        for some in events.values():
            self.add(some)
        errors = worker.store()
        self.assertEqual(self.backlog(), (0, self.dead), errors)
        table = self.sql(f"SELECT {self.shown('k')}, month, n, {self.shown('who')} FROM t")
        self.assertEqual({(comparable(k), month): [n, comparable(who)] for k, month, n, who in table}, self.model)

    def test_value_that_is_cut_on_its_way_fails_the_write(self: Any) -> None:
        def cut(columns: Any, rows: Any) -> Any:
            return whole(columns, [tuple(each[:3] if type(each) is str else each for each in row) for row in rows])

        whole = batch.derived_table
        for key, who in [("abcd", "x")] + [("abc", "long")] * (self.NAME != "sqlite"):  # it updates without u
            self.create()
            self.sql("INSERT INTO t (k, month, n) VALUES ('abc', 1, 1)")
            self.add([((key, 1), {"n": 1, "who": who})])
            with mock.patch.object(batch, "derived_table", cut):
                self.assertRegex(self.workers[0].store(), "does not keep what is written")
            self.assertEqual((self.sql("SELECT n FROM t"), self.backlog()), ([(1,)], (1, 0)))


class SqliteTest(EachDatabase, workers.InSqlite):
    NAME = "sqlite"
    CARELESS: Dict[str, str] = {}

    def shown(self, column: str) -> str:
        return column


class PostgresTest(EachDatabase, workers.InPostgres):
    NAME = "postgres"
    CARELESS = {"extra_float_digits": "0", "bytea_output": "escape", "datestyle": "German"}

    def start(self) -> None:
        super().start()
        self.sql("""CREATE TYPE tier AS ENUM ('free', 'paid', 'trial');
            CREATE DOMAIN plan AS tier; CREATE DOMAIN paying AS plan CHECK (VALUE::tier <> 'free');
            CREATE DOMAIN short AS varchar(3); CREATE DOMAIN code AS short;
            CREATE DOMAIN cents AS numeric(6, 2); CREATE DOMAIN price AS cents""")

    def shown(self, column: str) -> str:
        [(kind,)] = self.sql(f"SELECT pg_typeof({column})::text FROM t LIMIT 1")
        text = f"CASE WHEN {column} IS NOT NULL THEN concat({column}) END"
        return column if kind in ("bytea", "double precision") else text

    def test_each_row_of_a_large_record_is_proved_if_its_type_may_cut_it(self) -> None:
        for worker in self.workers:
            self.create("id serial", who="bit(3)")
            keys = [(f"k{i}", 1) for i in range(12_000)]
            self.add([(key, {"n": 1, "who": "101"}) for key in keys])
            worker.store()
            [last] = self.sql("SELECT k, month FROM t ORDER BY id DESC LIMIT 1")  # it is in the last page
            self.add([(key, {"n": 1, "who": "1011" if key == last else "111"}) for key in keys])
            self.assertRegex(worker.store(), "cannot hold .1011.")
            self.assertEqual((self.sql("SELECT sum(n) FROM t"), self.backlog()), ([(23_999,)], (0, 1)))


class MysqlTest(EachDatabase, workers.InMysql):
    NAME = "mysql" if ORACLE else "mariadb"
    CARELESS = {"sql_mode": "''"}

    def shown(self, column: str) -> str:
        return column if self.sql(f"SHOW COLUMNS FROM t LIKE '{column}'")[0][1] == "double" else f"CONCAT({column})"
