"""Tells a call in a thread that the task which awaits it was cancelled."""

import contextvars
import threading
from contextlib import contextmanager
from typing import Any, Callable, Iterator, Optional, TypeVar

T = TypeVar("T")

_current: "contextvars.ContextVar[Optional[Cancellation]]" = contextvars.ContextVar("cancellation", default=None)


class Cancellation:
    def __init__(self) -> None:
        self._mu = threading.Lock()
        self._requested = False
        self._react: Optional[Callable[[], None]] = None

    def run(self, f: Callable[..., T], *args: Any) -> T:
        """Calls f, in a context that is the call's own."""
        _current.set(self)
        return f(*args)

    def request(self) -> None:
        with self._mu:
            self._requested = True
            if self._react is not None:
                self._react()

    def _set_reaction(self, react: Optional[Callable[[], None]]) -> None:
        with self._mu:
            self._react = react
            if react is not None and self._requested:
                react()


@contextmanager
def reacting(react: Callable[[], None]) -> Iterator[None]:
    """Has react called, in any thread, if the current call is cancelled before the block ends. It must not wait."""
    cancellation = _current.get()
    if cancellation is None:
        yield
        return
    cancellation._set_reaction(react)
    try:
        yield
    finally:
        cancellation._set_reaction(None)
