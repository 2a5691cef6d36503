"""A clock that nobody sets, and that goes on while the machine is suspended, like the clock of the cluster."""

import random
import time
from typing import Optional

# Linux stops time.monotonic during a suspension. Elsewhere there is no better clock.
_CLOCK = getattr(time, "CLOCK_BOOTTIME", None)


def now() -> float:
    """Returns a time in seconds. Compare it only with other results of now."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


def valid_for(ttl: float) -> float:
    """Returns for how long something with this time to live is certainly held: clocks may differ by 1 %."""
    return ttl * 0.99


def jitter(seconds: float) -> float:
    """Returns a little less than the given time, so that many programs do not act at the same moment."""
    return seconds * random.uniform(0.875, 1)


def milliseconds(seconds: float) -> int:
    """Converts a time for a command. It rounds up, because 0 has another meaning."""
    whole = int(seconds * 1000)
    return whole if whole >= seconds * 1000 else whole + 1


class Backoff:
    """Exponential pauses between attempts, for a limited time that starts with the first pause."""

    def __init__(self, limit: float, first: float = 0.05, longest: float = 1.0) -> None:
        self._limit, self._first, self._longest = limit, first, longest
        self.reset()

    def reset(self) -> None:
        self._pause = self._first
        self._left = self._limit
        self._last: Optional[float] = None

    def sleep(self) -> bool:
        """Pauses, or returns False if the time is over."""
        if self._last is not None:
            # One attempt uses half of the time at most, so a process that was suspended tries again.
            self._left -= min(now() - self._last, self._limit / 2)
        if self._left <= 0:
            return False
        self._last = now()
        time.sleep(jitter(self._pause))
        self._pause = min(2 * self._pause, self._longest)
        return True
