"""The asyncio API: from phonond.asyncio import Process.

Blocking calls run in a pool of threads, so they never block the event loop. The session is renewed in a thread too, so
a blocked loop does not lose its locks. Callbacks and the merge and execute methods of updates also run in threads,
unless they are coroutine functions, which run in the loop. With background_references, set calls merge in the loop.
"""

import asyncio
import itertools
import logging
import weakref
from typing import (
    Any, AsyncIterator, Callable, Dict, Generator, Generic, Iterable, Iterator, List, Literal, Mapping, Optional,
    Sequence, Tuple, TypeVar, Union, overload)

from . import aggregator, cache, election, process, reference
from ._internal.aggregation.cells import Key, Value
from ._internal.aggregation.logs.reader import LogLine
from ._internal.aggregation.positions import Position
from ._internal.aggregation.reader import WouldBlock
from ._internal.aggregation.sender import BATCH_ROWS
from ._internal.runtime import threads
from ._internal.runtime.cancellation import Cancellation
from ._internal.runtime.clock import now
from ._internal.runtime.coroutines import running_loop
from ._internal.runtime.threads import after_detached
from ._internal.transport.pool import LONGEST_PAUSE
from .aggregator import Columns, Connect, Number, OnError, Path, Store, V
from .asynclock import Holder, Lock, Semaphore
from .client import Client
from .completion import Complete
from .connections import ClientLike
from .exceptions import LostError, NotAppliedError, PhononError, UnknownOutcomeError
from .update import Update

__all__ = [
    "Aggregator", "Election", "Holder", "Lock", "LruCache", "Process", "Reference", "Semaphore", "call", "end_session",
]

logger = logging.getLogger("phonond")

# A set that needs no thread lets other tasks run at least this often, in seconds.
_YIELD_INTERVAL = 0.002

T = TypeVar("T")


async def call(f: Callable[..., T], *args: Any, undo: Optional[Callable[[T], object]] = None) -> T:
    """Calls a function in a thread. If the task is cancelled meanwhile, the function still runs to completion, and undo
    is called with its result. Without undo, a blocking pop that is still waiting ends, and takes nothing.
    """
    if undo is not None:
        return await threads.call(f, *args, undo=undo)
    cancellation = Cancellation()
    try:
        return await threads.call(cancellation.run, f, *args)
    except asyncio.CancelledError:
        cancellation.request()
        raise


class Reference:
    """A reference to a resource. Create it with Process.reference, and acquire it with async with or await."""

    def __init__(self, factory: Callable[[], reference.Reference]) -> None:
        self._factory = factory
        self._sync: Optional[reference.Reference] = None

    def __await__(self) -> Generator[object, None, "Reference"]:
        return self.__aenter__().__await__()

    async def __aenter__(self) -> "Reference":
        if self._sync is None:
            got: reference.Reference = await call(self._factory, undo=lambda late: late.release())
            self._sync = got
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.release()

    @property
    def _reference(self) -> reference.Reference:
        if self._sync is None:
            raise LostError("the reference is not acquired: use async with, or await it")
        return self._sync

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
        """Returns why the reference is not held, or None if it is held."""
        return self._reference.error()

    def lock(self, block: Optional[bool] = None, *, blocking_timeout: Optional[float] = None) -> Lock:
        """Returns the lock of the resource."""
        return Lock(self._reference.lock(block, blocking_timeout=blocking_timeout))

    async def count(self) -> int:
        """Returns the number of references to the resource."""
        return await call(self._reference.count)

    async def modified(self) -> int:
        """Increments and returns the resource's modification count."""
        return await call(self._reference.modified)

    async def times_modified(self) -> int:
        """Returns the resource's modification count in this generation."""
        return await call(self._reference.times_modified)

    async def release(self, complete: Optional[Complete] = None) -> bool:
        """Releases the reference, and returns whether it was the last one: see phonond.Reference.release."""
        return await threads.call(self._reference.release, complete, adds_updates=True)

    async def dereference(
        self, callback: Optional[Callable[..., object]] = None, args: Optional[Sequence[Any]] = None,
        kwargs: Optional[Mapping[str, Any]] = None,
    ) -> bool:
        """See phonond.Reference.dereference."""
        return await threads.call(self._reference.dereference, callback, args, kwargs, adds_updates=True)

    async def refresh_session(self) -> None:
        """Marks the reference as still in use."""
        await call(self._reference.refresh_session)

    increment_times_modified = modified
    get_times_modified = times_modified


async def end_session(update: Update, force: bool = False) -> None:
    """Calls update.end_session, or update.force_expiry if force is set, without blocking the loop."""
    update._process._session.loop = asyncio.get_running_loop()
    await threads.call(lambda: update.force_expiry() if force else update.end_session(), adds_updates=True)


class LruCache:
    """The asyncio version of phonond.LruCache. A call runs to completion even if its task is cancelled.

    expire_all and Process.close wait for such calls.
    """

    def __init__(self, max_entries: int = 10000, *, on_error: Optional[Callable[[Any, Exception], object]] = None):
        self._sync = cache.LruCache(max_entries, on_error=on_error)
        self._yielded = 0.0

    def __len__(self) -> int:
        return len(self._sync)

    def __contains__(self, key: Any) -> bool:
        return key in self._sync

    size = __len__

    @property
    def max_entries(self) -> int:
        return self._sync.max_entries

    @max_entries.setter
    def max_entries(self, count: int) -> None:
        self._sync.max_entries = count

    @property
    def unmerged_age(self) -> float:
        return self._sync.unmerged_age

    def get(self, key: Any) -> Update:
        return self._sync.get(key)

    def items(self) -> List[Tuple[Any, Update]]:
        return self._sync.items()

    def unknown(self, clear: bool = False) -> List[Tuple[Any, Update]]:
        return self._sync.unknown(clear)

    def get_last_failed(self) -> Optional[Update]:
        return self._sync.get_last_failed()

    async def set(self, key: Any, val: Update) -> Optional[bool]:
        val._process._session.loop = asyncio.get_running_loop()
        added = self._sync._set_without_waiting(key, val)
        if added is None:
            return await threads.call(self._sync.set, key, val, adds_updates=True, bounded=True)
        if now() - self._yielded > _YIELD_INTERVAL:
            await asyncio.sleep(0)
            self._yielded = now()
        return added

    async def pop(self, key: Any) -> Update:
        return await call(self._sync.pop, key)

    async def expire(self, key: Any) -> None:
        await after_detached(self._sync.expire, key)

    async def expire_oldest(self) -> None:
        await call(self._sync.expire_oldest)

    async def expire_all(self) -> None:
        await after_detached(self._sync.expire_all)

    async def merge_all(self) -> None:
        await after_detached(self._sync.merge_all)

    async def purge(self) -> None:
        await call(self._sync.purge)


class _LazyAggregator(aggregator.Aggregator[Any]):
    _in_event_loop = True


class Aggregator(Generic[V]):
    """The asyncio version of phonond.Aggregator. It takes the same arguments, and starts at its first use.

    connect and store may be coroutine functions, which run in the loop. A cancelled add has not added its event.
    """

    @overload
    def __init__(
        self: "Aggregator[Number]", name: str, fields: Mapping[str, Literal["sum"]], *,
        connect: Connect = ..., table: Optional[str] = ..., key: Columns = ..., store: Store = ..., every: float = ...,
        client: ClientLike = ..., store_timeout: float = ..., ttl: float = ..., on_error: OnError = ...,
    ) -> None: ...

    @overload
    def __init__(
        self: "Aggregator[Any]", name: str, fields: Mapping[str, str], *,
        connect: Connect = ..., table: Optional[str] = ..., key: Columns = ..., store: Store = ..., every: float = ...,
        client: ClientLike = ..., store_timeout: float = ..., ttl: float = ..., on_error: OnError = ...,
    ) -> None: ...

    def __init__(
        self, name: str, fields: Mapping[str, str], *, connect: Connect = None, table: Optional[str] = None,
        key: Columns = None, store: Store = None, every: float = 10.0, client: ClientLike = None,
        store_timeout: float = 60.0, ttl: float = 10.0, on_error: OnError = None,
    ) -> None:
        self._sync = _LazyAggregator(
            name, fields, connect=connect, table=table, key=key, store=store, every=every, client=client,
            store_timeout=store_timeout, ttl=ttl, on_error=on_error)
        self._yielded = 0.0
        self._turn: Optional[Tuple[asyncio.AbstractEventLoop, asyncio.Lock]] = None

    async def __aenter__(self) -> "Aggregator[V]":
        await self._prepare()
        return self

    async def __aexit__(self, kind: object, *_: object) -> None:
        await call(self._sync.__exit__, kind)

    async def _prepare(self, source: Optional[str] = None, end: Optional[float] = None) -> None:
        """Does whatever would make the blocking add wait, as far as that does not depend on the event."""
        sync = self._sync
        sync._loop = asyncio.get_running_loop()
        end = end or now() + sync.client.timeout
        if not sync._started:
            await call(sync._open)
        if source is not None and source not in sync._sources:
            await call(sync._sources.resume, source)
        if now() - self._yielded > _YIELD_INTERVAL:
            await asyncio.sleep(0)
            self._yielded = now()
        while not sync._sender.has_room(end):
            await asyncio.sleep(aggregator._ROOM_INTERVAL)

    async def _add_from(self, source: str, position: Any, add: Callable[..., None], *event: Any) -> None:
        """The tasks that add from sources return in call order."""
        loop = asyncio.get_running_loop()
        end = now() + self._sync.client.timeout
        if self._turn is None or self._turn[0] is not loop:
            self._turn = loop, asyncio.Lock()
        async with self._turn[1]:
            while True:
                await self._prepare(source, end)
                try:
                    return add(*event, source=source, position=position)
                except WouldBlock as blocked:
                    step = blocked.step
                await call(step)

    async def add(
        self, key: Key, values: Mapping[str, Value], *, source: Optional[str] = None, position: Any = None,
    ) -> None:
        if source is not None:
            return await self._add_from(source, position, self._sync.add, key, values)
        await self._prepare()
        self._sync.add(key, values, position=position)

    async def add_many(
        self, rows: Iterable[Tuple[Key, Mapping[str, Value]]], *, source: Optional[str] = None, position: Any = None,
    ) -> None:
        if source is not None:
            if isinstance(rows, Iterator):  # it may be read twice. One row too many suffices for TooLargeError
                rows = list(itertools.islice(rows, BATCH_ROWS + 1))
            return await self._add_from(source, position, self._sync.add_many, rows)
        await self._prepare()
        self._sync.add_many(rows, position=position)

    async def get(self, key: Key) -> Optional[Dict[str, V]]:
        self._sync._loop = asyncio.get_running_loop()
        if not self._sync._started:
            await call(self._sync._open)
        return await threads.call(self._sync.get, key, bounded=True)

    async def position(self, source: str) -> Optional[Position]:
        await self._prepare()
        return await call(self._sync.position, source)

    async def read_log(self, path: Path) -> AsyncIterator[LogLine]:
        """Use it in async for. The files are read in a thread."""
        await self._prepare()
        blocks = self._sync._log_blocks(path)
        while block := await call(lambda: next(blocks, None)):
            for line in block:
                yield line

    async def flush(self, timeout: Optional[float] = None) -> None:
        await call(self._sync.flush, timeout)

    async def close(self, timeout: Optional[float] = None) -> None:
        await call(self._sync.close, timeout)


class Election:
    """A leader election. Create it with Process.election."""

    def __init__(self, factory: Callable[[], Lock], sync: election.Election) -> None:
        self._factory = factory
        self._sync = sync

    async def campaign(self, lead: Callable[[Lock], Any]) -> None:
        """Waits until this process is the leader, then awaits lead. If leadership is lost, cancels lead and campaigns
        again."""
        while True:
            leadership = self._factory()
            unrelated = False
            try:
                async with leadership:
                    try:
                        await lead(leadership)
                    except LostError:
                        unrelated = not leadership.lost  # the error is about some other lock or reference
                        raise
                return
            except LostError:
                if unrelated:
                    raise
            except (NotAppliedError, UnknownOutcomeError) as error:
                if leadership._entered:
                    raise
                logger.warning("campaign failed, retrying: %s", error)
                await asyncio.sleep(LONGEST_PAUSE)

    async def leader(self) -> Optional[str]:
        """Returns the leader's value, or None if there is no leader."""
        return await call(self._sync.leader)

    async def observe(self) -> AsyncIterator[Optional[str]]:
        """Use it in async for: see phonond.Election.observe."""
        leaders = self._sync._leaders()
        last: object = ...
        while True:
            leader = await call(leaders.__next__)
            if leader != last:
                yield leader
            last = leader


class Process:
    """The asyncio version of phonond.Process. It takes the same arguments."""

    AlreadyLocked = process.Process.AlreadyLocked

    def __init__(
        self, client: Union[ClientLike, float] = None, host: Optional[str] = None, *, name: Optional[str] = None,
        ttl: Optional[float] = None, meta: str = "", on_lost: Optional[Callable[[PhononError], object]] = None,
        on_jeopardy: Optional[Callable[[bool], object]] = None, recover_failed_processes: bool = True, **options: Any,
    ) -> None:
        self.sync = process.Process(
            client, host, name=name, ttl=ttl, meta=meta, on_lost=on_lost, on_jeopardy=on_jeopardy,
            recover_failed_processes=recover_failed_processes, **options)
        self.sync._facade = weakref.ref(self)
        self._bound()

    def _bound(self) -> process.Process:
        """Binds the blocking Process to the running loop, for its coroutine callbacks, and returns it."""
        self.sync._session.loop = running_loop() or self.sync._session.loop
        return self.sync

    @property
    def id(self) -> str:
        return self.sync.id

    @property
    def client(self) -> Client:
        """The blocking Client. Wrap its calls in phonond.asyncio.call."""
        return self.sync.client

    def unknown(self, clear: bool = False) -> List[Update]:
        return self.sync.unknown(clear)

    async def __aenter__(self) -> "Process":
        self._bound()
        return self

    async def __aexit__(self, *exc: object) -> None:
        await self.close()

    async def close(self, timeout: Optional[float] = None) -> None:
        """Flushes the process's updates from all caches, and releases everything it holds."""
        await after_detached(self._bound().close, *(() if timeout is None else (timeout,)))

    stop = close

    def lock(
        self, name: str, *more: Any, ttl: Optional[float] = None, shared: bool = False, delay: float = 0.0,
        meta: str = "", blocking: bool = True, blocking_timeout: Optional[float] = None, block: bool = True,
    ) -> Lock:
        """Returns a lock for use in async with. The arguments are those of phonond.Process.lock."""
        return Lock(self._bound().lock(name, *more, ttl=ttl, shared=shared, delay=delay, meta=meta, blocking=blocking,
                                       blocking_timeout=blocking_timeout, block=block))

    def semaphore(
        self, name: str, limit: int, *, permits: int = 1, blocking: bool = True,
        blocking_timeout: Optional[float] = None,
    ) -> Semaphore:
        """Returns a semaphore for use in async with. The arguments are those of phonond.Process.semaphore."""
        return Semaphore(self._bound().semaphore(name, limit, permits=permits, blocking=blocking,
                                                 blocking_timeout=blocking_timeout))

    def reference(self, resource: str) -> Reference:
        """Returns a reference to a resource, for use in async with."""
        sync = self._bound()
        return Reference(lambda: sync.reference(resource))

    def create_reference(self, resource: str, block: bool = True) -> Reference:
        """Like reference, but acquires it under the resource's lock: see phonond.Process.create_reference."""
        sync = self._bound()
        return Reference(lambda: sync.create_reference(resource, block))

    def election(self, name: str, value: str = "") -> Election:
        """Returns a leader election in which this process can campaign."""
        return Election(lambda: self.lock(name, meta=value), self.sync.election(name, value))

    def on_completion(self, wants: Union[str, Callable[[str], bool]], complete: Complete) -> None:
        """Registers complete as the handler of orphaned completions: see phonond.Process.on_completion."""
        self._bound().on_completion(wants, complete)

    async def take_over(self, sample: Update) -> None:
        """Starts to execute the orphaned records of an update's class: see phonond.Process.take_over."""
        await call(self._bound().take_over, sample)
