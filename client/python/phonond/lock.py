"""Distributed locks with fencing tokens."""

import logging
import threading
from types import TracebackType
from typing import Any, List, Optional, Tuple, Type

from ._internal.runtime.clock import milliseconds
from ._internal.sessions import grant
from ._internal.sessions.session import Session
from .exceptions import ConfigError, LostError, NotAcquiredError, PhononError

logger = logging.getLogger("phonond")


class Holder:
    """The base class of Lock and Semaphore. Threads can share an instance; each thread has its own grants."""

    _any_thread = False  # whether a thread may release another thread's grant

    def __init__(self, session: Session, claim: grant.Claim, blocking: bool, blocking_timeout: Optional[float]) -> None:
        self._session = session
        self._process = session.owner()
        self._claim = claim
        self._blocking = blocking
        self._blocking_timeout = blocking_timeout
        self._thread = threading.local()
        self._all: List[Tuple[object, grant.Grant]] = []  # (thread marker, grant), oldest first

    def _mark(self) -> object:
        """Returns a unique marker for this thread. Thread ids will not do, because Python reuses them."""
        if not hasattr(self._thread, "mark"):
            self._thread.mark = object()
        return self._thread.mark

    def _own(self) -> List[Tuple[object, grant.Grant]]:
        """Returns this thread's grants, oldest first."""
        mark = self._mark()
        return [each for each in self._all if each[0] is mark]

    def _grant(self) -> Optional[grant.Grant]:
        """Returns this thread's latest grant, or else any thread's: a holder may delegate work to other threads."""
        grants = self._own() or list(self._all)
        return grants[-1][1] if grants else None

    def acquire(self, blocking: Optional[bool] = None, blocking_timeout: Optional[float] = None) -> bool:
        """Acquires the lock or permits, in FIFO order, and returns True. Returns False after blocking_timeout seconds,
        or immediately if it would have to wait and blocking is false. The defaults come from the constructor."""
        got = self._request(blocking, blocking_timeout, None)
        if got is None:
            return False
        self._all.append((self._mark(), got))
        return True

    def _request(
        self, blocking: Optional[bool], blocking_timeout: Optional[float], cancelled: Optional[threading.Event],
    ) -> Optional[grant.Grant]:
        """Like acquire, but returns the grant instead of storing it. Setting cancelled aborts the wait."""
        wait = self._blocking_timeout if blocking_timeout is None else blocking_timeout
        if not (self._blocking if blocking is None else blocking):
            wait = 0
        return grant.acquire(self._session, self._claim, wait, cancelled)

    @property
    def key(self) -> str:
        """The key in the cluster, or the first of several."""
        return self._claim.keys[0]

    def _refused(self) -> NotAcquiredError:
        return NotAcquiredError(f"another client holds {', '.join(self._claim.keys)}")

    def release(self) -> None:
        """Releases the grant. Raises LostError if it was already lost: another client may have held it since."""
        grants = self._own() or (list(self._all) if self._any_thread else [])
        if not grants:
            raise LostError(f"{self._claim.keys[0]} is not held" + (" by this thread" if self._all else ""))
        self._all.remove(grants[-1])
        grants[-1][1].release()

    @property
    def token(self) -> int:
        """The fencing token, greater than that of every earlier holder. Send it with each write to the storage that the
        lock protects, which should reject a token lower than the highest it has seen."""
        held = self._grant()
        if held is None or held.token is None:
            raise LostError(f"{self._claim.keys[0]} is not held")
        return held.token

    @property
    def lost(self) -> bool:
        """Whether the grant was lost, released or never acquired."""
        return self.error() is not None

    def error(self) -> Optional[PhononError]:
        """Returns why the grant is not held, or None if it is held."""
        held = self._grant()
        return LostError(f"{self._claim.keys[0]} is not held") if held is None else held.error()

    def check(self) -> None:
        """Raises LostError unless the grant is held. Call it between the steps of long-running work."""
        error = self.error()
        if error is not None:
            raise error

    def renew(self, ttl: float) -> None:
        """Resets the grant's TTL, in seconds from now. The grant still expires with the session."""
        self.check()
        held = self._grant()
        assert held is not None
        held.renew(ttl)

    def __exit__(
        self, kind: Optional[Type[BaseException]], error: Optional[BaseException], trace: Optional[TracebackType],
    ) -> None:
        try:
            self.release()
        except PhononError as lost:
            if error is None or isinstance(error, Exception):
                raise
            logger.warning("%s: %s", self.key, lost)  # do not mask KeyboardInterrupt or SystemExit


class Lock(Holder):
    """A distributed lock. Create it with Process.lock.

    It is the same lock that Redis clients take with SET NX. Like threading.Lock, it is not reentrant.
    """

    def __init__(
        self, session: Session, keys: Tuple[str, ...], *, ttl: Optional[float] = None, shared: bool = False,
        delay: float = 0.0, meta: str = "", blocking: bool = True, blocking_timeout: Optional[float] = None,
    ) -> None:
        if ttl is not None and ttl <= 0:
            raise ConfigError(f"invalid ttl {ttl:g} s: must be positive")
        keys = tuple(grant.name_of(key) for key in keys)
        options: List[Any] = ["SHARED"] if shared else []
        if delay > 0:
            options += ["DELAY", milliseconds(delay)]
        if meta:
            options += ["META", meta]
        super().__init__(session, grant.Claim("LOCK", keys, ttl, options), blocking, blocking_timeout)

    @property
    def name(self) -> str:
        """redis-py's name for key."""
        return self._claim.keys[0]

    def __enter__(self) -> "Lock":
        if not self.acquire():
            raise self._refused()
        return self

    # Compatibility with redis-py

    def extend(self, additional_time: float) -> bool:
        """Alias for renew: the time counts from now."""
        self.renew(additional_time)
        return True

    def locked(self) -> bool:
        """Returns whether any client holds the lock."""
        return bool(self._session.client.persist("EXISTS", *self._claim.keys))

    def owned(self) -> bool:
        """Whether this thread holds the lock."""
        return bool(self._own()) and not self.lost
