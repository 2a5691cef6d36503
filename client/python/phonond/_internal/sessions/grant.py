"""A grant is what a process holds under one fencing token: a lock, several locks, or semaphore permits."""

import threading
import uuid
from typing import Any, List, NamedTuple, Optional, Sequence, Tuple

from ...exceptions import LostError, PhononError
from ..runtime.clock import milliseconds, now, valid_for
from ..transport import replies
from .lease import Held, Lease
from .session import Session

# A waiter repeats its request at this interval, in seconds, under the same owner name, which keeps its place in the
# queue. Short waits let it notice promptly that the caller has cancelled or that its node hangs.
WAIT_STEP = 2.0


def name_of(key: Any) -> str:
    """Returns the name of a lock, semaphore or resource as a str."""
    if isinstance(key, bytes):
        return key.decode()
    if not isinstance(key, str):
        raise TypeError(f"key must be str or bytes, not {key!r}")
    return key


class Claim(NamedTuple):
    """The parameters of an acquire request."""

    kind: str  # the command prefix: LOCK or SEM
    keys: Tuple[str, ...]
    ttl: Optional[float]  # None: as long as the session
    options: Sequence[Any]

    def command(self, owner: str, lease: Lease) -> List[Any]:
        begin: List[Any] = [self.kind + ".ACQUIRE"] if len(self.keys) == 1 else [self.kind + ".MULTI", len(self.keys)]
        ttl = 0 if self.ttl is None else milliseconds(self.ttl)
        return [*begin, *self.keys, owner, ttl, "SESSION", lease.id, *self.options]


class Grant(Held):
    """A lock, several locks, or permits that this process holds."""

    def __init__(self, session: Session, lease: Lease, claim: Claim, owner: str, token: int) -> None:
        super().__init__(lease, owner, claim.keys, token)
        self._session = session
        self._kind = claim.kind
        self.delayed = "DELAY" in claim.options
        self._until: Optional[float] = None

    def limit(self, ttl: float, sent: float) -> None:
        """Sets the grant's local expiry, counted from before the request was sent."""
        self._until = sent + valid_for(ttl)

    def error(self) -> Optional[PhononError]:
        if self._until is not None and now() >= self._until:
            self.lose(LostError(f"{self.keys[0]} has expired"))
        return super().error()

    def left(self) -> Optional[float]:
        """Returns the grant's remaining TTL, or None if it lasts as long as the session."""
        return None if self._until is None else self._until - now()

    def renew(self, ttl: float) -> None:
        """Resets the grant's TTL, in seconds from now."""
        self.check()
        sent = now()
        for key in self.keys:
            if self._session.client.persist(self._kind + ".RENEW", key, self.token, milliseconds(ttl)) == 0:
                self.lose(LostError(f"{key} was revoked or has expired"))
        self.check()
        self.limit(ttl, sent)

    def check(self) -> None:
        error = self.error()
        if error is not None:
            raise error

    def release(self) -> None:
        """Releases the grant. If it was already lost, raises the reason."""
        if not self._session.drop(self):
            self._session.forget(self.owner)
            raise self.error() or LostError(f"{self.keys[0]} was already released")

        error = self.error()
        self.lose(LostError(f"{self.keys[0]} was released"))
        if error is not None:
            self._session.forget(self.owner)
            raise error

        try:
            # The token prevents a delayed release from releasing a newer grant.
            reply, sent = self._session.client.attempts(
                self._kind + ".RELEASE", self.keys[0], self.token, *self.keys[1:])
        except BaseException:
            self._session.check_orphans()  # the session releases it as soon as the cluster answers
            raise
        finally:
            self._session.forget(self.owner)
        if reply is None and sent == 1:  # after a retry, nil may mean that an earlier attempt released it
            raise LostError(f"{self.keys[0]} was revoked")


def acquire(
    session: Session, claim: Claim, wait: Optional[float], cancelled: Optional[threading.Event] = None,
) -> Optional[Grant]:
    """Acquires a grant, waiting up to wait seconds (None: forever).

    Returns None if the wait times out or cancelled is set.
    """
    owner = f"{session.name}/{uuid.uuid4().hex}"
    end = None if wait is None else now() + wait
    sent = 0.0

    def is_cancelled() -> bool:
        return cancelled is not None and cancelled.is_set()

    def within() -> Optional[float]:
        """Returns the timeout of a request including retries. It always allows for one full attempt."""
        return None if end is None else min(max(end - now(), session.client.reply_timeout), session.client.timeout)

    def request(lease: Lease) -> Optional[List[int]]:
        nonlocal sent
        command = claim.command(owner, lease)
        step = 0.0  # the first request does not block, so that its send time bounds the grant's start
        while True:
            sent = now()
            options = ["WAIT", milliseconds(step)] if step > 0 else []
            reply = session.persist(*command, *options, waits=step, within=within())
            if reply is not None:
                return replies.numbers(reply)
            step = WAIT_STEP if end is None else min(WAIT_STEP, end - now())
            if step <= 0 or is_cancelled() or lease.error() is not None:
                return None

    reply, lease = session.hold(owner, request, within())
    if reply is None:
        session.forget(owner)
        return None

    grant = Grant(session, lease, claim, owner, reply[0])
    session.keep(grant)
    if is_cancelled():
        grant.release()
        return None
    if claim.ttl is not None:
        grant.limit(claim.ttl, sent)
        if now() - sent > claim.ttl / 10:  # the grant's start time is too uncertain
            grant.renew(claim.ttl)
    return grant
