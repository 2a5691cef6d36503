"""Leader election among processes."""

import logging
import time
from typing import Callable, Optional

from ._internal.sessions.session import Session
from ._internal.transport import replies
from ._internal.transport.pool import LONGEST_PAUSE
from .exceptions import LostError, NotAppliedError, UnknownOutcomeError
from .lock import Lock

logger = logging.getLogger("phonond")


class Election:
    """A leader election. Create it with Process.election."""

    def __init__(self, session: Session, name: str, value: str) -> None:
        self._session = session
        self._process = session.owner()
        self._name = name
        self._value = value

    def campaign(self, lead: Callable[[Lock], object]) -> None:
        """Waits until this process is the leader, then calls lead. If leadership is lost, campaigns again.

        lead receives the leadership lock, and must return when that lock is lost. The next candidate becomes leader as
        soon as lead returns.
        """
        while True:
            lock = Lock(self._session, (self._name,), meta=self._value)
            try:
                lock.acquire()
            except (NotAppliedError, UnknownOutcomeError) as error:
                logger.warning("campaign for %s failed, retrying: %s", self._name, error)
                time.sleep(LONGEST_PAUSE)
                continue

            try:
                lead(lock)
            except LostError:
                if not lock.lost:
                    lock.release()
                    raise
                continue
            except BaseException:
                if not lock.lost:
                    lock.release()
                raise

            if not lock.lost:
                lock.release()
                return

    def leader(self) -> Optional[str]:
        """Returns the leader's value, or None if there is no leader."""
        info = self._session.client.persist("LOCK.INFO", self._name)
        holders = [] if info is None else replies.mapping(info)["holders"]  # a lock in its delay has none
        return replies.text(replies.mapping(holders[0])["meta"]) if holders else None
