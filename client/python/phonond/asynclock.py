"""The asyncio locks and semaphores. Import them from phonond.asyncio."""

import asyncio
import threading
from types import TracebackType
from typing import Any, Dict, Optional, Type, TypeVar

from . import lock
from ._internal.runtime.threads import call
from ._internal.sessions import grant
from .exceptions import LostError, PhononError

H = TypeVar("H", bound="Holder")


def _release(got: Optional[grant.Grant]) -> None:
    if got is not None:
        got.release()


def _task() -> Any:
    """Returns the running task, or None in a thread without an event loop."""
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None


class Holder:
    """The base class of Lock and Semaphore, for use in async with. Tasks can share it; each gets its own grant.

    If the grant is lost, the task inside async with is cancelled, and async with raises LostError.
    """

    def __init__(self, sync: lock.Holder) -> None:
        self._sync = sync
        self._grants: Dict[Any, _Held] = {}
        self._entered = False  # whether acquire has ever succeeded

    async def acquire(self, blocking: Optional[bool] = None, blocking_timeout: Optional[float] = None) -> bool:
        """Acquires the lock or permits, and returns whether it succeeded: see phonond.Lock.acquire."""
        cancelled = threading.Event()
        try:
            got = await call(self._sync._request, blocking, blocking_timeout, cancelled, undo=_release)
        except asyncio.CancelledError:
            cancelled.set()  # the thread releases a grant that arrives late
            raise
        if got is not None:
            self._entered = True
            self._grants[_task()] = _Held(got)
        return got is not None

    async def release(self) -> None:
        """Releases the grant, even if the task is cancelled meanwhile. Raises LostError if it was already lost."""
        held = self._pop()
        await call(held.grant.release)

    def _pop(self) -> "_Held":
        task: Any = _task()
        if task not in self._grants:  # acquired by another task
            task = next(reversed(list(self._grants)), None)
        held = self._grants.pop(task, None)
        if held is None:
            raise self._missing()
        return held

    def _missing(self) -> LostError:
        return LostError(f"{self._sync.key} is not held")

    def _latest(self) -> "_Held":
        held = self._grants.get(_task()) or next(reversed(list(self._grants.values())), None)
        if held is None:
            raise self._missing()
        return held

    @property
    def token(self) -> int:
        """The fencing token: see phonond.Lock.token."""
        token = self._latest().grant.token
        assert token is not None
        return token

    def error(self) -> Optional[PhononError]:
        """Returns why the grant is not held, or None if it is held."""
        try:
            return self._latest().grant.error()
        except LostError as error:
            return error

    @property
    def lost(self) -> bool:
        """Whether the grant was lost, released or never acquired."""
        return self.error() is not None

    def check(self) -> None:
        """Raises LostError unless the grant is held."""
        error = self.error()
        if error is not None:
            raise error

    @property
    def key(self) -> str:
        return self._sync.key

    async def renew(self, ttl: float) -> None:
        """Resets the grant's TTL, in seconds from now."""
        await call(self._latest().grant.renew, ttl)

    async def __aenter__(self: H) -> H:
        if not await self.acquire():
            raise self._sync._refused()
        self._latest().guard()
        return self

    async def __aexit__(
        self, kind: Optional[Type[BaseException]], error: Optional[BaseException], trace: Optional[TracebackType],
    ) -> None:
        held = self._pop()
        if held.cancelled and not isinstance(error, asyncio.CancelledError):
            try:
                await asyncio.sleep(0)  # absorb the pending cancellation: the block finished before it was delivered
            except asyncio.CancelledError:
                pass
        if held.unguard():
            raise held.grant.error() or self._missing() from error
        if not held.cancelled:
            await call(held.grant.release)


class _Held:
    """A grant that cancels a task when it is lost."""

    def __init__(self, got: grant.Grant) -> None:
        self.grant = got
        self._task: "Optional[asyncio.Task[Any]]" = None
        self._timer: Optional[asyncio.TimerHandle] = None
        self.cancelled = False

    def guard(self) -> None:
        loop = asyncio.get_running_loop()
        self._task = asyncio.current_task()

        def notify() -> None:
            try:
                loop.call_soon_threadsafe(self._check)
            except RuntimeError:
                pass  # the loop is closed
        self.grant.notify = notify
        self._check()

    def _check(self) -> None:
        """Cancels the task if the grant is lost. If the grant has a TTL, schedules another check at its expiry."""
        if self._task is None or self.cancelled:
            return
        if self.grant.error() is not None:
            self.cancelled = True
            self._task.cancel()
            return
        left = self.grant.left()
        if left is not None:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = asyncio.get_running_loop().call_later(left + 0.001, self._check)

    def unguard(self) -> bool:
        """Stops watching the grant, and returns whether its loss was the only reason the task was cancelled."""
        task, self._task = self._task, None
        if self._timer is not None:
            self._timer.cancel()
        if self.cancelled and task is not None and hasattr(task, "uncancel"):  # since Python 3.11
            return bool(task.uncancel() == 0)
        return self.cancelled


class Lock(Holder):
    """A distributed lock. Create it with Process.lock."""

    _sync: lock.Lock

    @property
    def name(self) -> str:
        return self.key

    async def extend(self, additional_time: float) -> bool:
        """Alias for renew: the time counts from now."""
        await self.renew(additional_time)
        return True

    async def locked(self) -> bool:
        """Returns whether any client holds the lock."""
        return await call(self._sync.locked)

    def owned(self) -> bool:
        """Whether this task holds the lock."""
        return _task() in self._grants and not self.lost


class Semaphore(Holder):
    """A distributed counting semaphore. Create it with Process.semaphore."""
