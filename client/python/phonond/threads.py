"""Runs the package's blocking calls for an event loop."""

import asyncio
import logging
import threading
from typing import Any, Callable, Optional, Set, TypeVar

from .exceptions import PhononError

logger = logging.getLogger("phonond")

T = TypeVar("T")

# The threads of calls that work on updates or records, and whose tasks were cancelled.
_detached: Set[threading.Thread] = set()


async def after_detached(f: Callable[..., T], *args: Any) -> T:
    """Does the same as call, after the calls that were cancelled before have ended. They may still add updates."""
    earlier = list(_detached)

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
        try:
            loop.call_soon_threadsafe(report, result, failure)
        except RuntimeError:  # the loop has ended, and nobody waits for the result
            if failure is None:
                give_back(result)  # type: ignore[arg-type]

    thread = threading.Thread(target=run, name="phonond call", daemon=True)
    thread.start()
    try:
        return await future
    except asyncio.CancelledError:
        if adds_updates:
            _detached.difference_update([each for each in list(_detached) if not each.is_alive()])
            _detached.add(thread)
        if future.done() and not future.cancelled() and future.exception() is None:
            give_back(future.result())  # it came while the task was being cancelled
        raise


def _quietly(f: Callable[[T], object], argument: T) -> None:
    """Calls a function whose exceptions nobody expects. The session finds out what it has not released."""
    try:
        f(argument)
    except PhononError as error:
        logger.info("%s", error)
