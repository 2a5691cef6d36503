"""Runs this package's blocking calls in threads, on behalf of an event loop."""

import asyncio
import contextvars
import logging
import os
import threading
from collections import deque
from typing import Any, Callable, Deque, Dict, List, Optional, TypeVar

from ...exceptions import PhononError
from . import forks
from .background import Signal
from .claims import Latch
from .coroutines import in_callback

logger = logging.getLogger("phonond")

T = TypeVar("T")

# An idle thread exits after this many seconds.
IDLE_TIME = 10.0

# The maximum number of threads for calls that never wait for each other. Further ones are queued.
MAX_BOUNDED = 32

# Does the work, and returns the function that announces the result.
_Call = Callable[[], Callable[[], None]]


class _Idle:
    def __init__(self) -> None:
        self.signal = Signal()
        self.call: Optional[_Call] = None
        self.bounded = False


class _Pool:
    """Reuses threads. It has no overall limit, because a call may wait for a lock that a later call releases."""

    def __init__(self) -> None:
        self._forked()
        forks.watch(self)

    def _forked(self) -> None:
        self._mu = threading.Lock()
        self._idle: List[_Idle] = []
        self._bounded = 0  # the threads that run bounded calls
        self._queue: Deque[_Call] = deque()
        # The calls that may add updates, with their futures. Futures are tracked because Task.cancel marks them
        # immediately, whereas the task sees the cancellation only in the next loop iteration.
        self.adding: Dict[Latch, "asyncio.Future[Any]"] = {}

    def submit(self, work: _Call, bounded: bool) -> None:
        with self._mu:
            if bounded and self._bounded >= MAX_BOUNDED:
                return self._queue.append(work)
            if self._idle:
                idle = self._idle.pop()  # the most recent one, so that surplus threads exit
                idle.call = work
                idle.bounded = bounded
                idle.signal.set()
            else:
                threading.Thread(target=self._serve, args=([work], bounded), name="phonond call", daemon=True).start()
            self._bounded += bounded

    def _serve(self, first: List[_Call], bounded: bool) -> None:
        """first is a list so that the thread's arguments do not keep the call's objects alive."""
        idle = _Idle()
        pid = os.getpid()
        idle.call = first.pop()
        idle.bounded = bounded
        while idle.call is not None and pid == os.getpid():  # gevent's threads survive a fork
            announce = idle.call()
            with self._mu:  # become available before the caller makes its next call
                idle.call = self._queue.popleft() if idle.bounded and self._queue else None
                waits = idle.call is None
                if waits:
                    self._bounded -= idle.bounded
                    self._idle.append(idle)

            announce()
            del announce
            if waits and not idle.signal.wait(IDLE_TIME):
                with self._mu:
                    if idle in self._idle:
                        return self._idle.remove(idle)
                idle.signal.wait(0)


_pool = _Pool()


async def after_detached(f: Callable[..., T], *args: Any) -> T:
    """Like call, but first waits for cancelled calls that are still running, because they may add updates."""
    earlier = [ended for ended, future in _pool.adding.copy().items() if future.cancelled()]
    if in_callback.get():
        earlier = []  # one of them may be waiting for this callback

    def run() -> T:
        for ended in earlier:
            while not ended.wait(IDLE_TIME):
                pass
        return f(*args)
    return await call(run)


async def call(
    f: Callable[..., T], *args: Any, undo: Optional[Callable[[T], object]] = None, adds_updates: bool = False,
    bounded: bool = False,
) -> T:
    """Implements phonond.asyncio.call.

    :param adds_updates: whether after_detached must wait for the call if its task is cancelled
    :param bounded: whether the call may be queued behind other bounded calls
    """
    forks.check()
    loop = asyncio.get_running_loop()
    context = contextvars.copy_context()
    ended = Latch()
    future: "asyncio.Future[T]" = loop.create_future()

    def start_undo(result: T) -> None:
        if undo is not None:
            threading.Thread(target=_quietly, args=(undo, result), name="phonond undo", daemon=True).start()

    def report(result: Any, error: Optional[BaseException]) -> None:
        if future.done():
            if error is None:
                start_undo(result)
            elif not isinstance(error, asyncio.CancelledError):
                logger.warning("a call failed after its task was cancelled: %r", error)
        elif error is None:
            future.set_result(result)
        else:
            future.set_exception(error)

    def announce(result: Any, error: Optional[BaseException]) -> None:
        _pool.adding.pop(ended, None)
        ended.set()
        try:
            loop.call_soon_threadsafe(report, result, error)
        except RuntimeError:  # the loop is closed, so nobody awaits the result
            if error is None:
                start_undo(result)

    def run() -> Callable[[], None]:
        result = None
        failure = None
        try:
            result = context.run(f, *args)
        except BaseException as error:
            failure = error
        return lambda: announce(result, failure)

    if adds_updates:
        _pool.adding[ended] = future
    try:
        _pool.submit(run, bounded and not in_callback.get())  # the bounded calls may be waiting for the callback
    except RuntimeError:  # no thread could be started
        _pool.adding.pop(ended, None)
        raise

    try:
        return await future
    except asyncio.CancelledError:
        if future.done() and not future.cancelled() and future.exception() is None:
            start_undo(future.result())  # the result arrived while the task was being cancelled
        raise


def _quietly(f: Callable[[T], object], argument: T) -> None:
    """Calls f and only logs a PhononError. The session later releases whatever f failed to release."""
    try:
        f(argument)
    except PhononError as error:
        logger.info("%s", error)
