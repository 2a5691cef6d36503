"""Tells what the errors of a database concern."""

import asyncio
import concurrent.futures
import enum
from typing import Iterable, Union

import redis

from ...exceptions import ConfigError, PermanentError, PhononError
from .drivers import MYSQL, POSTGRES, SQLITE, is_named

# The classes of SQLSTATE for invalid data, violated constraints and check options, exceeded limits and a trigger's
# errors, and MySQL's numbers for them. 21000 means that two keys, such as 1 and "1", are one to the database. Halving
# separates them.
_ROW_STATES = "21000", "22", "23", "44", "54", "P0001"
_ROW_NUMBERS = {
    1022, 1048, 1062, 1169, 1216, 1217, 1369, 1451, 1452, 1586, 1644, 3819, 4025,  # constraints and triggers
    1263, 1264, 1265, 1292, 1365, 1366, 1367, 1406, 1441, 1690, 3140, 3141, 3157,  # invalid values
    1267, 1270, 1271, 1300, 1977, 3854, 3988,  # text that the column's character set lacks
}

# An exhausted id, a generated column in the key, and no partition for a value.
_TABLE_CODES = {"2200H", 167, 1467, 4084, "428C9", 1906, 3105, 1526, 1591, 1748}
# PostgreSQL gives a missing partition the state of a violated CHECK, and a missing privilege that of a violated policy.
# Its messages are translated, so only the routine that has raised the error tells them apart.
_TABLE_ROUTINES = "ExecFindPartition", "aclcheck_error", "nextval_internal"

_GENERAL_STATES = (
    "08", "25P03", "25P04", "26", "42P05", "57",  # the connection, a pooler, a timeout or a shutdown
    "40", "55006", "55P03", "72",  # other transactions
    "25006", "53", "58", "F0", "XX001", "XX002",  # a server that is read-only, full or damaged
    # A failed login, or a missing schema, table or column. A missing privilege has the state of row-level security.
    "28", "3D", "3F", "42703", "42P01",
)
_GENERAL_NUMBERS = {
    1040, 1047, 1053, 1152, 1158, 1159, 1160, 1161, 1203, 1226, 1317, 1927, 1969, 3024, 4031, *range(2000, 3000),
    1020, 1205, 1206, 1213, 1412, 3572,
    1021, 1030, 1036, 1037, 1041, 1114, 1290, 1792, 1836,
    1044, 1045, 1049, 1054, 1142, 1143, 1146, 1227, 1370,
}
# sqlite3 has error codes only from Python 3.11 on.
_GENERAL_TEXTS = (
    "is locked", "locking protocol", "interrupted", "schema has changed", "disk", "readonly", "unable to open",
    "not a database", "not authorized", "no such table", "no such column", "has no column")
_CONNECTION_ERRORS = "OperationalError", "InterfaceError", "InternalClientError"
_GENERAL_TYPES = (
    OSError, MemoryError, asyncio.TimeoutError, concurrent.futures.TimeoutError, concurrent.futures.CancelledError,
    PhononError, redis.RedisError)


class Scope(enum.Enum):
    """What an error concerns."""

    ROW = enum.auto()
    TABLE = enum.auto()  # it hits some rows, which can be stored once the table is mended
    GENERAL = enum.auto()  # it is transient, or concerns all rows, so it never makes a dead letter
    UNKNOWN = enum.auto()


class UnfitError(ConfigError):
    """A column cannot hold a value. That is the row's fault only if other rows fit."""


class TableError(ConfigError):
    """The table takes no row with some key, for a fault of its own."""


def scope_of(error: BaseException, dialect: str) -> Scope:
    error = unwrapped(error)
    if isinstance(error, (PermanentError, UnfitError, ArithmeticError, UnicodeError)):
        return Scope.ROW
    if isinstance(error, TableError):
        return Scope.TABLE
    if isinstance(error, _GENERAL_TYPES):
        return Scope.GENERAL

    code = _code(error, dialect)
    if code in _TABLE_CODES or _routine(error) in _TABLE_ROUTINES:
        return Scope.TABLE
    if isinstance(code, int):
        row, general = code in _ROW_NUMBERS, code in _GENERAL_NUMBERS
    elif code is not None:
        row, general = code.startswith(_ROW_STATES), code.startswith(_GENERAL_STATES)
    else:
        unsendable = isinstance(error, ValueError) and "NUL" in str(error)  # psycopg2 cannot send such text
        row = unsendable or is_named(error, "IntegrityError", "DataError")
        if dialect == SQLITE:
            general = is_named(error, "DatabaseError") and any(text in str(error) for text in _GENERAL_TEXTS)
        else:  # the server has not replied, unless psycopg reports only the consequence of an earlier error
            general = is_named(error, *_CONNECTION_ERRORS) and not is_named(error, "PipelineAborted")
    return Scope.ROW if row else Scope.GENERAL if general else Scope.UNKNOWN


def lacks_table(error: BaseException, dialect: str) -> bool:
    return "no such table" in str(error) if dialect == SQLITE else _code(error, dialect) in ("42P01", 1146)


def is_bad_data(error: BaseException, dialect: str) -> bool:
    """Whether the driver cannot send a parameter, or PostgreSQL cannot convert it to its type."""
    error = unwrapped(error)
    if isinstance(error, UnicodeEncodeError):
        return True
    if dialect != POSTGRES:
        return False
    code = _code(error, dialect)
    if code is not None:
        return str(code).startswith("22")
    return is_named(error, "DataError", "ValueError") and "NUL" in str(error)


def is_duplicate(error: BaseException, dialect: str) -> bool:
    """Whether a unique key is violated."""
    if isinstance(error, TableError) and error.__cause__ is not None:
        error = error.__cause__
    return "UNIQUE constraint" in str(error) if dialect == SQLITE else _code(error, dialect) in ("23505", 1062, 1586)


def is_id_overflow(error: BaseException, dialect: str, written: Iterable[str]) -> bool:
    """Whether a number is out of range that is in none of the written columns."""
    if _code(error, dialect) == 1264:
        return not any(f"'{name.lower()}'" in str(error).lower() for name in written)
    # Rows are sent in their columns' types, so a bigint that PostgreSQL cannot narrow is a sequence's.
    return _routine(error) in ("int82", "int84")


def is_invalid_statement(error: BaseException, dialect: str) -> bool:
    return str(_code(error, dialect)).startswith("42")


def is_conflict(error: BaseException, dialect: str) -> bool:
    """Whether the database has rolled back a transaction in favor of another."""
    return _code(error, dialect) in ("40001", "40P01", 1213)


def unwrapped(error: BaseException) -> BaseException:
    """Returns the driver's error inside one of Django or SQLAlchemy, or else the error itself."""
    wraps = type(error).__module__ in ("django.db.utils", "sqlalchemy.exc")
    return error.__cause__ if wraps and error.__cause__ is not None else error


def _routine(error: BaseException) -> object:
    """Returns the function of PostgreSQL that has raised an error, or None."""
    if error.args and isinstance(error.args[0], dict):  # pg8000
        return error.args[0].get("R")
    from_asyncpg = getattr(error, "server_source_function", None)
    return getattr(getattr(error, "diag", None), "source_function", from_asyncpg)


def _code(error: BaseException, dialect: str) -> Union[int, str, None]:
    """Returns MySQL's error number, or an SQLSTATE."""
    details = error.args[0] if error.args else None
    number = getattr(error, "errno", details)  # Oracle's connector has -1 for none
    if dialect == MYSQL and isinstance(number, int) and number > 0 and is_named(error, "Error", "MySQLInterfaceError"):
        return number
    state = getattr(error, "sqlstate", None) or getattr(error, "pgcode", None)
    if state is None and isinstance(details, dict):  # pg8000
        state = details.get("C")
    elif state is None and len(error.args) > 2 and error.args[1] in ("ERROR", "FATAL"):  # pg8000 1.10, as in Debian 12
        state = error.args[2]
    return state if isinstance(state, str) else None
