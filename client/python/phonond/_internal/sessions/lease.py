"""Lease is the client's view of one server-side session. Held is a lock, permit or reference tied to it."""

import os
import threading
from typing import Callable, Dict, List, Optional, Tuple

from ...exceptions import PhononError, SessionLostError
from ..runtime.claims import Latch
from ..runtime.clock import now, valid_for
from ..transport.link import Link


class Lease:
    """One server-side session, with its local expiry time."""

    def __init__(self, name: str, ttl: float) -> None:
        self.id = name
        self.ttl = ttl
        self.losses = 0
        self.over = Latch()  # set on expiry or close; wakes the threads that depend on the lease
        self.pid = os.getpid()
        self.links: List[Link] = []  # the keepalive thread's connections
        self.threads: Dict[object, threading.Thread] = {}  # by thread function
        self.started = False  # whether all its threads were started
        self._mu = threading.RLock()
        self._until = 0.0
        self._error: Optional[PhononError] = None

    def renewed(self, sent: float) -> None:
        """Records a successful keepalive. The TTL counts from before the request was sent."""
        with self._mu:
            # An expired lease is never revived: other clients may have acquired its locks in the meantime.
            if self._until == 0 or now() < self._until:
                self._until = max(self._until, sent + valid_for(self.ttl))

    def left(self) -> float:
        """Returns how long the lease is still guaranteed to be valid, in seconds."""
        return 0.0 if self._error else self._until - now()

    def error(self) -> Optional[PhononError]:
        """Returns why the lease is invalid, or None if it is valid.

        It reads the clock rather than relying on the keepalive thread, so a process that was paused notices the expiry
        before it uses a lock.
        """
        if self._error is None and now() >= self._until:
            self.end(SessionLostError(f"session expired: no keepalive succeeded for {self.ttl:g} s"))
        return self._error

    def end(self, error: PhononError) -> None:
        with self._mu:
            self._error = self._error or error
        self.over.set()


class Held:
    """A lock, permits or a reference that an owner holds under a lease."""

    delayed = False  # whether it stays unavailable for a while if it is lost

    def __init__(self, lease: Lease, owner: str, keys: Tuple[str, ...], token: Optional[int] = None) -> None:
        self.lease = lease
        self.owner = owner
        self.keys = keys
        self.token = token
        self.notify: Optional[Callable[[], object]] = None  # called soon after a loss
        self._error: Optional[PhononError] = None

    def lose(self, error: PhononError) -> None:
        self._error = self._error or error

    def error(self) -> Optional[PhononError]:
        """Returns why the lock, permits or reference were lost, or None if they are still held."""
        return self._error or self.lease.error()
