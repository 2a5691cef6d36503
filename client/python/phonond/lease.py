"""A Lease is one session in the cluster, and Held is something that depends on it."""

import os
import threading
from typing import Callable, Dict, List, Optional, Tuple

from .claims import Latch
from .clock import now, valid_for
from .exceptions import PhononError, SessionLostError
from .link import Link


class Lease:
    """One session in the cluster."""

    def __init__(self, name: str, ttl: float) -> None:
        self.id = name
        self.ttl = ttl
        self.losses = 0
        self.over = Latch()  # wakes threads that depend on the lease
        self.pid = os.getpid()
        self.links: List[Link] = []  # those of the thread that renews it
        self.threads: Dict[object, threading.Thread] = {}  # by the function that each runs
        self.started = False  # whether all its threads were started
        self._mu = threading.RLock()
        self._until = 0.0
        self._error: Optional[PhononError] = None

    def renewed(self, sent: float) -> None:
        """Records that a node has confirmed the session. Its time counts from before the request was sent."""
        with self._mu:
            # A lease that was over once stays so: others may have got its locks before the cluster answered again.
            if self._until == 0 or now() < self._until:
                self._until = max(self._until, sent + valid_for(self.ttl))

    def left(self) -> float:
        """Returns for how long the lease is known to last, in seconds."""
        return 0.0 if self._error else self._until - now()

    def error(self) -> Optional[PhononError]:
        """Returns why the lease has ended, None if it has not ended.

        This compares times, and does not rely on a thread that may not have run: so a process that was stopped for a
        while finds out before it uses a lock.
        """
        if self._error is None and now() >= self._until:
            self.end(SessionLostError(f"no node has confirmed the session for {self.ttl:g} s"))
        return self._error

    def end(self, error: PhononError) -> None:
        with self._mu:
            self._error = self._error or error
        self.over.set()


class Held:
    """Something that a lease holds for an owner: a lock, permits or a reference."""

    def __init__(self, lease: Lease, owner: str, keys: Tuple[str, ...], token: Optional[int] = None) -> None:
        self.lease = lease
        self.owner = owner
        self.keys = keys
        self.token = token
        self.notify: Optional[Callable[[], object]] = None  # is called soon after it was lost
        self._error: Optional[PhononError] = None

    def lose(self, error: PhononError) -> None:
        self._error = self._error or error

    def error(self) -> Optional[PhononError]:
        """Returns why it is lost, None if it is not."""
        return self._error or self.lease.error()
