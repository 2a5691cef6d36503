"""Distributed counting semaphores."""

from typing import Optional

from ._internal.sessions import grant
from ._internal.sessions.session import Session
from .lock import Holder


class Semaphore(Holder):
    """A distributed counting semaphore. Create it with Process.semaphore."""

    _any_thread = True

    def __init__(
        self, session: Session, key: str, limit: int, *, permits: int = 1, blocking: bool = True,
        blocking_timeout: Optional[float] = None,
    ) -> None:
        session.client.require_database("a semaphore")
        claim = grant.Claim("SEM", (grant.name_of(key),), None, ["LIMIT", limit, "PERMITS", permits])
        super().__init__(session, claim, blocking, blocking_timeout)

    def __enter__(self) -> "Semaphore":
        if not self.acquire():
            raise self._refused()
        return self
