"""What the cluster has said to this process's storer about its database.

Only that refuses a call at once: an error that the cluster shows may be that of a program which has been corrected. It
counts only for a guard that the storer's own start check has found suspect.
"""

from collections import deque
from contextlib import contextmanager, suppress
from typing import Callable, Deque, Iterator, NamedTuple, Optional

import redis

from ...exceptions import MismatchError, NotAppliedError, PhononError
from ..runtime.claims import Latch
from ..transport import replies
from .cluster import Cluster

# How long a caller waits for a round of the storer, in seconds.
ROUND_TIME = 3.0


class _Refusal(NamedTuple):
    """A mismatch after which the storer has not succeeded."""

    text: str
    generation: int  # 0 if the start check was refused


class Verdicts:
    """After a fork, create a new one.

    :param wake: makes the storer begin a round. It is None if this process does not store
    """

    def __init__(self, cluster: Cluster, wake: Optional[Callable[[], None]]) -> None:
        self.failure = ""  # why storing fails, as last reported
        self.stores = wake is not None
        self.awaited = self.stores  # whether this process stores, and its guard has never matched
        self.suspected = False  # whether the start check has left the verdict to an attempt, which may be another's
        self._cluster = cluster
        self._wake = wake
        self._refusal: Optional[_Refusal] = None
        self._asks: Deque[Latch] = deque()

    # The storer's side

    @contextmanager
    def round(self) -> Iterator[bool]:
        """Yields whether a caller waits for this round."""
        asks = [self._asks.popleft() for _ in range(len(self._asks))]
        try:
            yield bool(asks)
        finally:
            for ask in asks:
                ask.set()

    def note_match(self, generation: int) -> None:
        """The start check, whose generation is 0, sees less than an attempt, so it does not overrule one."""
        refusal = self._refusal
        if refusal is not None and (generation or not refusal.generation):
            self._refusal = None
        self.awaited = False

    def note_error(self, error: BaseException, generation: int) -> None:
        if isinstance(error, MismatchError):
            self._refusal = _Refusal(str(error), generation)

    def note_oldest(self, oldest: int) -> None:
        """Ends the refusal of a generation that is gone. After a resolution, other workers may win every claim."""
        refusal = self._refusal
        if refusal is not None and refusal.generation not in (0, oldest):
            self._refusal = None

    # The application's side

    def hurry(self) -> None:
        """Waits for a new round of the storer, which includes the start check if that is due."""
        assert self._wake is not None
        ended = Latch()
        self._asks.append(ended)
        self._wake()
        ended.wait(min(ROUND_TIME, self._cluster.client.timeout))

    def refused(self) -> Optional[MismatchError]:
        """Returns the storer's mismatch. An operator may just have resolved it, so the storer asks again first."""
        if self._refusal is not None:
            self.hurry()
        refusal = self._refusal
        return None if refusal is None else MismatchError(refusal.text)

    def explain(self, subject: str) -> PhononError:
        """Returns the error of a call that has waited in vain for a worker, with the reason why storing fails."""
        failure = self.failure or self._failure_of_others()
        kind = MismatchError if failure.startswith("MISMATCH ") else NotAppliedError
        return kind(f"{subject} unknown until a worker that stores {self._cluster.schema.name} has reached the database"
                    + (failure and f": {failure}"))

    def _failure_of_others(self) -> str:
        with suppress(PhononError, redis.RedisError):
            for record in map(replies.mapping, self._cluster.call("REF.INSPECT", within=0)):
                if record["error"] and record["state"] != b"dead":
                    return replies.text(record["error"])
        return ""
