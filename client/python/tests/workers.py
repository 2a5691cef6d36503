"""Runs one test of a table with the Python client and with the Go client, in each database.

The table is t, with the key (k, month). PHONOND_GO_WORKER names the program in scripts/lab/e2e/tables, which
"make tables" builds. Without it, only the Python client runs.
"""

import json
import os
import sqlite3
import subprocess
from datetime import date, datetime, timezone
from typing import Any, Dict, List, Sequence, Tuple
from urllib.parse import quote, urlencode
from uuid import UUID

import phonond
import psycopg
import pymysql
from phonond._internal.transport import replies

from .databases import start_mysql, start_postgres
from .harness import nodes
from .test_aggregator_table import TableCase

FIELDS = {"n": "sum", "x": "sum", "seen": "max", "who": "last"}
Key = Tuple[Any, int]


class PythonWorker:
    def __init__(self, case: "WorkersCase") -> None:
        self._case = case

    def _open(self, **options: Any) -> phonond.Aggregator:
        return phonond.Aggregator(self._case.name, FIELDS, client=self._case.app, connect=self._case.connect_worker,
                                  table="t", key=("k", "month"), every=3600, **options)

    def store(self) -> str:
        """Stores what waits, and returns the texts of all errors."""
        errors: List[object] = []
        try:
            self._open(on_error=errors.append).close()
        except phonond.PendingError as error:
            errors.append(f"close: {error}")
        return "\n".join(map(str, errors))

    def get(self, keys: Sequence[Key]) -> List[Any]:
        """Returns the total, None or an error's text for each key."""
        results: List[Any] = []
        with self._open(store=False) as reader:
            for key in keys:
                try:
                    results.append(reader.get(key))
                except phonond.PhononError as error:
                    results.append(str(error))
        return results


class GoWorker:
    def __init__(self, case: "WorkersCase", program: str) -> None:
        self._case = case
        self._process = case.enterContext(
            subprocess.Popen([program, *nodes()], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))

    def store(self) -> str:
        return "\n".join(self.get([]))

    def get(self, keys: Sequence[Key]) -> List[Any]:
        driver, source = self._case.go_source()
        request = {"driver": driver, "source": source, "name": self._case.name,
                   "kind": type(keys[0][0]).__name__ if keys else "str",
                   "keys": [{"k": k, "month": month} for k, month in keys]}
        print(json.dumps(request, default=_for_go), file=self._process.stdin, flush=True)
        return json.loads(self._process.stdout.readline(), object_hook=_from_go)


def _for_go(part: Any) -> Any:
    if type(part) is date:
        return {"year": part.year, "month": part.month, "day": part.day}
    return list(part.bytes) if type(part) is UUID else part.decode() if type(part) is bytes else part.isoformat()


def _from_go(total: Dict[str, Any]) -> Dict[str, Any]:
    return {**total, "seen": total["seen"] and datetime.fromisoformat(total["seen"]).astimezone(timezone.utc)}


class WorkersCase(TableCase):
    """The workers' connections get the settings in the attribute of that name. Those of the test do not."""

    def setUp(self) -> None:
        super().setUp()
        self.settings: Dict[str, str] = {}
        program = os.environ.get("PHONOND_GO_WORKER")
        self.workers = [PythonWorker(self), *([GoWorker(self, program)] if program else [])]

    def create(self, *more: str, key: str = "VARCHAR(20)", who: str = "VARCHAR(20)", options: str = "") -> None:
        """Goes on with another aggregator, and a new table with further columns and constraints."""
        self.anew()
        self.settings = {}
        columns = [f"k {key} NOT NULL", "month INT NOT NULL", "n BIGINT NOT NULL", "x DOUBLE PRECISION",
                   f"seen {self.AWARE}", f"who {who}", *more, "UNIQUE (k, month)"]
        self.sql(f"CREATE TABLE t ({', '.join(columns)}) {options}")

    def add(self, rows: Sequence[Tuple[Key, Dict[str, Any]]]) -> None:
        with self.adder(FIELDS) as adder:
            for key, values in rows:
                adder.add(key, values)

    def backlog(self) -> Tuple[int, int]:
        """Returns the numbers of rows that wait, and of dead letters."""
        info = replies.mapping(self.client.execute("AGG.INFO", self.name))
        return info["rows"], info["dead_letters"]


class InSqlite(WorkersCase):
    ID = "id INTEGER PRIMARY KEY AUTOINCREMENT"
    RAISE = "SELECT RAISE(ABORT, 'frozen')"

    def connect_worker(self) -> sqlite3.Connection:
        db = self.connect()
        for name, value in self.settings.items():
            db.execute(f"PRAGMA {name} = {value}")
        return db

    def go_source(self) -> Tuple[str, str]:
        return "sqlite3", self.path + "?" + urlencode({"_" + name: value for name, value in self.settings.items()})

    def trigger(self, name: str, event: str, statement: str, time: str = "BEFORE") -> str:
        """Returns the statement that drops it."""
        self.sql(f"CREATE TRIGGER {name} {time} {event} ON t BEGIN {statement}; END")
        return f"DROP TRIGGER {name}"

    def assign(self, name: str, event: str, column: str, value: str) -> str:
        """Like trigger, for one that changes a column of each row."""
        return self.trigger(name, event, f"UPDATE t SET {column} = {value} WHERE rowid = NEW.rowid", "AFTER")


class InPostgres(WorkersCase):
    AWARE = "timestamptz"
    ID = "id serial PRIMARY KEY"
    RAISE = "RAISE 'frozen'"

    def start(self) -> None:
        self.address = start_postgres(self)
        self.sql("""CREATE ROLE app; GRANT ALL ON SCHEMA public TO app;
            ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO app;
            ALTER DEFAULT PRIVILEGES GRANT ALL ON SEQUENCES TO app""")

    def connect(self) -> Any:
        return psycopg.connect(**self.address)

    def _options(self) -> str:
        return " ".join(f"-c {name}={value}" for name, value in self.settings.items())

    def connect_worker(self) -> Any:
        return psycopg.connect(**self.address, options=self._options())

    def go_source(self) -> Tuple[str, str]:
        return "pgx", psycopg.conninfo.make_conninfo(**self.address, options=self._options())

    def trigger(self, name: str, event: str, statement: str) -> str:
        self.sql(f"""CREATE OR REPLACE FUNCTION {name}() RETURNS trigger LANGUAGE plpgsql
                AS $$ BEGIN {statement}; RETURN NEW; END $$;
            CREATE TRIGGER {name} BEFORE {event} ON t FOR EACH ROW EXECUTE FUNCTION {name}()""")
        return f"DROP TRIGGER {name} ON t"

    def assign(self, name: str, event: str, column: str, value: str) -> str:
        return self.trigger(name, event, f"NEW.{column} := {value}")

    def create_partitioned(self, *more: str, **options: str) -> str:
        """Creates a table that takes the months 1 and 2, and returns the statement that adds the others."""
        self.create(*more, **options, options="PARTITION BY RANGE (month)")
        self.sql("CREATE TABLE early PARTITION OF t FOR VALUES FROM (0) TO (3)")
        return "CREATE TABLE late PARTITION OF t DEFAULT"

    def leave_ids(self, count: int) -> str:
        """Returns the statement that makes room for more."""
        self.sql(f"SELECT setval('t_id_seq', {2 ** 31 - 1 - count})")
        return "ALTER TABLE t ALTER id TYPE bigint; ALTER SEQUENCE t_id_seq AS bigint"


class InMysql(WorkersCase):
    TEXT = "VARCHAR(20)"
    AWARE = "DATETIME(6)"
    ID = "id INT AUTO_INCREMENT PRIMARY KEY"
    RAISE = "SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'frozen'"

    def start(self) -> None:
        self.address = start_mysql(self)

    def connect(self) -> Any:
        return pymysql.connect(**self.address, ssl_disabled=True)  # loading certificates would take most of the time

    def connect_worker(self) -> Any:
        db = self.connect()
        for name, value in self.settings.items():
            db.cursor().execute(f"SET SESSION {name} = {value}")
        return db

    def go_source(self) -> Tuple[str, str]:
        return "mysql", f"root@unix({self.address['unix_socket']})/test?{urlencode(self.settings, quote_via=quote)}"

    def trigger(self, name: str, event: str, statement: str) -> str:
        self.sql(f"CREATE TRIGGER {name} BEFORE {event} ON t FOR EACH ROW {statement}")
        return f"DROP TRIGGER {name}"

    def assign(self, name: str, event: str, column: str, value: str) -> str:
        return self.trigger(name, event, f"SET NEW.{column} = {value}")

    def create_partitioned(self, *more: str, **options: str) -> str:
        self.create(*more, **options, options="PARTITION BY RANGE (month) (PARTITION early VALUES LESS THAN (3))")
        return "ALTER TABLE t ADD PARTITION (PARTITION late VALUES LESS THAN MAXVALUE)"

    def leave_ids(self, count: int) -> str:
        self.sql(f"ALTER TABLE t AUTO_INCREMENT = {2 ** 31 - count}")
        return f"ALTER TABLE t MODIFY id BIGINT AUTO_INCREMENT, AUTO_INCREMENT = {2 ** 32}"
