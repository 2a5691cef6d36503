"""Recognizes the database behind a driver's connection."""

import sys
from typing import Any

from ...exceptions import ConfigError

POSTGRES, SQLITE, MYSQL = "PostgreSQL", "SQLite", "MySQL"
_DRIVERS = {
    "psycopg": POSTGRES, "psycopg2": POSTGRES, "pg8000": POSTGRES, "asyncpg": POSTGRES, "sqlite3": SQLITE,
    "aiosqlite": SQLITE, "pymysql": MYSQL, "MySQLdb": MYSQL, "mysql": MYSQL, "aiomysql": MYSQL,
}


def driver_of(connection: Any) -> str:
    for kind in type(connection).__mro__:
        driver = kind.__module__.partition(".")[0]
        if driver in _DRIVERS and driver in sys.modules:
            return driver
    raise unsupported(connection)


def unsupported(given: object) -> ConfigError:
    return ConfigError(
        f"connect must return a connection of one of {', '.join(_DRIVERS)}, not {type(given).__name__}. It may also "
        "return Django's connection, or be SQLAlchemy's engine.connect, or a pool's getconn, connection, acquire or "
        "get_connection. For another driver, pass store without connect")


def dialect_of(driver: str) -> str:
    return _DRIVERS[driver]


def is_named(value: object, *names: str) -> bool:
    """Like isinstance, for classes of packages that may not be installed."""
    return any(kind.__name__ in names for kind in type(value).__mro__)
