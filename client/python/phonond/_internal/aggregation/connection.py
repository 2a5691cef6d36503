"""Gets a database connection from the application's connect, and disposes of it.

A connection of a pool is closed too, and the pool gets its place back. An idle one would be inherited by every child
that the process forks, although the application itself may never have connected. Only get, which the application calls
itself and often, gives a connection back open. So does storing where a fork makes no difference: the pools of asyncpg
and aiomysql belong to an event loop, and that of Oracle's connector opens all its connections at once.
"""

import functools
import gc
import importlib
import inspect
import os
from contextlib import ExitStack, closing, suppress
from typing import Any, Callable, Coroutine, Optional, Set
from weakref import WeakValueDictionary

from ...exceptions import ConfigError, PhononError
from ..runtime import forks
from .drivers import is_named, unsupported
from .orm import Django
from .waiter import Waiter, in_loop

# For how long a call of connect postpones a fork, in seconds. A child would inherit the pool's locks in a held state.
CONNECT_TIME = 2.0

_open: Set["Connection"] = set()

# What _aiomysql_pool has found: pools, and the code of coroutines that use none.
_aiomysql_pools: "WeakValueDictionary[int, Any]" = WeakValueDictionary()
_unpooled: Set[object] = set()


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
        self._broken = False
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
        owner = _owner_of(connect)
        pool = owner if hasattr(owner, "putconn") else None
        try:
            pending = connect()
            self._check(pending, owner)
            given = self._wait.acquire(pending)
        except Exception as error:
            if pool is None and type(error).__module__ == "psycopg2.pool" and "exhausted" in str(error):
                raise ConfigError(f"{error}: to have connections given back, pass the method itself, as in "
                                  "connect=pool.getconn, or a context manager that calls putconn") from error
            raise

        _refuse_container(given)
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
            # After a protocol error, asyncpg closes the connection, but only terminate frees its place.
            self.defer(in_loop, lambda: given.terminate() if given.is_closed() else None)
        elif hasattr(given, "exec_driver_sql") or hasattr(given, "dbapi_connection"):
            self._take_from_sqlalchemy(given)
        elif is_named(given, "PooledMySQLConnection"):
            self._take_from_connector(given, managed)
        elif hasattr(given, "ensure_closed"):
            self._take_from_aiomysql(given, None if managed else _aiomysql_pool(given, pending), managed)
        else:
            self.driver = given
            self._take_from_pool(pool, managed)

    def _check(self, pending: Any, owner: Any) -> None:
        """Refuses the result of connect before waiting for it can harm the application's pool."""
        _refuse_container(pending)
        engine = getattr(owner, "sync_engine", None) or getattr(pending, "sync_engine", None)
        if engine is not None:
            needs_loop = not is_named(engine.pool, "NullPool")
        else:
            needs_loop = is_named(pending, "PoolAcquireContext", "_PoolAcquireContextManager")
        if needs_loop and self._wait.loop is None:
            if isinstance(pending, Coroutine):
                pending.close()
            raise ConfigError("connect uses a pool that belongs to an event loop: use phonond.asyncio.Aggregator in "
                              "that loop, or pass a blocking pool, or a function that opens a new connection")

    def _enter(self, manager: Any) -> Any:
        for enter, leave in ("__enter__", "__exit__"), ("__aenter__", "__aexit__"):
            if hasattr(manager, enter):
                entered = self._wait.acquire(getattr(manager, enter)())
                self.defer(getattr(manager, leave), None, None, None)
                return entered
        return manager

    def _take_from_sqlalchemy(self, given: Any) -> None:
        given = getattr(given, "sync_connection", given)
        pooled = given.connection if hasattr(given, "exec_driver_sql") else given
        self.driver = getattr(pooled, "dbapi_connection", pooled)
        # The only connection of a StaticPool may hold a database in memory.
        static = is_named(getattr(pooled, "_pool", None), "StaticPool")

        def release() -> None:
            with closing(given):
                if self._broken and not static:
                    given.invalidate()
                elif not self.borrowed and not static:
                    given.detach()

        if not is_named(self.driver, "AdaptedConnection"):
            self.borrowed = self._reads
            return self.defer(release)

        spawn = importlib.import_module("sqlalchemy.util").greenlet_spawn  # lets blocking methods wait in the loop
        self.borrowed = self._reads and self._wait.shares_loop()
        self.defer(spawn, release)
        adapter, self.driver = self.driver, pooled.driver_connection
        if hasattr(self.driver, "is_in_transaction"):  # asyncpg autocommits, unless a ping or a listener has begun one
            self._wait(spawn(adapter.commit))

    def _take_from_connector(self, given: Any, managed: bool) -> None:
        self.driver = given
        self.borrowed = True
        if not managed:
            self.defer(given.close)
        if inspect.iscoroutinefunction(given.close):  # the reply to a cancelled statement would reach the next user
            self.defer(lambda: given.shutdown() if self._broken or not self._reads else None)

    def _take_from_aiomysql(self, given: Any, pool: Any, managed: bool) -> None:
        self.driver = given
        self.borrowed = managed or pool is not None
        if pool is not None:
            self.defer(lambda: pool._wakeup() if given.closed else None)  # release wakes no waiter then
            self.defer(in_loop, pool.release, given)
        elif not managed:
            self.defer(in_loop, given.close)
            self.defer(given.ensure_closed)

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

    def note(self, error: BaseException) -> None:
        """Has close discard a connection whose driver has failed, because its pool has not seen the error."""
        self._broken = not isinstance(error, PhononError)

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


def _owner_of(connect: Callable[[], Any]) -> Any:
    """Returns the object whose method connect is, or None."""
    while isinstance(connect, functools.partial):
        connect = connect.func
    return getattr(connect, "__self__", None)


def _aiomysql_pool(connection: Any, pending: Any) -> Any:
    """Returns the pool that pending has taken a connection from, or None.

    The connection does not refer to its pool. If the application's coroutine hides that, only the garbage collector can
    find it, which is too slow to repeat.
    """
    if not inspect.iscoroutine(pending):
        return getattr(pending, "_pool", None)

    def known() -> Any:
        pools = (reference() for reference in _aiomysql_pools.valuerefs())  # a copy, as other threads add to it
        return next((pool for pool in pools if connection in getattr(pool, "_used", ())), None)
    if known() is None and pending.cr_code not in _unpooled:
        kind = importlib.import_module("aiomysql").Pool
        _aiomysql_pools.update((id(each), each) for each in gc.get_referrers(kind) if type(each) is kind)
        if known() is None:
            _unpooled.add(pending.cr_code)
    return known()


def _refuse_container(given: Any) -> None:
    """Refuses a pool, or a session of SQLAlchemy. They are context managers too, and leaving one would close it."""
    packages = {kind.__module__.partition(".")[0] for kind in type(given).__mro__}
    if packages & {"psycopg_pool", "asyncpg", "aiomysql", "sqlalchemy"}:
        if any(hasattr(type(given), name) for name in ("getconn", "acquire", "get_bind")):
            raise unsupported(given)
