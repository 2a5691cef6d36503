"""Makes the guard's transaction atomic and durable in SQLite, or refuses the connection.

A connection can have several databases, each with its own file and settings.
"""

from typing import List, NamedTuple, Optional

from ...exceptions import ConfigError
from .drivers import SQLITE
from .session import Session
from .table.catalog import sqlite_schema
from .table.columns import quote

# With a rollback journal, a commit is the journal's deletion, which only EXTRA makes durable. With WAL, it is FULL.
_EXTRA = 3


class _File(NamedTuple):
    schema: str  # quoted
    on_disk: bool = False
    journal: str = ""


def _text(value: object) -> str:
    return value.decode() if isinstance(value, bytes) else str(value)  # the connection may have a text_factory


def _files(session: Session) -> List[_File]:
    """Returns the main database first. It leaves out that of the temporary tables."""
    files = []
    for name, on_disk in session.query("SELECT name, file <> '' FROM pragma_database_list WHERE seq <> 1 ORDER BY seq"):
        schema = quote(_text(name), SQLITE)
        files.append(_File(schema, bool(on_disk), _text(session.query(f"PRAGMA {schema}.journal_mode")[0][0])))
    return files


def prepare(session: Session) -> None:
    """Makes commits durable, until the session is closed."""
    files = _files(session)
    _check_journal(files[0])
    for file in files:
        [(synchronous,)] = session.query(f"PRAGMA {file.schema}.synchronous")
        if synchronous < _EXTRA:
            _set_synchronous(session, file, _EXTRA)
            session.owner.defer(_set_synchronous, session, file, synchronous)


def _set_synchronous(session: Session, file: _File, level: int) -> None:
    """SQLite refuses that in a transaction, and with autocommit=False, sqlite3 always has one open."""
    in_transaction = session.connection.in_transaction
    if in_transaction:
        session.execute("COMMIT")
    session.execute(f"PRAGMA {file.schema}.synchronous = {level}")
    if in_transaction:
        session.execute("BEGIN")


def check_commit(session: Session, schema: Optional[str]) -> None:
    """Raises unless the guard commits atomically with what is written. The transaction must then roll back.

    :param schema: the quoted name of the table's database, or None to check each file that a store can write
    """
    files = _files(session)

    def find(schema: str) -> _File:
        return next((file for file in files if file.schema.lower() == schema.lower()), _File(schema))

    main, guard = files[0], find(quote(_text(sqlite_schema(session, "phonond_aggregators")), SQLITE))
    _check_journal(guard)
    if schema is not None:
        return _check_together(main, guard, find(schema), "")
    for file in files:
        try:
            _check_together(main, guard, file, ". If store only reads it, attach it as 'file:PATH?mode=ro'")
        except ConfigError:
            if file.on_disk and _is_writable(session, file):
                raise


def _check_journal(file: _File) -> None:
    if file.journal == "off":
        raise ConfigError("SQLite cannot roll back with journal_mode=OFF, so rows would count twice: use another mode, "
                          "such as WAL")
    if file.journal == "memory" and file.on_disk:
        raise ConfigError("SQLite cannot roll back after a crash with journal_mode=MEMORY, so rows would be lost or "
                          "count twice: use another mode, such as WAL")


def _check_together(main: _File, guard: _File, other: _File, advice: str) -> None:
    """Two databases commit atomically by a super-journal beside the main one, which covers only rollback journals."""
    _check_journal(other)
    if other == guard or main.on_disk and all(file.on_disk and file.journal != "wal" for file in (guard, other)):
        return
    raise ConfigError(f"SQLite cannot commit the database {other.schema} atomically with phonond_aggregators in "
                      f"{guard.schema}, so a crash would lose rows or count them twice. Keep the tables in one file, "
                      f"or connect to a file and give both journal_mode=DELETE{advice}")


def _is_writable(session: Session, file: _File) -> bool:
    """Tries a write that changes nothing, because no statement tells how a database was attached."""
    [(version,)] = session.query(f"PRAGMA {file.schema}.user_version")
    try:
        session.execute(f"PRAGMA {file.schema}.user_version = {version}")
    except Exception as error:
        return "readonly" not in str(error)
    return True
