"""Reads the cluster's record of an aggregator's sources, and tells the cluster where a reader starts or differs."""

from typing import Any, Callable, List, NamedTuple, Optional

import redis

from ...exceptions import MismatchError, PhononError
from ..runtime.clock import Backoff
from .cluster import Cluster, is_reply
from .positions import Position, parse_position, position_of
from .samples import Sample, Supplement, format_samples, parse_samples
from .verdicts import Verdicts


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

    :param verdicts: returns those of the current process
    """

    def __init__(self, cluster: Cluster, verdicts: Callable[[], Verdicts]) -> None:
        self.aggregator = cluster.schema.name
        self.fields = cluster.schema.fields
        self._cluster = cluster
        self._verdicts = verdicts

    def read(self, name: bytes, within: Optional[float] = None) -> Entry:
        reply = self._call(f"the position of {name.decode()} is", "AGG.SOURCES", name, within=within)
        return _entry(*reply[0]) if reply else Entry(name, b"", [], [])

    def read_all(self) -> List[Entry]:
        return [_entry(*each) for each in self._call("the positions of the sources are", "AGG.SOURCES")]

    def begin(self, name: bytes, order: int) -> None:
        """Raises MismatchError if a reader that starts at this position would skip events."""
        self._call(f"the position of {name.decode()} is", "AGG.BEGIN", name, position_of(order))

    def supplement(self, name: bytes, samples: Supplement) -> None:
        self._call(f"the position of {name.decode()} is", "AGG.SAMPLE", name, position_of(samples.counted),
                   format_samples(samples.head), samples.tail)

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
                if refusal := self._verdicts().refused():
                    raise refusal from error
                if not backoff.sleep():
                    raise self._verdicts().explain(subject) from error


def _entry(name: bytes, position: Optional[bytes], head: bytes, tail: bytes) -> Entry:
    return Entry(name, position or b"", parse_samples(head), parse_samples(tail))
