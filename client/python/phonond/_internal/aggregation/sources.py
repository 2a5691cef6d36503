"""The application's side of an aggregator's sources: their positions, and whether the cluster still has them."""

import logging
from contextlib import suppress
from typing import Callable, Dict, List, NamedTuple, Optional, Union

import redis

from ...exceptions import NotAppliedError, PhononError, SourceLostError, UnknownOutcomeError
from ..runtime.background import start_thread
from ..runtime.claims import Latch
from ..runtime.clock import Backoff, now
from ..transport import replies
from .cluster import CONTACT_TIME, Cluster, is_reply
from .positions import Position, parse_position, position_of
from .registry import Registry
from .rows import MAX_INTEGER, label
from .sender import GROUP_ADVICE, Chain, Event, Rows, rows_of

logger = logging.getLogger("phonond")


class Source:
    def __init__(self, aggregator: str, chain: Chain) -> None:
        self.chain = chain
        self.counted = chain.order  # events up to this position are counted, or in the queue
        self.last: Optional[Event] = None  # the previous event
        self.located = False  # whether the application has asked for the position, or added an event
        self.contested = False  # whether the application has just resumed after a SourceLostError
        self.inherited = False  # whether only the parent process has used it
        self._aggregator = aggregator

    def is_new(self, order: int, rows: Rows) -> bool:
        """Checks an event's position, and returns whether the event is not counted yet."""
        if self.chain.lost is not None:
            self.chain.told = True
            raise self.chain.lost.with_traceback(None)

        if self.last is not None and order <= self.last[1]:
            if order == self.last[1] and rows == rows_of(self.last):  # the same event again
                return False
            advice = "To read the source again, as after a rebalance, call position first"
            if order == self.last[1]:
                advice = "For an event with several keys, use add_many"
            raise ValueError(f"the positions of {self.chain.name.decode()} must increase, but {position_of(order)} "
                             f"follows {position_of(self.last[1])}. {advice}")

        if self.counted is not None and (order > MAX_INTEGER) != (self.counted > MAX_INTEGER):
            raise ValueError(f"{self.chain.name.decode()} is at {position_of(self.counted)!r}, and "
                             f"{position_of(order)!r} is of another kind")
        if self.last is None:
            self._check_first(order)
        return self.counted is None or order > self.counted

    def _check_first(self, order: int) -> None:
        """Warns of a reader that does not go on from the position. Stream ids have gaps, so those tell nothing."""
        name = self.chain.name.decode()
        counted = self.counted
        if counted is not None and not self.located and counted + 1 < order <= MAX_INTEGER:
            logger.warning(
                "the source %s of the aggregator %s is at position %d, but this process starts at %d, so up to %d "
                "events are skipped. Call position, and read on from there", name, self._aggregator, counted, order,
                order - counted - 1)
        elif counted is not None and self.contested and MAX_INTEGER < order < counted:
            logger.warning(
                "the entry %s of the source %s is ignored, because another reader has moved the aggregator %s to "
                "position %s. %s", position_of(order), name, self._aggregator, position_of(counted), GROUP_ADVICE)
        self.located = True
        self.contested = self.inherited = False


class Listed(NamedTuple):
    """A source that the cluster knows."""

    name: str
    position: Optional[Position]  # None if it has begun, but nothing is counted
    head: List[Position]  # the positions of its first events


class Sources(Dict[str, Source]):
    """The sources that this process has used, by name.

    :param failure: returns why this process fails to store, or ""
    """

    def __init__(self, cluster: Cluster, failure: Callable[[], str]) -> None:
        super().__init__()
        self._cluster = cluster
        self._failure = failure
        self._registry = Registry(cluster, failure)
        self._incarnation: Optional[int] = None  # one from before the positions were read
        self._changed = False  # whether the incarnation has changed, and the sources have not been compared since
        self._unchecked = False  # whether the cluster has not answered the last check

    def inherit(self) -> None:
        """After a fork: a child continues a source only from where the parent's events end."""
        for name, old in list(self.items()):
            position = b"" if old.counted is None else str(position_of(old.counted)).encode()
            self[name] = new = Source(self._cluster.schema.name, Chain("SOURCE", old.chain.name, position, old.counted))
            new.located = old.located
            new.inherited = True

    def list(self) -> List[Listed]:
        """Returns all of the aggregator's sources in the cluster, by name."""
        return [Listed(entry.name.decode("utf-8", "surrogateescape"), entry.position,
                       [position_of(sample.order) for sample in entry.head]) for entry in self._registry.read_all()]

    def resume(self, name: str) -> Source:
        """Returns a source at its position in the cluster. Its events must have been flushed."""
        encoded = label("a source", name)
        if not self:
            incarnation = self._cluster.call("AGG.INCARNATION")
            if self._incarnation is None:  # another thread may have been faster
                self._incarnation = incarnation
        cell = self._read_position(encoded, self._cluster.client.timeout)
        known = self.get(name)
        order = parse_position(cell) if cell else None
        if known is not None:
            if known.chain.lost is None and known.chain.acknowledged == cell:
                known.last = None
                return known
            rewound = known.counted is not None and (order is None or order < known.counted)
            if known.chain.lost is None and rewound:
                known.chain.lose(self._cluster.schema.name, cell)
            known.chain.tell()  # a caller that only reports its progress would skip the lost events

        source = Source(self._cluster.schema.name, Chain("SOURCE", encoded, cell, order))
        source.contested = known is not None and isinstance(known.chain.lost, SourceLostError)
        self[name] = source
        return source

    def verify(self, end: float) -> None:
        """Raises for a source whose events were discarded, or have been lost since the cluster acknowledged them."""
        chains = [source.chain for source in list(self.values()) if not source.inherited]
        try:
            self._find_losses([chain for chain in chains if chain.acknowledged and chain.lost is None], end)
        except (NotAppliedError, UnknownOutcomeError, redis.ResponseError) as error:
            raise UnknownOutcomeError(
                f"cannot tell whether {self._cluster.schema.name} still has its sources' events: {error}") from error
        for chain in chains:
            chain.tell()

    def _find_losses(self, chains: List[Chain], end: float) -> None:
        def left() -> float:
            return min(end - now(), self._cluster.client.timeout)

        if not chains:
            return
        incarnation = self._current_incarnation(left)
        if incarnation is None or incarnation == self._incarnation:
            return
        self._changed = True
        for chain in chains:
            acknowledged = parse_position(chain.acknowledged)  # read first, because the sender may advance both
            cell = self._read_position(chain.name, left())
            if chain.lost is None and (not cell or parse_position(cell) < acknowledged):
                chain.lose(self._cluster.schema.name, cell)
        self._incarnation = incarnation
        self._changed = False

    def _current_incarnation(self, left: Callable[[], float]) -> Optional[int]:
        """The events are durable, so an outage is no error, unless the aggregator is known to have changed."""
        if not self._changed:
            try:
                return self._ask_promptly(min(left(), CONTACT_TIME))
            except (NotAppliedError, UnknownOutcomeError, redis.ResponseError) as error:
                if self._cluster.forgotten:
                    return self._ask(left())
                if isinstance(error, redis.ResponseError):
                    raise
                if not self._unchecked:
                    logger.warning(
                        "the events of the aggregator %s are flushed, but the cluster does not answer whether it was "
                        "deleted or replayed since: %s", self._cluster.schema.name, error)
                self._unchecked = True
                return None
        return self._ask(left())

    def _ask(self, within: float) -> int:
        incarnation: int = self._cluster.call("AGG.INCARNATION", within=within)
        self._unchecked = False
        return incarnation

    def _ask_promptly(self, within: float) -> int:
        """Uses a thread, because within limits only the retries, and not the wait for a node that hangs."""
        ended = Latch()
        outcome: List[Union[int, Exception]] = []

        def run() -> None:
            try:
                outcome.append(self._ask(within))
            except Exception as error:
                outcome.append(error)
            finally:
                ended.set()

        if not start_thread("aggregator incarnation", run):
            run()
        if not ended.wait(CONTACT_TIME):
            raise UnknownOutcomeError("no node has answered in time")
        if isinstance(outcome[0], Exception):
            raise outcome[0]
        return outcome[0]

    def _read_position(self, name: bytes, within: float) -> bytes:
        """Returns a source's position in the cluster, which is empty for a new source."""
        backoff = Backoff(within, first=0.01, longest=0.2)
        while True:
            try:
                return self._cluster.call("AGG.POSITION", name, within=within) or b""
            except redis.ResponseError as error:
                if not is_reply(error, "UNCONFIRMED"):
                    raise
                if not backoff.sleep():
                    failure = self._failure() or self._failure_of_others()
                    raise NotAppliedError(
                        f"the position of {name.decode()} is unknown until a worker that stores "
                        f"{self._cluster.schema.name} has reached the database" + (failure and f": {failure}"),
                    ) from error

    def _failure_of_others(self) -> str:
        with suppress(PhononError, redis.RedisError):
            for record in map(replies.mapping, self._cluster.call("REF.INSPECT", within=0)):
                if record["error"] and record["state"] != b"dead":
                    return replies.text(record["error"])
        return ""
