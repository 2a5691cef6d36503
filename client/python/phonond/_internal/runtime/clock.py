"""A monotonic clock that, like the cluster clock, keeps running while this machine is suspended."""

import random
import time
from typing import Optional

# On Linux, time.monotonic stops during suspend. Other platforms have no better clock.
_CLOCK = getattr(time, "CLOCK_BOOTTIME", None)


def now() -> float:
    """Returns the monotonic time in seconds. It is comparable only with other results of now."""
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


def valid_for(ttl: float) -> float:
    """Returns how long a TTL can safely be relied on, allowing for 1 % clock drift."""
    return ttl * 0.99


def jitter(seconds: float) -> float:
    """Shortens a delay by a random amount, so that clients do not act in lockstep."""
    return seconds * random.uniform(0.875, 1)


def milliseconds(seconds: float) -> int:
    """Converts seconds to milliseconds. It rounds up, because 0 has a special meaning in commands."""
    whole = int(seconds * 1000)
    return whole if whole >= seconds * 1000 else whole + 1


class Backoff:
    """Exponential backoff with a total time limit, counted from the first sleep."""

    def __init__(self, limit: float, first: float = 0.05, longest: float = 1.0) -> None:
        self._limit = limit
        self._first = first
        self._longest = longest
        self.reset()

    def reset(self) -> None:
        self._pause = self._first
        self._left = self._limit
        self._last: Optional[float] = None

    def sleep(self) -> bool:
        """Sleeps before the next attempt, or returns False if the time limit is reached."""
        if self._last is not None:
            # Charge at most half of the limit per attempt, so that a process that was suspended still retries.
            self._left -= min(now() - self._last, self._limit / 2)
        if self._left <= 0:
            return False
        self._last = now()
        time.sleep(jitter(self._pause))
        self._pause = min(2 * self._pause, self._longest)
        return True
