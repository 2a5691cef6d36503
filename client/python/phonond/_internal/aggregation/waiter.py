"""Lets one thread use blocking and asynchronous drivers alike."""

import asyncio
import inspect
from typing import Any, Awaitable, Callable

from ..runtime.clock import now
from ..runtime.coroutines import Loop


async def in_loop(function: Callable[..., Any], *args: Any) -> Any:
    """Calls a function in the loop's thread, the only one in which the plain methods of asyncio's objects are safe."""
    result = function(*args)
    return await result if inspect.isawaitable(result) else result


class Waiter:
    """Waits for awaitables, which run in the application's event loop if there is one.

    :param timeout: for each awaitable, in seconds
    """

    def __init__(self, loop: Loop, timeout: float) -> None:
        self.loop = loop
        self.timeout = timeout
        self._own_loop: Loop = None

    def __call__(self, result: Any) -> Any:
        """Returns its argument, or the result of an awaitable one."""
        if not inspect.isawaitable(result):
            return result
        if self.loop is not None and self.shares_loop():
            future = asyncio.run_coroutine_threadsafe(self._limited(result), self.loop)
            return future.result(2 * self.timeout)  # the loop may have stopped
        self._own_loop = self._own_loop or asyncio.new_event_loop()
        return self._own_loop.run_until_complete(self._limited(result))

    def shares_loop(self) -> bool:
        """Whether awaitables run in the application's event loop."""
        return self._own_loop is None and self.loop is not None and self.loop.is_running()

    def acquire(self, result: Any) -> Any:
        """Waits for what must be given back. A loop that was blocked does not acquire it once nobody waits."""
        end = now() + self.timeout

        async def in_time() -> Any:
            if now() < end:
                return await result
            if inspect.iscoroutine(result):
                result.close()
            raise TimeoutError(f"the event loop was blocked for {self.timeout} s")
        return self(in_time()) if inspect.isawaitable(result) else result

    async def _limited(self, result: Awaitable[Any]) -> Any:
        # Some awaitables of aiomysql claim to be coroutines, but a task cannot run them.
        return await asyncio.wait_for(result if inspect.iscoroutine(result) else in_loop(lambda: result), self.timeout)

    def close(self) -> None:
        if self._own_loop is not None:
            self._own_loop.close()
            self._own_loop = None
