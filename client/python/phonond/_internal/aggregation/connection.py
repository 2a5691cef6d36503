"""Gets a database connection from the application's connect, and disposes of it.

A connection of a pool is closed too, and the pool gets its place back. An idle one would be inherited by every child
that the process forks, although the application itself may never have connected. Only get, which the application calls
itself and often, gives a connection back open.
"""

import functools
import os
from contextlib import ExitStack, suppress
from typing import Any, Callable, Optional, Set

from ...exceptions import ConfigError
from ..runtime import forks
from .drivers import is_named
from .orm import Django
from .waiter import Waiter

# For how long a call of connect postpones a fork, in seconds. A child would inherit the pool's locks in a held state.
CONNECT_TIME = 2.0

_open: Set["Connection"] = set()


class Connection:
    """What connect has returned: a connection of a driver, SQLAlchemy or Django, or a context manager for one.

    :param reads: whether it is for get
    """

    def __init__(self, connect: Callable[[], Any], wait: Waiter, reads: bool) -> None:
        self.driver: Any = None  # the driver's connection
        self.borrowed = False  # whether close gives it back open
        self.django: Optional[Django] = None
        self._wait = wait
        self._reads = reads
        self._cleanup = ExitStack()
        _open.add(self)
        forks.watch(self)
        try:
            with forks.postponed(CONNECT_TIME):
                self._connect(connect)
        except BaseException:
            self.close()
            raise

    def _connect(self, connect: Callable[[], Any]) -> None:
        pool = _pool_of(connect)
        try:
            given = self._wait(connect())
        except Exception as error:
            if pool is None and is_named(error, "PoolError") and "exhausted" in str(error):
                raise ConfigError(f"{error}: to have connections given back, pass the method itself, as in "
                                  "connect=pool.getconn, or a context manager that calls putconn") from error
            raise

        managed = not any(hasattr(given, name) for name in ("cursor", "exec_driver_sql"))
        if managed:
            given = self._enter(given)

        if hasattr(given, "get_new_connection"):
            self.django = Django(given, self._wait)
            self.defer(self.django.close)
            self.driver = self.django.open()
            self.defer(self.driver.close)
        elif is_named(given, "PoolConnectionProxy") and not managed:  # asyncpg's
            self.driver = given
            self.borrowed = True
            self.defer(given._holder._pool.release, given)
        elif hasattr(given, "exec_driver_sql") or hasattr(given, "dbapi_connection"):
            self._take_from_sqlalchemy(given)
        else:
            self.driver = given
            self._take_from_pool(pool, managed)

    def _enter(self, manager: Any) -> Any:
        for enter, leave in ("__enter__", "__exit__"), ("__aenter__", "__aexit__"):
            if hasattr(manager, enter):
                entered = self._wait(getattr(manager, enter)())
                self.defer(getattr(manager, leave), None, None, None)
                return entered
        return manager

    def _take_from_sqlalchemy(self, given: Any) -> None:
        self.defer(given.close)
        pooled = given.connection if hasattr(given, "exec_driver_sql") else given
        self.driver = getattr(pooled, "dbapi_connection", pooled)
        self.borrowed = self._reads
        # The only connection of a StaticPool may hold a database in memory.
        if not self.borrowed and not is_named(getattr(pooled, "_pool", None), "StaticPool"):
            self.defer(given.detach)

    def _take_from_pool(self, pool: Any, managed: bool) -> None:
        own_pool = getattr(self.driver, "_pool", None)  # psycopg_pool marks its connections
        pool = own_pool if hasattr(own_pool, "putconn") else pool
        if pool is not None and not managed:
            self.defer(pool.putconn, self.driver)
        if self._reads and (pool is not None or managed):
            self.borrowed = True
        elif pool is not None and hasattr(self.driver, "_expire_at"):
            self.driver._expire_at = float("-inf")  # psycopg_pool closes it then, and would warn of a closed one
        elif hasattr(self.driver, "terminate"):  # asyncpg's close needs its event loop, which may have ended
            self.defer(self.driver.terminate)
            self.defer(self.driver.close)
        elif hasattr(self.driver, "close"):
            self.defer(self.driver.close)

    def defer(self, function: Callable[..., Any], *args: Any) -> None:
        """Has close call a function, before those that were passed earlier."""
        def call() -> None:
            with suppress(Exception):  # the connection is broken, and the remaining steps must still run
                self._wait(function(*args))
        self._cleanup.callback(call)

    def close(self) -> None:
        with forks.postponed(CONNECT_TIME):
            _open.discard(self)
            self._cleanup.close()

    def _forked(self) -> None:
        """Keeps the child from rolling back or closing the parent's connection."""
        if self not in _open:
            return
        with suppress(ImportError, AttributeError):  # finalizers would do so, at the latest when the child exits
            import ctypes
            ctypes.pythonapi.Py_IncRef(ctypes.py_object(self))
        _open.discard(self)
        with suppress(Exception), open(os.devnull, "rb") as null:  # and so would a pool's closeall
            os.dup2(null.fileno(), self.driver.fileno(), inheritable=False)


def _pool_of(connect: Callable[[], Any]) -> Any:
    """Returns the pool whose method connect is, or None."""
    while isinstance(connect, functools.partial):
        connect = connect.func
    owner = getattr(connect, "__self__", None)
    return owner if hasattr(owner, "putconn") else None
