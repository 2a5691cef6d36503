"""Gives the guard's transaction the durability and isolation that it needs, whatever the connection's defaults are."""

from typing import Any, List, Optional

from ...exceptions import ConfigError
from ..jobs.journals import Journals
from ..runtime.clock import milliseconds
from ..runtime.coroutines import run_blocking
from .drivers import MYSQL, POSTGRES, SQLITE
from .session import Session
from .table.catalog import mysql_variable, nontransactional_engine


def prepare(session: Session) -> None:
    """Does what is only possible before a connection's first transaction."""
    if session.dialect == SQLITE:
        journals = _journals(session)
        session.owner.defer(lambda: run_blocking(journals.restore()))
        run_blocking(journals.make_durable())
    elif session.dialect == MYSQL:
        _prepare_mysql(session)


def check_sqlite_commit(session: Session, schema: Optional[str]) -> None:
    """See Journals.check_commit."""
    run_blocking(_journals(session).check_commit("phonond_aggregators", schema))


def _journals(session: Session) -> Journals:
    async def column(statement: str, *values: object) -> List[Any]:
        return [row[0] for row in session.query(statement, values)]
    return Journals(session.connection, column)


def _prepare_mysql(session: Session) -> None:
    [(timeout,)] = session.query("SELECT @@wait_timeout")
    session.owner.defer(session.execute, f"SET SESSION wait_timeout = {int(timeout)}")  # it may belong to a pool
    if engine := nontransactional_engine(session, ("phonond_aggregators",)):
        statement = "ALTER TABLE phonond_aggregators ENGINE = InnoDB"
        try:
            session.execute(statement)
        except Exception as error:
            raise ConfigError(f"the table phonond_aggregators has the engine {engine}, which cannot roll back, and "
                              f"cannot be converted: {error}. This would fit: {statement}") from error


def begin(session: Session, read_committed: bool) -> None:
    """Begins a transaction with the session's timeout, because a worker that hangs must not keep the guard locked.

    :param read_committed: whether each statement must see the rows that other writers have inserted meanwhile
    """
    if session.dialect == MYSQL:
        _begin_mysql(session, read_committed)
    elif session.dialect == POSTGRES:
        _begin_postgres(session, read_committed)
    else:
        _begin(session)


def _begin(session: Session) -> None:
    if session.autocommits():
        session.execute("BEGIN")


def _begin_postgres(session: Session, read_committed: bool) -> None:
    _begin(session)
    if read_committed and session.query("SHOW transaction_isolation") != [("read committed",)]:
        session.end("COMMIT")  # connect may have run a query, which fixes the level, and may have changed settings
        _begin(session)
        session.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
    for setting in "statement_timeout", "idle_in_transaction_session_timeout":
        session.execute(f"SET LOCAL {setting} = {min(milliseconds(session.wait.timeout), 2 ** 31 - 1)}")
    session.execute("SET CONSTRAINTS ALL IMMEDIATE")  # at the commit, a violation would name no row
    if session.query("SHOW synchronous_commit") == [("off",)]:
        session.execute("SET LOCAL synchronous_commit = on")


def _begin_mysql(session: Session, read_committed: bool) -> None:
    # A binary log of statements needs a higher level. Locking reads are current there too, but also lock gaps.
    if read_committed and mysql_variable(session, "binlog_format") != "STATEMENT":
        session.execute("COMMIT")
        session.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
    session.execute("BEGIN")
    session.execute(f"SET SESSION wait_timeout = {int(session.wait.timeout) + 1}")
