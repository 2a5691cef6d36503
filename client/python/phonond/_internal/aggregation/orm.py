"""Makes Django's ORM in store use the guard's transaction."""

import asyncio
import functools
import importlib
import inspect
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any, Awaitable, Callable, Iterator

from .waiter import Waiter


class Django:
    """A new connection of Django, which replaces the calling thread's own under the same alias until close.

    The thread's own connection may be in a transaction of the application: at exit, the main thread stores.
    """

    def __init__(self, theirs: Any, wait: Waiter) -> None:
        self.queries = 0
        self._wait = wait
        self._own = theirs.copy()
        self._bypass_pool()
        self.zone = self._own.timezone  # that of the times in the database, or None without USE_TZ
        self._own.execute_wrappers.append(self._count)
        self._connections = importlib.import_module("django.db").connections
        self._replaced = self._connections[theirs.alias] if theirs.alias in self._connections else theirs
        self._connections[self._own.alias] = self._own

    def _bypass_pool(self) -> None:
        """A request keeps its place in Django's pool until it ends, so its get could wait for that very place."""
        if self._own.vendor != "postgresql":
            return
        pool = self._own.settings_dict["OPTIONS"].pop("pool", None)
        if isinstance(pool, dict):  # these two options may supply the credentials
            driver, conninfo = self._own.Database, pool.get("conninfo", "")
            connect = functools.partial(
                pool.get("connection_class", driver).connect, conninfo() if callable(conninfo) else conninfo)
            self._own.Database = SimpleNamespace(**{**vars(driver), "connect": connect})

    def open(self) -> Any:
        """Returns the driver's connection."""
        self._own.set_autocommit(False)
        return self._own.connection

    def _count(self, execute: Callable[..., Any], *args: Any) -> Any:
        self.queries += 1
        return execute(*args)

    @contextmanager
    def atomic(self) -> Iterator[None]:
        """Surrounds a call of store, so that Django refuses to commit, and makes savepoints for atomic blocks."""
        hooks = len(self._own.run_on_commit)
        try:
            with importlib.import_module("django.db.transaction").atomic(self._own.alias, savepoint=False):
                yield
                self._own.validate_no_broken_transaction()
        except BaseException:
            del self._own.run_on_commit[hooks:]
            raise

    def finish(self, result: Any) -> None:
        """Waits for a coroutine of store. Its calls of sync_to_async, and thus its queries, run in this thread."""
        if inspect.isawaitable(result):
            run = importlib.import_module("asgiref.sync").async_to_sync(self._limited)
            run.main_event_loop = self._wait.loop
            run(result)

    async def _limited(self, result: Awaitable[object]) -> None:
        """Unlike asyncio.wait_for, it starts no other task, which older versions of asgiref cannot trace to here."""
        task = asyncio.current_task()
        assert task is not None
        timer = asyncio.get_running_loop().call_later(self._wait.timeout, task.cancel)
        try:
            await result
        except asyncio.CancelledError as error:
            raise TimeoutError("store has not finished in time") from error
        finally:
            timer.cancel()

    def committed(self) -> None:
        """Runs the functions that store has passed to on_commit."""
        if self._own.run_on_commit:
            self._own.set_autocommit(True)
            self._own.run_and_clear_commit_hooks()

    def rolled_back(self) -> None:
        self._own.run_on_commit.clear()

    def close(self) -> None:
        self._connections[self._own.alias] = self._replaced
        self._own.close()
