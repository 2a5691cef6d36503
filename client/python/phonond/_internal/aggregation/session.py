"""Runs statements on a connection of any supported driver."""

import functools
import inspect
import itertools
import re
from typing import Any, Callable, List, Mapping, Sequence, Tuple

from .connection import Connection
from .drivers import MYSQL, POSTGRES, SQLITE, dialect_of, driver_of
from .waiter import Waiter

_QUOTED_OR_PLACEHOLDER = re.compile(r""""[^"]*"|`[^`]*`|'[^']*'|\?""")


@functools.lru_cache(maxsize=128)
def _for_driver(statement: str, driver: str) -> str:
    if driver == "asyncpg":
        placeholders = (f"${number}" for number in itertools.count(1))
    else:
        placeholders = ("%s" for _ in itertools.count())
        if driver not in ("pg8000", "mysql"):  # the others format the whole statement, whatever is quoted
            statement = statement.replace("%", "%%")
    return _QUOTED_OR_PLACEHOLDER.sub(lambda match: next(placeholders) if match[0] == "?" else match[0], statement)


class Session:
    """A new connection. Statements have ? for each parameter.

    :param reads: whether each statement only reads, in a snapshot of its own
    """

    def __init__(self, connect: Callable[[], Any], wait: Waiter, reads: bool = False) -> None:
        self.owner = Connection(connect, wait, reads)
        self.connection = self.owner.driver
        self.wait = wait
        self._reads = reads
        self._cursor: Any = None
        self.owner.defer(self._close_cursor)  # after the statements that restore settings
        try:
            self.driver = driver_of(self.connection)
            self.dialect = dialect_of(self.driver)
            if reads:
                self._leave_transactions()
            # Behind PgBouncer, a prepared statement would stay on a server connection that other clients get.
            if hasattr(self.connection, "prepare_threshold") and not self.owner.borrowed:
                if not reads or not self._is_direct():
                    self.connection.prepare_threshold = None
        except BaseException as error:
            self.owner.note(error)
            self.close()
            raise

    def _is_direct(self) -> bool:
        """Whether psycopg is connected to PostgreSQL itself. A pooler reports a process id of its own making."""
        return self.query("SELECT pg_backend_pid()") == [(self.connection.info.backend_pid,)]

    def _leave_transactions(self) -> None:
        """It commits, because connect may have changed settings. A pool gets its connection back as it was."""
        if self.autocommits() or self.dialect == SQLITE:
            return
        self.end("COMMIT")
        if self.dialect == POSTGRES:
            self._set_autocommit(True)
            self.owner.defer(self._set_autocommit, False)
        elif self.dialect == MYSQL and self.owner.borrowed:
            self.owner.defer(self.end, "ROLLBACK")
        else:
            self.execute("SET autocommit = 1")

    def _set_autocommit(self, value: bool) -> None:
        if inspect.iscoroutinefunction(getattr(self.connection, "set_autocommit", None)):
            self.wait(self.connection.set_autocommit(value))
        else:
            self.connection.autocommit = value

    def autocommits(self) -> bool:
        if self.dialect == MYSQL:  # commit and rollback work in either mode, and Oracle's driver would ask the server
            return False
        autocommit = getattr(self.connection, "autocommit", None)
        if isinstance(autocommit, bool):  # sqlite3 has it from Python 3.12 on, and ignores it by default
            return autocommit
        return self.driver == "asyncpg" or self.dialect == SQLITE and self.connection.isolation_level is None

    def end(self, statement: str) -> None:
        """Ends the transaction with COMMIT or ROLLBACK."""
        if self.driver == "pg8000":  # its methods take several round trips, even outside a transaction: see query
            self.execute(statement)
        elif not self.autocommits():
            self.wait(self.connection.commit() if statement == "COMMIT" else self.connection.rollback())
        elif statement == "COMMIT" or getattr(self.connection, "in_transaction", True):
            self.execute(statement)

    def execute(self, statement: str, parameters: Sequence[Any] = ()) -> None:
        if parameters and self.dialect != SQLITE:
            statement = _for_driver(statement, self.driver)
        if self.driver == "asyncpg":
            self.wait(self.connection.execute(statement, *parameters))
        else:
            cursor = self._own_cursor()
            self.wait(cursor.execute(statement, parameters) if parameters else cursor.execute(statement))

    def execute_many(self, statement: str, rows: Sequence[Sequence[Any]]) -> None:
        """For SQLite only."""
        self.wait(self._own_cursor().executemany(statement, rows))

    def query(self, statement: str, parameters: Sequence[Any] = ()) -> List[Tuple[Any, ...]]:
        """The columns need different names, because a connection may return its rows as dicts."""
        if self.driver != "pg8000" or not parameters or not self._reads:
            return self._query(statement, parameters)
        # pg8000 parses, binds and executes in separate round trips. Outside a transaction, PgBouncer may send each to
        # another server connection, whose unnamed statement is another client's.
        self.execute("BEGIN")
        try:
            return self._query(statement, parameters)
        finally:
            self.execute("ROLLBACK")

    def _query(self, statement: str, parameters: Sequence[Any]) -> List[Tuple[Any, ...]]:
        if self.driver == "asyncpg":
            statement = _for_driver(statement, self.driver) if parameters else statement
            rows = self.wait(self.connection.fetch(statement, *parameters))
        else:
            self.execute(statement, parameters)
            rows = self.wait(self._cursor.fetchall())
        return [row if type(row) is tuple else tuple(row.values() if isinstance(row, Mapping) else row) for row in rows]

    def _own_cursor(self) -> Any:
        if self._cursor is None:
            self._cursor = self.wait(self.connection.cursor())
        return self._cursor

    def _close_cursor(self) -> None:
        if self._cursor is not None:
            self.wait(self._cursor.close())

    def close(self) -> None:
        self.owner.close()
