"""Stores each record once in PostgreSQL or SQLite, although it may be executed more than once.

The guard is a table with the last stored generation of each resource. It is apart from the application's tables,
because generations are ordered only within one resource of one Redis database, and several resources may write one row.
Further rows say which cluster the table belongs to. The Go client uses the same table.
"""

import asyncio
import hashlib
import inspect
import sys
from contextlib import closing, contextmanager, suppress
from itertools import chain
from typing import (
    Any, Awaitable, Callable, Dict, Generator, Iterable, Iterator, List, Mapping, NamedTuple, Tuple, TypeVar)
from urllib.parse import quote

from ._internal.jobs import guards
from ._internal.jobs.journals import Journals
from ._internal.runtime import threads
from ._internal.runtime.coroutines import run_blocking
from ._internal.transport import replies
from .exceptions import ConfigError
from .update import Update

__all__ = ["SCHEMA", "store", "store_async"]

# Creates the guard's table.
SCHEMA = """CREATE TABLE IF NOT EXISTS phonond_generations (
    db         INTEGER NOT NULL,
    resource   TEXT    NOT NULL,
    generation BIGINT  NOT NULL,
    PRIMARY KEY (db, resource)
)"""

# Locks rows until the transaction ends, so a second executor of a record waits for the outcome of the first, and
# returns their generations. It takes "(position, db, resource)" for each. SQLite's write lock covers all rows.
_LOCK = """WITH wanted (i, db, resource) AS (VALUES {}), locked AS (
    INSERT INTO phonond_generations (db, resource, generation) SELECT db, resource, 0 FROM wanted ORDER BY i
    ON CONFLICT (db, resource) DO UPDATE SET generation = phonond_generations.generation
    RETURNING db, resource, generation)
SELECT generation FROM wanted JOIN locked USING (db, resource) ORDER BY i"""

_ROWS_PER_LOCK = 1000

_SET = """INSERT INTO phonond_generations (db, resource, generation) VALUES (?, ?, ?)
ON CONFLICT (db, resource) DO UPDATE SET generation = excluded.generation"""

# A generation is negated while its record is being written. So a negative row is committed only if write has committed,
# and shows that even if write then raises, or its process dies.
_CONFIRM = "UPDATE phonond_generations SET generation = -generation WHERE db = ? AND resource = ?"

_RAISE_MARK = _SET + " WHERE phonond_generations.generation < excluded.generation"

_FIND = "SELECT generation FROM phonond_generations WHERE db = ? AND resource = ?"

# The db of the marks: rows that say which clusters write the table. Only the cluster interprets them.
_MARKS_DB = -1
_FIND_MARKS = "SELECT resource || ' ' || generation FROM phonond_generations WHERE db = -1"

# Returns a further mark if the table has no rows, which the cluster cannot tell from the marks alone: a table of 0.7.0
# has none either.
_FIND_NONE = "SELECT 'empty 1' WHERE NOT EXISTS (SELECT 1 FROM phonond_generations)"

# PostgreSQL's index may refuse a longer resource, in bytes. The guard then uses a digest, as the Go client does.
_LONGEST_RESOURCE = 2680

_PLACEHOLDERS = {"qmark": "?", "format": "%s", "pyformat": "%s"}

# The cluster forgets a record once it is committed, so the commit must be durable. This also fails if write has caught
# an error of PostgreSQL, after which COMMIT would roll back and report success.
_FINISH_POSTGRES = """
    SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'"""

# Takes SQLite's write lock, and changes nothing. After a read, SQLite would not wait for that lock.
_LOCK_SQLITE = "UPDATE phonond_generations SET generation = generation WHERE 0"

# How long store_async waits for a rollback, in seconds. The call may have been cancelled because the database hangs.
_ROLLBACK_TIME = 5.0

U = TypeVar("U", bound=Update)

_Key = Tuple[int, str]  # the db and the resource of a row


class _Dialect(NamedTuple):
    placeholder: str
    sqlite: bool

    def sql(self, statement: str) -> str:
        return statement.replace("?", self.placeholder)


def store(connection: Any, updates: Iterable[U], write: Callable[[Any, U], object]) -> None:
    """Calls write(cursor, update) for each record that is not stored yet, and commits. After an error it rolls back.

    Call it from execute_batch, or from execute with [self], and let its exceptions propagate. write must neither commit
    nor roll back. If it commits, or returns after a rollback, its record becomes a dead letter: the guard cannot tell
    what is stored.

    If the table is another cluster's, or had no rows yet when the records' type was first stored, it stores nothing
    and raises MismatchError, and the records wait in the cluster. A record that may have been stored before a restore
    or a recovery becomes a dead letter.

    It refuses a connection in autocommit mode, or inside Django's atomic(). The commit is durable, whatever the
    connection's settings are. If SQLite could commit only a part of it, it raises ConfigError, and the records wait.

    :param connection: a connection of DB-API (as of psycopg or sqlite3), Django or SQLAlchemy, that nothing else uses
        meanwhile. The cursor is always DB-API's.
    """
    with _transaction(connection) as (dialect, raw, durability):
        async def write_one(update: U) -> None:
            with closing(raw.cursor()) as cursor:  # unfetched rows would keep SQLite from releasing a savepoint
                await _call(write, cursor, update)

        with closing(raw.cursor()) as queries, closing(raw.cursor()) as commands:
            run_blocking(_store(_Table(dialect, queries, commands, _call), durability, updates, write_one, _call))


async def store_async(connection: Any, updates: Iterable[U], write: Callable[[Any, U], Awaitable[object]]) -> None:
    """Like store, for psycopg's AsyncConnection or aiosqlite. If a rollback fails, it closes the connection."""
    dialect = _dialect(connection)
    durability = _durability(dialect, connection, _await)

    async def write_one(update: U) -> None:
        async with connection.cursor() as cursor:
            await write(cursor, update)

    async def roll_back() -> None:
        await connection.rollback()
        await durability.restore()

    try:
        await durability.prepare()
        async with connection.cursor() as queries, connection.cursor() as commands:
            await _store(_Table(dialect, queries, commands, _await), durability, updates, write_one, threads.call)
        await connection.commit()
        await durability.after_commit()
        await durability.restore()
    except BaseException:  # also a cancellation, or the next call would commit the guard without the write
        try:
            await asyncio.wait_for(roll_back(), _ROLLBACK_TIME)
        except BaseException:  # the first error says why
            with suppress(Exception):
                await connection.close()
        raise


async def _call(f: Callable[..., Any], *args: Any) -> Any:
    result = f(*args)
    if inspect.iscoroutine(result):
        result.close()
        raise ConfigError("write is a coroutine function: use store_async")
    return result


async def _await(f: Callable[..., Any], *args: Any) -> Any:
    return await f(*args)


class _Table:
    """The guard's table within one transaction.

    Queries have a cursor of their own: in pipeline mode, they would otherwise fetch the results of other statements.

    :param call: calls a method of a cursor
    """

    def __init__(self, dialect: _Dialect, queries: Any, commands: Any, call: Callable[..., Awaitable[Any]]) -> None:
        self._dialect = dialect
        self._queries = queries
        self._commands = commands
        self._call = call
        self._transaction: List[Any] = []  # its id in PostgreSQL

    async def execute(self, statement: str, *values: object) -> None:
        await self._call(self._commands.execute, self._dialect.sql(statement), values)

    async def column(self, query: str, *values: object) -> List[Any]:
        """Returns the only column of a query, whatever row factory the application has chosen."""
        await self._call(self._queries.execute, self._dialect.sql(query), values)
        return [_only_value(row) for row in await self._call(self._queries.fetchall)]

    async def row_name(self, db: int, resource: str) -> str:
        """Returns a name that the database accepts. A long resource that has a row under its own name keeps that."""
        if self._dialect.sqlite:
            return resource
        encoded = resource.encode("utf-8", "surrogateescape")
        if _is_text(resource) and (len(encoded) <= _LONGEST_RESOURCE or await self.column(_FIND, db, resource)):
            return resource
        return "sha256:" + hashlib.sha256(encoded).hexdigest()

    async def lock(self, keys: List[_Key]) -> Dict[_Key, int]:
        """Locks rows in the given order. Returns their generations, and 0 for a missing one."""
        keys = list(dict.fromkeys(keys))
        if self._dialect.sqlite:
            return {key: int(max(await self.column(_FIND, *key), default=0)) for key in keys}
        generations = []
        for start in range(0, len(keys), _ROWS_PER_LOCK):
            part = keys[start:start + _ROWS_PER_LOCK]
            rows = ", ".join(f"({i}, ?::integer, ?::text)" for i in range(len(part)))
            generations += await self.column(_LOCK.format(rows), *chain.from_iterable(part))
        return dict(zip(keys, map(int, generations)))

    async def begin(self, key: _Key, generation: int) -> None:
        """Records a negated generation before it is written. An operator's acceptance may lower the row."""
        if self._dialect.sqlite:
            await self.execute(_SET, *key, -generation)
            await self.execute("SAVEPOINT phonond_record")
        else:
            self._transaction = await self.column(_SET + " RETURNING txid_current()", *key, -generation)

    async def confirm(self, key: _Key) -> bool:
        """Records that a generation is written. Returns False instead if the transaction has ended since begin."""
        if not self._dialect.sqlite:
            return bool(await self.column(_CONFIRM + " AND txid_current() = ? RETURNING 1", *key, *self._transaction))
        try:
            await self.execute("RELEASE phonond_record")
        except Exception as error:
            if "no such savepoint" not in str(error):
                raise
            return False
        await self.execute(_CONFIRM, *key)
        return True

    async def raise_mark(self, name: str, value: int) -> None:
        if self._dialect.sqlite:
            return await self.execute(_RAISE_MARK, _MARKS_DB, name, value)
        # A concurrent transaction that writes the mark serves as well. Its commit may hang, so this one does not wait.
        # Under REPEATABLE READ, PostgreSQL reports one that has just committed as an error, and a savepoint could not
        # be rolled back in pipeline mode. A block takes no parameters.
        literal = f"'{quote(name, safe='/%+')}'"
        unlocked = f"pg_try_advisory_xact_lock('phonond_generations'::regclass::integer, hashtext({literal}))"
        row = f"SELECT {_MARKS_DB}, {literal}, {value:d} WHERE {unlocked}"
        statement = _RAISE_MARK.replace("VALUES (?, ?, ?)", row)
        block = f"DO $$ BEGIN {statement}; EXCEPTION WHEN serialization_failure THEN NULL; END $$"
        await self._call(self._commands.execute, block)


class _Durability:
    """The steps that make one transaction atomic and durable, in the order of their calls. A database needs some."""

    async def prepare(self) -> None:
        pass

    async def before_writes(self, table: _Table) -> None:
        pass

    async def before_commit(self, table: _Table) -> None:
        pass

    async def after_commit(self) -> None:
        pass

    async def restore(self) -> None:
        """Is also called after a rollback."""


class _PostgresDurability(_Durability):
    async def before_commit(self, table: _Table) -> None:
        await table.column(_FINISH_POSTGRES)


class _SQLiteDurability(_Durability):
    """If the application has begun the transaction, SQLite cannot change its settings, so a second commit follows."""

    def __init__(self, connection: Any, call: Callable[..., Awaitable[Any]]) -> None:
        async def column(statement: str, *values: object) -> List[Any]:
            cursor = await call(connection.execute, statement, values)
            return [_only_value(row) for row in await call(cursor.fetchall)]

        self._journals = Journals(connection, column)
        self._begun = connection.in_transaction

    async def prepare(self) -> None:
        if not self._begun:
            await self._journals.make_durable()

    async def before_writes(self, table: _Table) -> None:
        await table.execute(_LOCK_SQLITE)
        await self._journals.check_commit("phonond_generations")

    async def after_commit(self) -> None:
        if self._begun:
            await self._journals.sync()

    async def restore(self) -> None:
        await self._journals.restore()


def _durability(dialect: _Dialect, connection: Any, call: Callable[..., Awaitable[Any]]) -> _Durability:
    return _SQLiteDurability(connection, call) if dialect.sqlite else _PostgresDurability()


async def _store(
    table: _Table, durability: _Durability, updates: Iterable[U], write: Callable[[U], Awaitable[object]],
    ask: Callable[..., Awaitable[Any]],
) -> None:
    """Implements store and store_async, apart from the end of the transaction.

    :param ask: calls a function that waits for the cluster
    """
    records = _in_locking_order(updates)
    await durability.before_writes(table)
    empty = await table.column(_FIND_NONE)  # before the locks insert rows
    keys = [(each._process.client.db, await table.row_name(each._process.client.db, each.resource_id))
            for each in records]
    locked = await table.lock(keys)
    rows = [guards.Row(each._process.client._pool, each.resource_id, each.generation, abs(locked[key]),
                       each._claim_token)
            for each, key in zip(records, keys)]

    marks = [replies.text(mark) for mark in empty + await table.column(_FIND_MARKS)]
    verdicts: List[bool]
    due: Dict[str, int]
    verdicts, due = await ask(guards.check, rows, marks)

    # Each guard waits for its record, so that a write that commits leaves none for the records that follow.
    for update, key, row, unstored in zip(records, keys, rows, verdicts):
        if unstored:
            await table.begin(key, update.generation)
            await write(update)
            if not await table.confirm(key):
                guards.refuse_ended(row)
        elif locked[key] == -update.generation:
            guards.refuse_ended(row)

    for name, value in sorted(due.items()):  # all of a cluster's transactions share the marks, so these are locked last
        await table.raise_mark(name, value)
    await durability.before_commit(table)


@contextmanager
def _transaction(connection: Any) -> Iterator[Tuple[_Dialect, Any, _Durability]]:
    """Yields what makes cursors, and then commits."""
    if hasattr(connection, "in_atomic_block"):
        yield from _django_transaction(connection)
        return

    transaction = connection
    if hasattr(connection, "exec_driver_sql"):  # SQLAlchemy's, which must know of the transaction if write uses it
        transaction = connection.get_transaction() or connection.begin()
        connection = connection.connection

    driver = getattr(connection, "dbapi_connection", connection)
    dialect = _dialect(driver)
    if inspect.iscoroutinefunction(connection.commit):
        raise ConfigError("the connection is asynchronous: use store_async")

    with _durable(dialect, driver) as durability:
        try:
            run_blocking(durability.prepare())
            yield dialect, connection, durability
            transaction.commit()
        except BaseException:  # otherwise the next call would commit the guard without the write
            with suppress(Exception):  # the connection is broken, and the first error says why
                transaction.rollback()
            raise


def _django_transaction(connection: Any) -> Generator[Tuple[_Dialect, Any, _Durability], None, None]:
    if connection.in_atomic_block or not connection.get_autocommit():
        raise ConfigError("the guard cannot commit inside Django's atomic(): flush outside it, or set execute_timeout")
    dialect = _Dialect("%s", connection.vendor == "sqlite")
    with _durable(dialect, connection.connection) as durability:
        run_blocking(durability.prepare())
        with sys.modules["django.db.transaction"].atomic(using=connection.alias):
            yield dialect, connection, durability


@contextmanager
def _durable(dialect: _Dialect, driver: Any) -> Iterator[_Durability]:
    """Encloses a blocking transaction, and takes the steps that follow its end."""
    durability = _durability(dialect, driver, _call)
    try:
        yield durability
        run_blocking(durability.after_commit())
    finally:
        with suppress(Exception):  # the connection is broken, which does not change the outcome
            run_blocking(durability.restore())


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


def _only_value(row: Any) -> Any:
    if isinstance(row, (int, str, bytes)):
        return row
    return next(iter(row.values() if isinstance(row, Mapping) else row))


def _is_text(resource: str) -> bool:
    """Whether PostgreSQL takes a resource as text."""
    return "\0" not in resource and resource.encode("utf-8", "ignore").decode() == resource


def _in_locking_order(updates: Iterable[U]) -> List[U]:
    """Sorts the distinct records, so that concurrent batches lock their rows in the same order and do not deadlock."""
    distinct = {(each._process.client.db, each.resource_id, each.generation): each for each in updates}
    records = [distinct[key] for key in sorted(distinct)]
    for update in records:
        if not update.generation:
            raise ConfigError(f"{update.resource_id} has no generation: store it from execute or execute_batch")
    return records
