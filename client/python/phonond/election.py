"""Leader election among processes."""

import logging
import time
from itertools import groupby
from typing import Callable, Iterator, Optional

import redis

from ._internal.runtime.clock import milliseconds
from ._internal.sessions.session import Session
from ._internal.transport import replies
from ._internal.transport.pool import LONGEST_PAUSE
from .exceptions import ClosedError, LostError, NotAppliedError, UnknownOutcomeError
from .lock import Lock

logger = logging.getLogger("phonond")

# How long observe waits for an event, in seconds. A recovery or FLUSHALL ends a lock without one.
_OBSERVE_TIME = 10.0


class Election:
    """A leader election. Create it with Process.election."""

    def __init__(self, session: Session, name: str, value: str) -> None:
        session.client.require_database("an election")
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

    def observe(self) -> Iterator[Optional[str]]:
        """Yields the leader's value, or None while there is none: at once, and whenever it changes.

        It may skip a short leadership. It goes on through outages, and raises ClosedError within ten seconds after the
        process is closed.
        """
        return (leader for leader, _ in groupby(self._leaders()))

    def _leaders(self) -> Iterator[Optional[str]]:
        """Yields the leader's value whenever it may have changed."""
        client = self._session.client
        while not self._session.closed:
            try:
                cursor = client.persist("EVENTS", self._name, "FROM", "$")[0]  # first, so that no change is missed
                yield self.leader()
                client.persist("EVENTS", self._name, "FROM", cursor, "COUNT", 1, "BLOCK", milliseconds(_OBSERVE_TIME),
                               waits=_OBSERVE_TIME)
            except (NotAppliedError, UnknownOutcomeError) as error:
                logger.warning("failed to observe %s, retrying: %s", self._name, error)
                time.sleep(LONGEST_PAUSE)
            except redis.ResponseError as error:
                if not str(error).startswith("COMPACTED"):
                    raise
        raise ClosedError("the process is closed")
