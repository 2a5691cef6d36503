"""Stores one generation of an aggregator in one transaction of PostgreSQL, SQLite or MySQL.

The guard is one row per aggregator, with the last stored generation and the positions of the sources at its end. A
second row, with a negative db, is its binding, in which the cluster records whose guard it is and what it covers. The
Go client uses the same table.
"""

import inspect
import os
import threading
from collections import Counter
from contextlib import nullcontext, suppress
from typing import Any, Callable, List, Optional, Tuple, Union

from ...exceptions import ConfigError, PermanentError
from . import settings
from .drivers import MYSQL, POSTGRES, SQLITE, is_named
from .errors import Scope, is_conflict, is_duplicate, lacks_table, scope_of
from .guard import GuardRows, Permit
from .rows import Page, Row, Schema
from .session import Session
from .table.catalog import Name, resolved_name
from .table.layout import Layout, read_layout
from .table.merger import Merger
from .table.statements import is_stale
from .waiter import Waiter

Store = Callable[[Any, List[Row]], object]
Target = Union[Store, Name]  # the application's function, or the table that this package writes

_CREATE = """CREATE TABLE IF NOT EXISTS phonond_aggregators (
    db INTEGER NOT NULL, name {} NOT NULL, generation BIGINT NOT NULL, positions {} NOT NULL, PRIMARY KEY (db, name))"""
_INSERT = "INSERT INTO phonond_aggregators (db, name, generation, positions) VALUES (?, ?, 0, '') "
_LOCK = _INSERT + "ON CONFLICT (db, name) DO UPDATE SET generation = phonond_aggregators.generation"
_LOCK_MYSQL = _INSERT + "ON DUPLICATE KEY UPDATE generation = generation"
_READ = "SELECT generation, positions FROM phonond_aggregators WHERE db = ? AND name = ?"
_READ_BINDINGS = "SELECT db, positions FROM phonond_aggregators WHERE db < 0 AND generation = ? OR name = ?"
_WRITE = "UPDATE phonond_aggregators SET generation = ?, positions = ? WHERE db = ? AND name = ?"

# A subtransaction gets an id of its own, and locks it, when it first writes.
_TRANSACTION_IDS = "SELECT count(*) FROM pg_locks WHERE locktype = 'transactionid' AND pid = pg_backend_pid()"

# How often locking the guard is tried. Workers that wait for a new row deadlock in MySQL when its insertion is undone.
_LOCK_ATTEMPTS = 4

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


def table_destination(name: Name) -> str:
    return "table:" + ".".join(name)


def _bytes(cell: Any) -> bytes:
    return cell.encode() if isinstance(cell, str) else bytes(cell)


class UnexplainedError(Exception):
    """The transaction has failed, and a row may be the cause."""

    def __init__(self, error: Exception) -> None:
        super().__init__(error)
        self.error = error


class Transaction:
    """A new connection's transaction. After a rollback, it can begin again.

    :param binding_key: the reply to AGG.BIND
    :param wait: its timeout is also how long the database waits for a statement or for this process
    """

    def __init__(
        self, connect: Callable[[], Any], db: int, schema: Schema, target: Target, binding_key: int, wait: Waiter,
    ) -> None:
        self.positions = b""  # those of the sources, in the guard
        self.used = not callable(target)  # whether the last call of store has used the transaction
        self._session = Session(connect, wait)
        self._connection = self._session.connection
        self._dialect = self._session.dialect
        self._django = self._session.owner.django
        self._row = (db, schema.name)
        self._binding_row = (-1 - db, schema.name)
        self._binding_key = binding_key
        self._destination = "store"
        self._schema = schema
        self._target = target
        self._layout: Optional[Layout] = None
        self._merger: Optional[Merger] = None
        self._prepared = False
        self._wait = wait
        self._held: Optional[Any] = None
        self._commit_failed = False

    def begin(self) -> GuardRows:
        """Locks and reads the guard, and checks the table."""
        if self._session.driver == "asyncpg" and callable(self._target):
            raise ConfigError("asyncpg has no cursor for store: pass table and key instead")
        if self._dialect == SQLITE and self._held is None:
            self._held = _no_fork
            self._held.acquire()

        if not self._prepared:
            settings.prepare(self._session)
            self._prepared = True
        self._lock_or_create()
        lock = " FOR UPDATE" if self._dialect == MYSQL else ""
        [(generation, positions)] = self._session.query(_READ + lock, self._row)
        self.positions = _bytes(positions)
        if not callable(self._target):
            self._inspect(self._target)
        elif self._dialect == SQLITE:
            settings.check_sqlite_commit(self._session, None)
        return GuardRows(self._destination, int(generation), self.positions, self.bindings())

    def bindings(self) -> List[bytes]:
        """They include the guards of namesakes, which have no binding if an old client has written them."""
        own, name = self._row
        rows = self._session.query(_READ_BINDINGS, (self._binding_key, name))
        return sorted(_bytes(text) if db < 0 else b"0:%d:%b" % (db, _bytes(text)) for db, text in rows if db != own)

    def _inspect(self, name: Name) -> None:
        if self._layout is None or is_stale(self._layout):
            self._layout = read_layout(self._session, name, self._schema)
            self._destination = table_destination(resolved_name(self._session, name))
        if self._dialect == SQLITE:
            settings.check_sqlite_commit(self._session, self._layout.catalog.schema)
        self._merger = Merger(self._session, self._layout)

    def scope_of(self, error: Exception) -> Scope:
        return scope_of(error, self._dialect)

    def _lock_or_create(self) -> None:
        """Creates the table only if it is missing, because a user may lack the privilege."""
        refusal = None
        for left in reversed(range(_LOCK_ATTEMPTS)):
            try:
                return self._lock()
            except Exception as error:
                missing = lacks_table(error, self._dialect)
                if missing and refusal is not None:
                    raise ConfigError(
                        f"the table phonond_aggregators is missing, and cannot be created: {refusal}") from refusal
                if not left or not (missing or is_conflict(error, self._dialect)):
                    raise
            self._session.end("ROLLBACK")
            if missing:
                refusal = self._create()

    def _create(self) -> Optional[Exception]:
        """Returns the error, if any. In PostgreSQL, IF NOT EXISTS fails when another worker creates the table too."""
        types = ("VARBINARY(255)", "LONGTEXT") if self._dialect == MYSQL else ("TEXT", "TEXT")
        try:
            self._session.execute(_CREATE.format(*types) + (" ENGINE = InnoDB" if self._dialect == MYSQL else ""))
            if not self._session.autocommits():
                self._session.end("COMMIT")
        except Exception as error:
            with suppress(Exception):  # the next statement fails too, if it matters
                self._session.end("ROLLBACK")
            return error
        return None

    def _lock(self) -> None:
        settings.begin(self._session, read_committed=not callable(self._target))  # a store may rely on its own level
        self._lock_row(self._row)

    def _lock_row(self, row: Tuple[int, str]) -> None:
        """It inserts the row if that is missing."""
        self._session.execute(_LOCK_MYSQL if self._dialect == MYSQL else _LOCK, row)

    def set_guard(self, generation: int) -> None:
        self._session.execute(_WRITE, (generation, self.positions.decode(), *self._row))

    def write(self, rows: Page) -> Optional[Exception]:
        """Writes rows. If the database rejects one, it undoes them all, and returns the error."""
        rejection = self._write(rows)
        if rejection is not None and self._merger and len(rows) == 1 and is_duplicate(rejection, self._dialect):
            return self._write(rows)  # another writer may have just inserted the key
        return rejection

    def _write(self, rows: Page) -> Optional[Exception]:
        self._session.execute("SAVEPOINT phonond_rows")
        if callable(self._target):
            rejection = self._call(self._target, self._schema.to_dicts(rows))
        else:
            rejection = self._merge(rows)
        if rejection is not None and self.scope_of(rejection) is Scope.UNKNOWN:
            raise UnexplainedError(rejection)

        try:
            if rejection is not None:
                self._session.execute("ROLLBACK TO SAVEPOINT phonond_rows")
            self._session.execute("RELEASE SAVEPOINT phonond_rows")
        except Exception as error:
            if self.scope_of(error) is Scope.GENERAL:
                raise
            ended = ConfigError("the transaction has ended or failed in store, which must neither commit, roll back "
                                f"nor catch the database's errors: {error}")
            ended.__cause__ = error
            raise UnexplainedError(rejection or ended) from error
        return rejection

    def _merge(self, rows: Page) -> Optional[Exception]:
        """Returns an error that a row may have caused."""
        assert self._merger is not None
        try:
            self._merger.write(rows)
        except Exception as error:
            if self.scope_of(error) is Scope.GENERAL:
                raise
            return error
        return None

    def _call(self, store: Store, rows: List[Row]) -> Optional[Exception]:
        """Returns an error that a row may have caused, and sets used.

        store gets the driver's own cursor, because the drivers' helper functions refuse a proxy.
        """
        failure = None
        cursor = self._wait(self._connection.cursor())
        traces = self._traces(cursor)
        statements = self._statements()
        try:
            with self._django.atomic() if self._django else nullcontext():
                result = store(cursor, rows)
                if inspect.iscoroutinefunction(cursor.execute) and not inspect.isawaitable(result):
                    raise ConfigError("the connection is asynchronous, so store must be a coroutine function")
                if self._django:
                    self._django.finish(result)
                else:
                    self._wait(result)
        except Exception as error:
            if self.scope_of(error) is Scope.GENERAL:
                raise
            failure = error
        finally:
            self.used = True
            with suppress(Exception):  # only store can have closed the cursor
                self.used = self._traces(cursor) != traces
            with suppress(Exception):  # the next statement fails too, if it matters
                self._wait(cursor.close())
        self.used = self.used or self._used_otherwise(statements, failure)
        return failure

    def _traces(self, cursor: Any) -> Tuple[Any, ...]:
        """Returns what shows without a query that the transaction is used."""
        changes = self._connection.total_changes if self._dialect == SQLITE else 0
        return cursor.rowcount, cursor.description, changes, self._django and self._django.queries

    def _statements(self) -> int:
        """Returns the number of statements that MySQL has received in this session, including this one."""
        if self._dialect != MYSQL:
            return 0
        return int(self._session.query("SHOW SESSION STATUS LIKE 'Questions'")[0][1])

    def _used_otherwise(self, statements: int, failure: Optional[Exception]) -> bool:
        """Asks the database, because store may have used another cursor of the connection."""
        if self._dialect == SQLITE:  # a failed statement leaves no trace, but no other connection can write meanwhile
            return is_named(failure, "DatabaseError")
        try:
            if self._dialect == POSTGRES:
                return self._has_written()
            return self._statements() > statements + 1
        except Exception:  # a statement of store has aborted the transaction
            return True

    def _has_written(self) -> bool:
        """If the user may not ask PostgreSQL, store is trusted. The savepoint ends with the one around store."""
        self._session.execute("SAVEPOINT phonond_locks")
        try:
            return bool(self._session.query(_TRANSACTION_IDS)[0][0] > 1)
        except Exception:
            self._session.execute("ROLLBACK TO SAVEPOINT phonond_locks")
            return True

    def rehearse(self, write: Callable[[], Optional[Exception]]) -> Optional[Exception]:
        """Returns the error of write, or that which the commit would have. Only SQLite has to defer constraints."""
        if self._dialect != SQLITE or not self._commit_failed:  # the check reads the whole database
            return write()
        before = self._violations()
        error = write()
        if error is None and (added := self._violations() - before):
            table, _, parent, _ = next(iter(added))
            return PermanentError(f"FOREIGN KEY constraint failed: a row of {table} has no parent in {parent}")
        return error

    def _violations(self) -> "Counter[Tuple[Any, ...]]":
        return Counter(self._session.query("PRAGMA foreign_key_check"))

    def commit(self, fence: int, permit: Permit) -> None:
        self._lock_row(self._binding_row)
        self._session.execute(_WRITE, (self._binding_key, permit.binding.decode(), *self._binding_row))
        self.positions = permit.positions
        self.set_guard(fence)
        try:
            self._session.end("COMMIT")
        except Exception as error:
            if self.scope_of(error) is Scope.GENERAL:
                raise
            self._commit_failed = True
            raise UnexplainedError(error) from error
        if self._django:
            self._django.committed()

    def rollback(self) -> None:
        self._session.end("ROLLBACK")
        if self._django:
            self._django.rolled_back()

    def close(self) -> None:
        """Rolls back unless the transaction has committed, and closes the connection."""
        try:
            with suppress(Exception):  # the connection is broken, so the database rolls back
                self.rollback()
            self._session.close()
        finally:
            if self._held is not None:
                self._held.release()
