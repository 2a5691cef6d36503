"""Runs the coroutines that user callbacks return."""

import asyncio
import concurrent.futures
import inspect
from contextlib import suppress
from contextvars import ContextVar
from typing import Any, Awaitable, Callable, Coroutine, Optional

Loop = Optional[asyncio.AbstractEventLoop]

# How often a wait checks whether its coroutine is still needed, in seconds.
POLL_INTERVAL = 0.1

# Whether one of this package's threads is blocked on the current task.
in_callback = ContextVar("in_callback", default=False)

# Whether an event loop is blocked until this thread has finished.
loop_is_blocked = ContextVar("loop_is_blocked", default=False)


def running_loop() -> Loop:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None


def blocks_loop() -> bool:
    return running_loop() is not None or loop_is_blocked.get()


def run_blocking(coroutine: Coroutine[Any, Any, None]) -> None:
    """Runs a coroutine that never suspends, because all that it awaits blocks instead. It needs no event loop."""
    with suppress(StopIteration):
        coroutine.send(None)
        raise RuntimeError("the coroutine has suspended")


class _StoppedError(concurrent.futures.CancelledError, RuntimeError):
    """The event loop stopped, which is no failure of the coroutine."""


def resolve(result: Any, loop: Loop, abandoned: Callable[[], bool] = lambda: False) -> None:
    """Runs an awaitable result to completion: in the application's event loop, or in a new one if none is running.

    :param abandoned: whether nobody needs the result any more, so that it is cancelled
    """
    if result is None or not inspect.isawaitable(result):
        return
    if blocks_loop():
        if inspect.iscoroutine(result):
            result.close()
        raise TypeError("a blocking call in an event loop cannot await a coroutine: use phonond.asyncio")
    if loop is None or not loop.is_running():
        return asyncio.run(_await_unless(abandoned, result))

    future = asyncio.run_coroutine_threadsafe(_await(result), loop)
    while not concurrent.futures.wait([future], POLL_INTERVAL).done:
        if not loop.is_running() and future.cancel():
            raise _StoppedError("the event loop stopped before the coroutine finished")
        if abandoned() and future.cancel():
            break
    future.result()


async def _await_unless(abandoned: Callable[[], bool], result: Awaitable[object]) -> None:
    loop = asyncio.get_running_loop()
    task = asyncio.current_task()

    def check() -> None:
        if task is not None and abandoned():
            task.cancel()
        else:
            loop.call_later(POLL_INTERVAL, check)

    loop.call_later(POLL_INTERVAL, check)
    try:
        await _await(result)
    except asyncio.CancelledError:
        if not abandoned():
            raise
        raise concurrent.futures.CancelledError from None


async def _await(result: Awaitable[object]) -> None:
    in_callback.set(True)
    await result
