"""Makes a guard's transaction atomic and durable in SQLite, or refuses the connection.

A connection can have several databases, each with its own file and settings. The methods are coroutines so that they
serve blocking and asynchronous drivers alike: they suspend only if the driver does.
"""

from contextlib import asynccontextmanager
from typing import Any, AsyncIterator, Awaitable, Callable, List, NamedTuple, Optional

from ...exceptions import ConfigError

# Selects first the name of the database in which SQLite finds a table.
FIND_SCHEMA = """
    SELECT d.name FROM pragma_database_list d CROSS JOIN pragma_table_info(?, d.name) ORDER BY d.seq <> 1, d.seq"""

# With a rollback journal, a commit is the journal's deletion, which only EXTRA makes durable. With WAL, it is FULL.
_EXTRA = 3


class JournalError(ConfigError):
    """SQLite might commit only a part of a transaction, which is not the fault of what is stored."""


class _File(NamedTuple):
    schema: str  # quoted
    on_disk: bool = False
    journal: str = ""


class Journals:
    """The databases of one connection.

    :param column: runs a statement with the parameters that follow it, and returns its only column
    """

    def __init__(self, connection: Any, column: Callable[..., Awaitable[List[Any]]]) -> None:
        self._connection = connection
        self._column = column
        self._undo: List[str] = []

    async def make_durable(self) -> None:
        """Makes commits durable, until restore is called. It commits an open transaction."""
        files = await self._files()
        _check_journal(files[0])
        for file in files:
            [level] = await self._column(f"PRAGMA {file.schema}.synchronous")
            if level < _EXTRA:
                self._undo.append(f"PRAGMA {file.schema}.synchronous = {level}")
                async with self._outside_transaction("COMMIT"):
                    await self._column(f"PRAGMA {file.schema}.synchronous = {_EXTRA}")

    async def sync(self) -> None:
        """Makes a past commit durable, by a durable one to the same files. Call restore afterwards."""
        await self.make_durable()
        if not self._undo:
            return
        async with self._outside_transaction("COMMIT"):
            await self._column("BEGIN IMMEDIATE")
            try:
                for file in await self._files():
                    await self._try_write(file)
                await self._column("COMMIT")
            finally:
                if self._connection.in_transaction:
                    await self._column("ROLLBACK")

    async def restore(self) -> None:
        """Gives the connection its own settings back, after the transaction has ended."""
        while self._undo:
            async with self._outside_transaction("ROLLBACK"):
                await self._column(self._undo.pop())

    async def check_commit(self, table: str, schema: Optional[str] = None) -> None:
        """Raises unless the guard commits atomically with what is written. The transaction must then roll back.

        :param table: the guard's
        :param schema: the quoted name of the database that is written, or None to check each file that can be
        """
        files = await self._files()

        def find(schema: str) -> _File:
            return next((file for file in files if file.schema.lower() == schema.lower()), _File(schema))

        main, guard = files[0], find(_quoted((await self._column(FIND_SCHEMA, table))[0]))
        _check_journal(guard)
        if schema is not None:
            return _check_together(table, main, guard, find(schema), "")
        for file in files:
            try:
                _check_together(table, main, guard, file, ". If it is only read, attach it as 'file:PATH?mode=ro'")
            except JournalError:
                if file.on_disk and await self._may_be_writable(file):
                    raise

    async def _files(self) -> List[_File]:
        """Returns the main database first. It leaves out that of the temporary tables."""
        databases = "FROM pragma_database_list WHERE seq <> 1 ORDER BY seq"
        schemas = map(_quoted, await self._column(f"SELECT name {databases}"))
        files = []
        for schema, on_disk in zip(schemas, await self._column(f"SELECT file <> '' {databases}")):
            [journal] = await self._column(f"PRAGMA {schema}.journal_mode")
            files.append(_File(schema, bool(on_disk), _text(journal)))
        return files

    @asynccontextmanager
    async def _outside_transaction(self, end: str) -> AsyncIterator[None]:
        """SQLite cannot change synchronous in a transaction. With autocommit=False, sqlite3 always has one open."""
        in_transaction = self._connection.in_transaction
        if in_transaction:
            await self._column(end)
        try:
            yield
        finally:
            if in_transaction:
                await self._column("BEGIN")

    async def _may_be_writable(self, file: _File) -> bool:
        """No statement tells how a database was attached."""
        try:
            return await self._try_write(file)
        except Exception:  # for example, another connection has locked it
            return True

    async def _try_write(self, file: _File) -> bool:
        """Makes a write that changes nothing. Returns False if the database is read-only."""
        [version] = await self._column(f"PRAGMA {file.schema}.user_version")
        try:
            await self._column(f"PRAGMA {file.schema}.user_version = {version}")
        except Exception as error:
            if "readonly" in str(error):
                return False
            raise
        return True


def _text(value: object) -> str:
    return value.decode() if isinstance(value, bytes) else str(value)  # the connection may have a text_factory


def _quoted(name: object) -> str:
    return '"' + _text(name).replace('"', '""') + '"'


def _check_journal(file: _File) -> None:
    if file.journal == "off":
        raise JournalError("SQLite cannot roll back with journal_mode=OFF, so rows would count twice: use another "
                           "mode, such as WAL")
    if file.journal == "memory" and file.on_disk:
        raise JournalError("SQLite cannot roll back after a crash with journal_mode=MEMORY, so rows would be lost or "
                           "count twice: use another mode, such as WAL")


def _check_together(table: str, main: _File, guard: _File, other: _File, advice: str) -> None:
    """Two databases commit atomically by a super-journal beside the main one, which covers only rollback journals."""
    _check_journal(other)
    if other == guard or main.on_disk and all(file.on_disk and file.journal != "wal" for file in (guard, other)):
        return
    raise JournalError(f"SQLite cannot commit the database {other.schema} atomically with {table} in {guard.schema}, "
                       f"so a crash would lose rows or count them twice. Keep the tables in one file, or connect to a "
                       f"file and give both journal_mode=DELETE{advice}")
