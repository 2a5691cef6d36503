"""Runs the package's blocking calls for an event loop."""

import asyncio
import logging
import threading
from typing import Any, Callable, Dict, Optional, TypeVar

from .coroutines import in_callback
from .exceptions import PhononError

logger = logging.getLogger("phonond")

T = TypeVar("T")

# The threads of calls that work on updates or records, with their futures. Task.cancel marks a future at once, while
# the task itself learns of it only in the next turn of the loop.
_working: Dict[threading.Thread, "asyncio.Future[Any]"] = {}


async def after_detached(f: Callable[..., T], *args: Any) -> T:
    """Does the same as call, after the calls that were cancelled before have ended. They may still add updates."""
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
    """Calls a function in a thread. If the task is cancelled meanwhile, the function still comes to its end, and undo
    is called with its result."""
    loop = asyncio.get_running_loop()
    future: "asyncio.Future[T]" = loop.create_future()

    def give_back(result: T) -> None:
        if undo is not None:
            threading.Thread(target=_quietly, args=(undo, result), name="phonond undo", daemon=True).start()

    def report(result: Any, error: Optional[BaseException]) -> None:
        if future.done():
            if error is None:
                give_back(result)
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
        except RuntimeError:  # the loop has ended, and nobody waits for the result
            if failure is None:
                give_back(result)  # type: ignore[arg-type]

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
            give_back(future.result())  # it came while the task was being cancelled
        raise


def _quietly(f: Callable[[T], object], argument: T) -> None:
    """Calls a function whose exceptions nobody expects. The session finds out what it has not released."""
    try:
        f(argument)
    except PhononError as error:
        logger.info("%s", error)
