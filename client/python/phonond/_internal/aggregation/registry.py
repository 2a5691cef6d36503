"""Reads the cluster's record of an aggregator's sources, and tells the cluster where a reader starts or differs."""

from contextlib import suppress
from typing import Any, Callable, List, NamedTuple, Optional

import redis

from ...exceptions import MismatchError, NotAppliedError, PhononError
from ..runtime.clock import Backoff
from ..transport import replies
from .cluster import Cluster, is_reply
from .positions import Position, parse_position, position_of
from .samples import Sample, parse_samples


class Entry(NamedTuple):
    """A source, as the cluster has it."""

    name: bytes
    cell: bytes  # its position, which is empty if nothing is counted
    head: List[Sample]
    tail: List[Sample]  # at most one

    @property
    def order(self) -> Optional[int]:
        return parse_position(self.cell) if self.cell else None

    @property
    def position(self) -> Optional[Position]:
        return position_of(parse_position(self.cell)) if self.cell else None


class Registry:
    """Each call waits while the positions are unconfirmed.

    :param failure: returns why this process fails to store, or ""
    """

    def __init__(self, cluster: Cluster, failure: Callable[[], str]) -> None:
        self.aggregator = cluster.schema.name
        self._cluster = cluster
        self._failure = failure

    def read(self, name: bytes, within: Optional[float] = None) -> Entry:
        reply = self._call(f"the position of {name.decode()} is", "AGG.SOURCES", name, within=within)
        return _entry(*reply[0]) if reply else Entry(name, b"", [], [])

    def read_all(self) -> List[Entry]:
        return [_entry(*each) for each in self._call("the positions of the sources are", "AGG.SOURCES")]

    def begin(self, name: bytes, order: int) -> None:
        """Raises MismatchError if a reader that starts at this position would skip events."""
        self._call(f"the position of {name.decode()} is", "AGG.BEGIN", name, position_of(order))

    def report_difference(self, name: bytes, order: int) -> Optional[MismatchError]:
        """Has status show that a source is not the one that was counted, and returns the cluster's refusal, if any."""
        try:
            self._cluster.call("AGG.DIFFERS", name, position_of(order))
        except (PhononError, redis.RedisError) as error:
            return error if isinstance(error, MismatchError) else None
        return None

    def _call(self, subject: str, command: str, *args: Any, within: Optional[float] = None) -> Any:
        backoff = Backoff(self._cluster.client.timeout if within is None else within, first=0.01, longest=0.2)
        while True:
            try:
                return self._cluster.call(command, *args, within=within)
            except redis.ResponseError as error:
                if not is_reply(error, "UNCONFIRMED"):
                    raise
                if not backoff.sleep():
                    failure = self._failure() or self._failure_of_others()
                    raise NotAppliedError(
                        f"{subject} unknown until a worker that stores {self.aggregator} has reached the database"
                        + (failure and f": {failure}")) from error

    def _failure_of_others(self) -> str:
        with suppress(PhononError, redis.RedisError):
            for record in map(replies.mapping, self._cluster.call("REF.INSPECT", within=0)):
                if record["error"] and record["state"] != b"dead":
                    return replies.text(record["error"])
        return ""


def _entry(name: bytes, position: Optional[bytes], head: bytes, tail: bytes) -> Entry:
    return Entry(name, position or b"", parse_samples(head), parse_samples(tail))
