"""Lets one thread use blocking and asynchronous drivers alike."""

import asyncio
import inspect
from typing import Any, Awaitable

from ..runtime.coroutines import Loop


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
        if self._own_loop is None and self.loop is not None and self.loop.is_running():
            future = asyncio.run_coroutine_threadsafe(self._limited(result), self.loop)
            return future.result(2 * self.timeout)  # the loop may have stopped
        self._own_loop = self._own_loop or asyncio.new_event_loop()
        return self._own_loop.run_until_complete(self._limited(result))

    async def _limited(self, result: Awaitable[Any]) -> Any:
        return await asyncio.wait_for(result, self.timeout)

    def close(self) -> None:
        if self._own_loop is not None:
            self._own_loop.close()
            self._own_loop = None
