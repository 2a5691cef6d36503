"""Stores each record once in PostgreSQL or SQLite, although it may be executed more than once.

The guard is a table with the last stored generation of each resource. It is apart from the application's tables,
because generations are ordered only within one resource of one Redis database, and several resources may write one row.
The Go client uses the same table.
"""

import asyncio
import inspect
import sys
from contextlib import suppress
from typing import Any, Awaitable, Callable, Iterable, List, Tuple, TypeVar

from .exceptions import ConfigError
from .update import Update

__all__ = ["SCHEMA", "store", "store_async"]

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

_PLACEHOLDERS = {"qmark": "?", "format": "%s", "pyformat": "%s"}

# Fails if write has caught an error of PostgreSQL, after which COMMIT would roll back and report success.
_CHECK = "SELECT 1"

# How long store_async waits for a rollback, in seconds. The call may have been cancelled because the database hangs.
_ROLLBACK_TIME = 5.0

U = TypeVar("U", bound=Update)


def store(connection: Any, updates: Iterable[U], write: Callable[[Any, U], object]) -> None:
    """Calls write(cursor, update) for each record that is not stored yet, and commits. After an error it rolls back.

    Call it from execute_batch, or from execute with [self].

    :param connection: a DB-API connection, as of psycopg or sqlite3, that nothing else uses meanwhile
    """
    advance = _statement(connection)
    if inspect.iscoroutinefunction(connection.commit):
        raise ConfigError("the connection is asynchronous: use store_async")
    cursor = connection.cursor()
    try:
        for row, update in _rows(updates):
            cursor.execute(advance, row)
            if cursor.rowcount and inspect.iscoroutine(result := write(cursor, update)):
                result.close()
                raise ConfigError("write is a coroutine function: use store_async")
        cursor.execute(_CHECK)
        cursor.close()
        connection.commit()
    except BaseException:  # otherwise the next call would commit the guard without the write
        try:
            connection.rollback()
        except Exception:  # the connection is broken, and the first error says why
            pass
        raise


async def store_async(connection: Any, updates: Iterable[U], write: Callable[[Any, U], Awaitable[object]]) -> None:
    """Like store, for psycopg's AsyncConnection or aiosqlite. If a rollback fails, it closes the connection."""
    advance = _statement(connection)
    try:
        async with connection.cursor() as cursor:
            for row, update in _rows(updates):
                await cursor.execute(advance, row)
                if cursor.rowcount:
                    await write(cursor, update)
            await cursor.execute(_CHECK)
        await connection.commit()
    except BaseException:  # also a cancellation, or the next call would commit the guard without the write
        try:
            await asyncio.wait_for(connection.rollback(), _ROLLBACK_TIME)
        except BaseException:  # the first error says why
            with suppress(Exception):
                await connection.close()
        raise


def _statement(connection: Any) -> str:
    """Returns the guard in the dialect of the connection's driver."""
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
    return _ADVANCE.replace("?", _PLACEHOLDERS[style])


def _rows(updates: Iterable[U]) -> List[Tuple[Tuple[int, str, int], U]]:
    """Returns the guard's rows, sorted so that concurrent batches lock them in the same order and do not deadlock."""
    rows = [((update._process.client.db, update.resource_id, update.generation), update) for update in updates]
    for (_, resource, generation), _ in rows:
        if not generation:
            raise ConfigError(f"{resource} has no generation: store it from execute or execute_batch")
    return sorted(rows, key=lambda pair: pair[0])
