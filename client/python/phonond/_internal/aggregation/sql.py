"""Stores one generation of an aggregator in one transaction of PostgreSQL, SQLite or MySQL.

The guard is one row per aggregator, with the last stored generation and the positions of the sources at its end. The Go
client uses the same table.
"""

import inspect
import os
import sys
import threading
from contextlib import suppress
from typing import Any, Callable, List, Mapping, Optional, Sequence

from ...exceptions import ConfigError, PermanentError
from ..runtime.clock import milliseconds
from .rows import Row

POSTGRES, SQLITE, MYSQL = "PostgreSQL", "SQLite", "MySQL"
_DRIVERS = {
    "psycopg": POSTGRES, "psycopg2": POSTGRES, "pg8000": POSTGRES, "sqlite3": SQLITE, "aiosqlite": SQLITE,
    "pymysql": MYSQL, "MySQLdb": MYSQL, "mysql": MYSQL, "aiomysql": MYSQL,
}

_CREATE = """CREATE TABLE IF NOT EXISTS phonond_aggregators (
    db INTEGER NOT NULL, name {} NOT NULL, generation BIGINT NOT NULL, positions {} NOT NULL, PRIMARY KEY (db, name))"""
_INSERT = "INSERT INTO phonond_aggregators (db, name, generation, positions) VALUES (?, ?, 0, '') "
_LOCK = _INSERT + "ON CONFLICT (db, name) DO UPDATE SET generation = phonond_aggregators.generation"
_LOCK_MYSQL = _INSERT + "ON DUPLICATE KEY UPDATE generation = generation"
_READ = "SELECT generation, positions FROM phonond_aggregators WHERE db = ? AND name = ?"
_WRITE = "UPDATE phonond_aggregators SET generation = ?, positions = ? WHERE db = ? AND name = ?"

# The errors that concern a row rather than the database or the program: the classes of SQLSTATE for invalid data,
# violated constraints and check options, exceeded limits and a trigger's errors, and MySQL's numbers for them.
# 21000 means that two keys, such as 1 and "1", are one to the database. Halving separates them.
_ROW_STATES = "21000", "22", "23", "44", "54", "P0001"
_ROW_NUMBERS = {1048, 1062, 1264, 1265, 1292, 1366, 1369, 1406, 1451, 1452, 1644, 1690, 3819, 4025}

# SQLite keeps its file locks in memory too, so a child that is forked during a transaction could never write.
_no_fork = threading.RLock()
_FORK_WAIT = 10.0


def _before_fork() -> None:
    _no_fork.acquire(timeout=_FORK_WAIT)


def _after_fork_in_parent() -> None:
    with suppress(RuntimeError):  # the wait has timed out
        _no_fork.release()


def _after_fork_in_child() -> None:
    global _no_fork
    _no_fork = threading.RLock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent, after_in_child=_after_fork_in_child)


class Transaction:
    """A new connection's transaction.

    :param wait: returns its argument, or the result of an awaitable one
    :param timeout: how long the database waits for a statement or for this process, in seconds
    """

    def __init__(self, connection: Any, db: int, name: str, wait: Callable[[Any], Any], timeout: float) -> None:
        if hasattr(connection, "get_new_connection"):  # Django's, which belongs to a thread and its transactions
            connection = connection.get_new_connection(connection.get_connection_params())
        self._owner = connection  # closing SQLAlchemy's returns the driver's to its pool
        if hasattr(connection, "exec_driver_sql"):
            connection = connection.connection

        self._connection = getattr(connection, "dbapi_connection", connection)
        self._row = (db, name)
        self._wait = wait
        self._timeout = timeout
        self._dialect = ""
        self._cursor: Any = None
        self._positions = b""
        self._held: Optional[Any] = None

    def begin(self, generation: int) -> Optional[bytes]:
        """Locks the guard. If the generation is stored already, it returns the sources' positions in the database."""
        self._dialect = _dialect(self._connection)
        if self._dialect == SQLITE:
            self._held = _no_fork
            self._held.acquire()

        self._cursor = self._wait(self._connection.cursor())
        try:
            self._lock()
        except Exception:  # a user without the privilege to create tables can still use an existing one
            self._end("ROLLBACK")
            types = ("VARBINARY(255)", "LONGTEXT") if self._dialect == MYSQL else ("TEXT", "TEXT")
            self._execute(_CREATE.format(*types))
            self._wait(self._connection.commit())
            self._lock()

        self._execute(_READ + (" FOR UPDATE" if self._dialect == MYSQL else ""), self._row)
        found = self._wait(self._cursor.fetchone())
        stored, positions = found.values() if isinstance(found, Mapping) else found
        self._positions = positions.encode() if isinstance(positions, str) else bytes(positions)
        if stored == -generation:
            raise ConfigError(
                f"store has committed the transaction, so generation {generation} may be partly stored. Remove the "
                "commit or DDL from store. Then drop that generation with 'phononctl records drop', or, to store all "
                f"of it, set the generation in phonond_aggregators to {generation - 1}")

        if abs(stored) >= generation:
            return self._positions
        self._execute(_WRITE, (-generation, self._positions.decode(), *self._row))  # until commit has seen all rows
        return None

    def _lock(self) -> None:
        if self._dialect == MYSQL or self._autocommits():
            self._execute("BEGIN")
        # A worker that hangs must not keep the guard locked.
        if self._dialect == POSTGRES:
            for setting in "statement_timeout", "idle_in_transaction_session_timeout":
                self._execute(f"SET LOCAL {setting} = {min(milliseconds(self._timeout), 2 ** 31 - 1)}")
            self._execute("SET CONSTRAINTS ALL IMMEDIATE")  # at the commit, a violation would not name its row
        elif self._dialect == MYSQL:
            self._execute(f"SET SESSION wait_timeout = {int(self._timeout) + 1}")
        self._execute(_LOCK_MYSQL if self._dialect == MYSQL else _LOCK, self._row)

    def write(self, store: Callable[[Any, List[Row]], object], rows: List[Row]) -> Optional[Exception]:
        """Calls store. If the database rejects a row, it undoes the call, and returns the error."""
        self._execute("SAVEPOINT phonond_rows")
        rejection = None
        cursor = self._wait(self._connection.cursor())
        try:
            result = store(cursor, rows)
            if inspect.iscoroutinefunction(cursor.execute) and not inspect.isawaitable(result):
                raise ConfigError("the connection is asynchronous, so store must be a coroutine function")
            self._wait(result)
        except Exception as error:
            if not self._concerns_row(error):
                raise
            rejection = error
        finally:
            with suppress(Exception):  # the next statement fails too, if it matters
                self._wait(cursor.close())

        try:
            if rejection is not None:
                self._execute("ROLLBACK TO SAVEPOINT phonond_rows")
            self._execute("RELEASE SAVEPOINT phonond_rows")
        except Exception as error:
            raise ConfigError(f"the transaction has ended or failed in store, which must neither commit, roll back nor "
                              f"catch the database's errors: {rejection or error}") from error
        return rejection

    def commit(self, fence: int, positions: Optional[bytes]) -> bytes:
        """Commits, and returns the positions in the database. If positions is None, they stay as they are."""
        if positions is not None:
            self._positions = positions
        self._execute(_WRITE, (fence, self._positions.decode(), *self._row))
        self._end("COMMIT")
        return self._positions

    def close(self) -> None:
        """Rolls back unless the transaction has committed, and closes the connection."""
        try:
            with suppress(Exception):  # the connection is broken, so the database rolls back
                self._end("ROLLBACK")
                if self._dialect == MYSQL:  # the connection may belong to a pool
                    self._execute("SET SESSION wait_timeout = DEFAULT")
            with suppress(Exception):
                self._wait(self._owner.close())
        finally:
            if self._held is not None:
                self._held.release()

    def _autocommits(self) -> bool:
        autocommit = getattr(self._connection, "autocommit", None)
        if isinstance(autocommit, bool):  # sqlite3 has it from Python 3.12 on, and ignores it by default
            return autocommit
        return self._dialect == SQLITE and self._connection.isolation_level is None

    def _end(self, statement: str) -> None:
        if not self._autocommits():
            self._wait(self._connection.commit() if statement == "COMMIT" else self._connection.rollback())
        elif statement == "COMMIT" or getattr(self._connection, "in_transaction", True):
            self._execute(statement)

    def _execute(self, statement: str, parameters: Sequence[Any] = ()) -> None:
        if self._dialect != SQLITE:
            statement = statement.replace("?", "%s")
        self._wait(self._cursor.execute(statement, parameters) if parameters else self._cursor.execute(statement))

    def _concerns_row(self, error: Exception) -> bool:
        if isinstance(error, (PermanentError, ArithmeticError, UnicodeError)):
            return True
        details = error.args[0] if error.args else None
        if self._dialect == MYSQL and isinstance(details, int):
            return details in _ROW_NUMBERS

        state = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
        if state is None and isinstance(details, dict):  # pg8000
            state = details.get("C")
        if isinstance(state, str):
            return state.startswith(_ROW_STATES)
        if isinstance(error, ValueError) and "NUL" in str(error):  # psycopg2 cannot send such text
            return True
        return any(kind.__name__ in ("IntegrityError", "DataError") for kind in type(error).__mro__)


def _dialect(connection: Any) -> str:
    for kind in type(connection).__mro__:
        driver = kind.__module__.partition(".")[0]
        if driver in _DRIVERS and driver in sys.modules:
            return _DRIVERS[driver]
    raise ConfigError(f"connect must return a connection of one of {', '.join(_DRIVERS)}, not "
                      f"{type(connection).__name__}. For another driver, pass store without connect")
