"""Stores each record once in PostgreSQL or SQLite, although it may be executed more than once.

The guard is a table with the last stored generation of each resource. It is apart from the application's tables,
because generations are ordered only within one resource of one Redis database, and several resources may write one row.
The Go client uses the same table.
"""

import asyncio
import hashlib
import inspect
import logging
import sys
from contextlib import closing, contextmanager, suppress
from typing import Any, Awaitable, Callable, Generator, Iterable, Iterator, List, NamedTuple, Tuple, TypeVar

from .exceptions import ConfigError
from .update import Update

__all__ = ["SCHEMA", "store", "store_async"]

logger = logging.getLogger("phonond")

# Creates the guard's table. Clusters that use the same keys must not share it.
SCHEMA = """CREATE TABLE IF NOT EXISTS phonond_generations (
    db         INTEGER NOT NULL,
    resource   TEXT    NOT NULL,
    generation BIGINT  NOT NULL,
    PRIMARY KEY (db, resource)
)"""

# Changes no row if the generation is stored already. It locks the row until the transaction ends, so a second executor
# of the record waits for the outcome of the first.
_ADVANCE = """INSERT INTO phonond_generations (db, resource, generation) VALUES (?, ?, ?)
ON CONFLICT (db, resource) DO UPDATE SET generation = excluded.generation
WHERE phonond_generations.generation < excluded.generation"""

_FIND = "SELECT 1 FROM phonond_generations WHERE db = ? AND resource = ?"
_FIND_LATER = _FIND + " AND generation > ?"

# PostgreSQL's index may refuse a longer resource, in bytes. The guard then uses a digest, as the Go client does.
_LONGEST_RESOURCE = 2680

_PLACEHOLDERS = {"qmark": "?", "format": "%s", "pyformat": "%s"}

# Fails if write has caught an error of PostgreSQL, after which COMMIT would roll back and report success.
_CHECK = "SELECT 1"

# How long store_async waits for a rollback, in seconds. The call may have been cancelled because the database hangs.
_ROLLBACK_TIME = 5.0

U = TypeVar("U", bound=Update)
_Row = Tuple[int, str, int]  # a database, a resource and a generation


class _Dialect(NamedTuple):
    placeholder: str
    sqlite: bool

    def sql(self, statement: str) -> str:
        return statement.replace("?", self.placeholder)


def store(connection: Any, updates: Iterable[U], write: Callable[[Any, U], object]) -> None:
    """Calls write(cursor, update) for each record that is not stored yet, and commits. After an error it rolls back.

    Call it from execute_batch, or from execute with [self].

    It refuses a connection in autocommit mode, or inside Django's atomic(). It logs a warning if it skips a record
    because a later generation is stored, which may be another cluster's.

    :param connection: a connection of DB-API (as of psycopg or sqlite3), Django or SQLAlchemy, that nothing else uses
        meanwhile. The cursor is always DB-API's.
    """
    with _transaction(connection) as (dialect, raw), closing(raw.cursor()) as guard, closing(raw.cursor()) as cursor:
        warned = False
        for row, update in _rows(updates):
            if not dialect.sqlite and (digest := _digest(row)) != row:
                if _is_text(row[1]):
                    guard.execute(dialect.sql(_FIND), row[:2])
                row = row if _is_text(row[1]) and guard.fetchone() is not None else digest
            guard.execute(_advance(dialect), row)
            changed = _changed(guard) if dialect.sqlite else guard.fetchone() is not None
            if changed and inspect.iscoroutine(result := write(cursor, update)):
                result.close()
                raise ConfigError("write is a coroutine function: use store_async")
            if not changed and not warned:
                guard.execute(dialect.sql(_FIND_LATER), row)
                warned = _warn_if_later(guard.fetchone(), update)
        guard.execute(_CHECK)
        guard.fetchone()


async def store_async(connection: Any, updates: Iterable[U], write: Callable[[Any, U], Awaitable[object]]) -> None:
    """Like store, for psycopg's AsyncConnection or aiosqlite. If a rollback fails, it closes the connection."""
    dialect = _dialect(connection)
    try:
        async with connection.cursor() as guard, connection.cursor() as cursor:
            warned = False
            for row, update in _rows(updates):
                if not dialect.sqlite and (digest := _digest(row)) != row:
                    if _is_text(row[1]):
                        await guard.execute(dialect.sql(_FIND), row[:2])
                    row = row if _is_text(row[1]) and await guard.fetchone() is not None else digest
                await guard.execute(_advance(dialect), row)
                changed = _changed(guard) if dialect.sqlite else await guard.fetchone() is not None
                if changed:
                    await write(cursor, update)
                elif not warned:
                    await guard.execute(dialect.sql(_FIND_LATER), row)
                    warned = _warn_if_later(await guard.fetchone(), update)
            await guard.execute(_CHECK)
            await guard.fetchone()
        await connection.commit()
    except BaseException:  # also a cancellation, or the next call would commit the guard without the write
        try:
            await asyncio.wait_for(connection.rollback(), _ROLLBACK_TIME)
        except BaseException:  # the first error says why
            with suppress(Exception):
                await connection.close()
        raise


@contextmanager
def _transaction(connection: Any) -> Iterator[Tuple[_Dialect, Any]]:
    """Yields what makes cursors, and then commits.

    The guard needs a cursor of its own: in pipeline mode, it would otherwise fetch the results of write.
    """
    if hasattr(connection, "in_atomic_block"):
        yield from _django_transaction(connection)
        return

    transaction = connection
    if hasattr(connection, "exec_driver_sql"):  # SQLAlchemy's, which must know of the transaction if write uses it
        transaction = connection.get_transaction() or connection.begin()
        connection = connection.connection

    dialect = _dialect(getattr(connection, "dbapi_connection", connection))
    if inspect.iscoroutinefunction(connection.commit):
        raise ConfigError("the connection is asynchronous: use store_async")

    try:
        yield dialect, connection
        transaction.commit()
    except BaseException:  # otherwise the next call would commit the guard without the write
        with suppress(Exception):  # the connection is broken, and the first error says why
            transaction.rollback()
        raise


def _django_transaction(connection: Any) -> Generator[Tuple[_Dialect, Any], None, None]:
    if connection.in_atomic_block or not connection.get_autocommit():
        raise ConfigError("the guard cannot commit inside Django's atomic(): flush outside it, or set execute_timeout")
    with sys.modules["django.db.transaction"].atomic(using=connection.alias):
        yield _Dialect("%s", connection.vendor == "sqlite"), connection


def _dialect(connection: Any) -> _Dialect:
    """Checks a DB-API connection, and returns its driver's dialect."""
    for kind in type(connection).__mro__:
        driver = kind.__module__.partition(".")[0].replace("aiosqlite", "sqlite3")  # older ones lack paramstyle
        style = getattr(sys.modules.get(driver), "paramstyle", None)
        if style in _PLACEHOLDERS:
            break
    else:
        raise ConfigError(f"{type(connection).__name__} is not a DB-API connection with ? or %s as placeholder")

    autocommit = getattr(connection, "autocommit", None)
    if not isinstance(autocommit, bool):  # sqlite3 has it from Python 3.12 on, and ignores it by default
        autocommit = getattr(connection, "isolation_level", "") is None
    if autocommit:
        raise ConfigError("the connection must not be in autocommit mode: the guard and the write need one transaction")
    return _Dialect(_PLACEHOLDERS[style], hasattr(sys.modules[driver], "sqlite_version"))


def _advance(dialect: _Dialect) -> str:
    """Returns the guard's statement. psycopg has no rowcount in pipeline mode, and SQLite no RETURNING before 3.35."""
    return dialect.sql(_ADVANCE) + ("" if dialect.sqlite else " RETURNING 1")


def _changed(cursor: Any) -> bool:
    if cursor.rowcount < 0:
        raise ConfigError("the driver does not count changed rows, so the guard cannot tell what is stored")
    return bool(cursor.rowcount)


def _warn_if_later(later: object, update: Update) -> bool:
    """Logs a warning if _FIND_LATER has found a row for a skipped record, and returns whether it has.

    A plain repeat finds its own generation. A later one is no error: it also follows a takeover, recovery or restore.
    """
    if later is not None:
        logger.warning("generation %d of %s is skipped, because phonond_generations has a later generation; unless "
                       "this follows a takeover, recovery or restore, another cluster has written that table, and "
                       "records are being lost", update.generation, update.resource_id)
    return later is not None


def _is_text(resource: str) -> bool:
    """Whether PostgreSQL takes a resource as text."""
    return "\0" not in resource and resource.encode("utf-8", "ignore").decode() == resource


def _digest(row: _Row) -> _Row:
    """Returns a row that PostgreSQL accepts. A long resource that has a row under its own name must keep that."""
    db, resource, generation = row
    encoded = resource.encode("utf-8", "surrogateescape")
    if len(encoded) <= _LONGEST_RESOURCE and _is_text(resource):
        return row
    return db, "sha256:" + hashlib.sha256(encoded).hexdigest(), generation


def _rows(updates: Iterable[U]) -> List[Tuple[_Row, U]]:
    """Returns the guard's rows, sorted so that concurrent batches lock them in the same order and do not deadlock."""
    rows = [((update._process.client.db, update.resource_id, update.generation), update) for update in updates]
    for (_, resource, generation), _ in rows:
        if not generation:
            raise ConfigError(f"{resource} has no generation: store it from execute or execute_batch")
    return sorted(rows, key=lambda pair: pair[0])
