"""Runs this package's blocking calls in threads, on behalf of an event loop."""

import asyncio
import logging
import threading
from typing import Any, Callable, Dict, Optional, TypeVar

from .coroutines import in_callback
from .exceptions import PhononError

logger = logging.getLogger("phonond")

T = TypeVar("T")

# The threads that may add updates, with their futures. Futures are tracked because Task.cancel marks them immediately,
# whereas the task sees the cancellation only in the next loop iteration.
_working: Dict[threading.Thread, "asyncio.Future[Any]"] = {}


async def after_detached(f: Callable[..., T], *args: Any) -> T:
    """Like call, but first waits for cancelled calls that are still running, because they may add updates."""
    earlier = [thread for thread, future in _working.copy().items() if future.cancelled()]
    if in_callback.get():
        earlier = []  # one of them may be waiting for this callback

    def run() -> T:
        for thread in earlier:
            thread.join()
        return f(*args)
    return await call(run)


async def call(
    f: Callable[..., T], *args: Any, undo: Optional[Callable[[T], object]] = None, adds_updates: bool = False,
) -> T:
    """Calls a function in a thread. If the task is cancelled meanwhile, the function still runs to completion, and undo
    is called with its result."""
    loop = asyncio.get_running_loop()
    future: "asyncio.Future[T]" = loop.create_future()

    def start_undo(result: T) -> None:
        if undo is not None:
            threading.Thread(target=_quietly, args=(undo, result), name="phonond undo", daemon=True).start()

    def report(result: Any, error: Optional[BaseException]) -> None:
        if future.done():
            if error is None:
                start_undo(result)
            else:
                logger.warning("a call failed after its task was cancelled: %r", error)
        elif error is None:
            future.set_result(result)
        else:
            future.set_exception(error)

    def run() -> None:
        result, failure = None, None
        try:
            result = f(*args)
        except BaseException as error:
            failure = error
        _working.pop(thread, None)
        try:
            loop.call_soon_threadsafe(report, result, failure)
        except RuntimeError:  # the loop is closed, so nobody awaits the result
            if failure is None:
                start_undo(result)  # type: ignore[arg-type]

    thread = threading.Thread(target=run, name="phonond call", daemon=True)
    if adds_updates:
        _working[thread] = future
    try:
        thread.start()
    except RuntimeError:  # join would fail for a thread that has not started
        _working.pop(thread, None)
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
