"""The same for programs with an event loop: from phonond.asyncio import Process.

Each call that may wait runs in a thread of its own, so that the loop goes on. So does the renewal of the session: a
loop that is blocked for a while does not lose its locks. Callbacks, and the methods merge and execute of updates, are
called in threads, too. If they are coroutine functions, they run in the loop.
"""

import asyncio
import logging
import weakref
from typing import Any, Callable, List, Mapping, Optional, Sequence, Tuple

from . import cache, election, process, reference
from .asynclock import Holder, Lock, Semaphore
from .client import LONGEST_PAUSE, Client
from .completion import Complete
from .coroutines import running_loop
from .exceptions import LostError, NotAppliedError, PhononError, UnknownOutcomeError
from .threads import after_detached, call
from .update import Update

__all__ = ["Election", "Holder", "Lock", "LruCache", "Process", "Reference", "Semaphore", "call", "end_session"]

logger = logging.getLogger("phonond")


class Reference:
    """A reference to a resource. Make it by Process.reference, and use it in async with, or after await."""

    def __init__(self, make: Callable[[], reference.Reference]) -> None:
        self._make = make
        self._of: Optional[reference.Reference] = None

    def __await__(self) -> Any:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> "Reference":
        if self._of is None:
            got: reference.Reference = await call(self._make, undo=lambda late: late.release())
            self._of = got
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.release()

    @property
    def _reference(self) -> reference.Reference:
        if self._of is None:
            raise LostError("the reference was not acquired: it needs async with, or await")
        return self._of

    @property
    def generation(self) -> int:
        return self._reference.generation

    @property
    def lost(self) -> bool:
        return self._reference.lost

    @property
    def resource(self) -> str:
        return self._reference.resource

    resource_key = resource

    @property
    def released(self) -> bool:
        return self._reference.released

    def error(self) -> Optional[PhononError]:
        """Returns why the reference has ended, None if it has not."""
        return self._reference.error()

    def lock(self, block: Optional[bool] = None, *, blocking_timeout: Optional[float] = None) -> Lock:
        """Returns the lock of the resource."""
        return Lock(self._reference.lock(block, blocking_timeout=blocking_timeout))

    async def count(self) -> int:
        """Returns the number of references to the resource."""
        return await call(self._reference.count)

    async def modified(self) -> int:
        """Increments the number of modifications of the resource, and returns it."""
        return await call(self._reference.modified)

    async def times_modified(self) -> int:
        """Returns the number of modifications of the resource in this generation."""
        return await call(self._reference.times_modified)

    async def release(self, complete: Optional[Complete] = None) -> bool:
        """Releases the reference, and returns whether it was the last one: see phonond.Reference.release."""
        return await call(self._reference.release, complete, adds_updates=True)

    async def dereference(
        self, callback: Optional[Callable[..., object]] = None, args: Optional[Sequence[Any]] = None,
        kwargs: Optional[Mapping[str, Any]] = None,
    ) -> bool:
        """See phonond.Reference.dereference."""
        return await call(self._reference.dereference, callback, args, kwargs, adds_updates=True)

    async def refresh_session(self) -> None:
        """Says that the reference is still in use."""
        await call(self._reference.refresh_session)

    increment_times_modified = modified
    get_times_modified = times_modified


async def end_session(update: Update, force: bool = False) -> None:
    """Does the same as the update's end_session, or with force as its force_expiry."""
    update._process._session.loop = asyncio.get_running_loop()
    await call(lambda: update.force_expiry() if force else update.end_session(), adds_updates=True)


class LruCache:
    """Collects updates, like phonond.LruCache. A call whose task is cancelled still comes to its end."""

    def __init__(self, max_entries: int = 10000, **options: Any) -> None:
        self._of = cache.LruCache(max_entries, **options)

    def __len__(self) -> int:
        return len(self._of)

    def __contains__(self, key: Any) -> bool:
        return key in self._of

    size = __len__

    @property
    def max_entries(self) -> int:
        return self._of.max_entries

    @max_entries.setter
    def max_entries(self, count: int) -> None:
        self._of.max_entries = count

    def get(self, key: Any) -> Update:
        return self._of.get(key)

    def items(self) -> List[Tuple[Any, Update]]:
        return self._of.items()

    def unknown(self, clear: bool = False) -> List[Tuple[Any, Update]]:
        return self._of.unknown(clear)

    def get_last_failed(self) -> Optional[Update]:
        return self._of.get_last_failed()

    async def set(self, key: Any, val: Update) -> Optional[bool]:
        val._process._session.loop = asyncio.get_running_loop()
        return await call(self._of.set, key, val, adds_updates=True)

    async def pop(self, key: Any) -> Update:
        return await call(self._of.pop, key)

    async def expire(self, key: Any) -> None:
        await after_detached(self._of.expire, key)

    async def expire_oldest(self) -> None:
        await call(self._of.expire_oldest)

    async def expire_all(self) -> None:
        await after_detached(self._of.expire_all)

    async def purge(self) -> None:
        await call(self._of.purge)


class Election:
    """An election of one leader. Make it by Process.election."""

    def __init__(self, make: Callable[[], Lock], of: election.Election) -> None:
        self._make = make
        self._of = of

    async def campaign(self, lead: Callable[[Lock], Any]) -> None:
        """Waits until this process is the leader, and awaits lead. If the leadership is lost, lead is cancelled, and
        the campaign starts again."""
        while True:
            leadership, leads = self._make(), False
            try:
                async with leadership:
                    try:
                        await lead(leadership)
                    except LostError:
                        leads = not leadership.lost  # something else was lost
                        raise
                return
            except LostError:
                if leads:
                    raise
            except (NotAppliedError, UnknownOutcomeError) as error:
                if leadership.entered:
                    raise
                logger.warning("waiting for the election again: %s", error)
                await asyncio.sleep(LONGEST_PAUSE)

    async def leader(self) -> Optional[str]:
        """Returns the value of the leader, None if there is none."""
        return await call(self._of.leader)


class Process:
    """Holds locks, permits and references for this program. The arguments are those of phonond.Process."""

    AlreadyLocked = process.Process.AlreadyLocked

    def __init__(self, *args: Any, **options: Any) -> None:
        self.sync = process.Process(*args, **options)
        self.sync._facade = weakref.ref(self)
        self._bound()

    def _bound(self) -> process.Process:
        """Returns the process, whose coroutines run in the caller's loop from now on."""
        self.sync._session.loop = running_loop() or self.sync._session.loop
        return self.sync

    @property
    def id(self) -> str:
        return self.sync.id

    @property
    def client(self) -> Client:
        """The connections, whose calls block: use them by call."""
        return self.sync.client

    def unknown(self, clear: bool = False) -> List[Update]:
        return self.sync.unknown(clear)

    async def __aenter__(self) -> "Process":
        self._bound()
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.close()

    async def close(self) -> None:
        """Flushes the process's updates from all caches, and releases all that it holds."""
        await after_detached(self._bound().close)

    stop = close

    def lock(self, name: str, *more: Any, **options: Any) -> Lock:
        """Returns a lock for use in async with. The arguments are those of phonond.Process.lock."""
        return Lock(self._bound().lock(name, *more, **options))

    def semaphore(self, name: str, limit: int, **options: Any) -> Semaphore:
        """Returns permits for use in async with. The arguments are those of phonond.Process.semaphore."""
        return Semaphore(self._bound().semaphore(name, limit, **options))

    def reference(self, resource: str) -> Reference:
        """Returns a reference to a resource, for use in async with."""
        sync = self._bound()
        return Reference(lambda: sync.reference(resource))

    def create_reference(self, resource: str, block: bool = True) -> Reference:
        """Does the same as reference, under the lock of the resource: see phonond.Process.create_reference."""
        sync = self._bound()
        return Reference(lambda: sync.create_reference(resource, block))

    def election(self, name: str, value: str = "") -> Election:
        """Returns an election, in which this process can be a candidate."""
        return Election(lambda: self.lock(name, meta=value), self.sync.election(name, value))

    def on_completion(self, wants: Any, complete: Complete) -> None:
        """Calls complete for completions that no process executes."""
        self._bound().on_completion(wants, complete)
