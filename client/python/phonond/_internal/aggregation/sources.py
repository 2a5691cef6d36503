"""The application's side of an aggregator's sources: their positions, and whether the cluster still has them."""

import logging
from typing import Callable, Dict, List, NamedTuple, Optional, Union

import redis

from ...exceptions import MismatchError, NotAppliedError, SourceLostError, UnknownOutcomeError
from ..runtime.background import start_thread
from ..runtime.claims import Latch
from ..runtime.clock import now
from .cluster import CONTACT_TIME, Cluster
from .positions import Position, parse_position, position_of
from .reader import Blocking, Loss, Reader
from .registry import Registry
from .rows import label
from .sender import Chain
from .verdicts import Verdicts

logger = logging.getLogger("phonond")


class Listed(NamedTuple):
    """A source that the cluster knows."""

    name: str
    position: Optional[Position]  # None if it has begun, but nothing is counted
    head: List[Position]  # the positions of its first events


class Sources(Dict[str, Reader]):
    """The sources that this process has used, by name.

    :param verdicts: returns those of the current process
    :param blocking: makes the calls that a reader needs while it checks an event
    """

    def __init__(self, cluster: Cluster, verdicts: Callable[[], Verdicts], blocking: Blocking) -> None:
        super().__init__()
        self._cluster = cluster
        self._registry = Registry(cluster, verdicts)
        self._blocking = blocking
        self._incarnation: Optional[int] = None  # one from before the positions were read
        self._changed = False  # whether the incarnation has changed, and the sources have not been compared since
        self._unchecked = False  # whether the cluster has not answered the last check

    def inherit(self) -> None:
        """After a fork: a child continues a source only from where the parent's events end."""
        for name, old in list(self.items()):
            position = b"" if old.counted is None else str(position_of(old.counted)).encode()
            chain = Chain("SOURCE", old.chain.name, position, old.counted)
            self[name] = new = Reader(self._registry, self._blocking, chain, None)
            new.located = old.located
            if isinstance(old.chain.lost, MismatchError):  # the child would take the other source for its parent's
                chain.lost, chain.told = old.chain.lost, True

    def list(self) -> List[Listed]:
        """Returns all of the aggregator's sources in the cluster, by name."""
        return [Listed(entry.name.decode("utf-8", "surrogateescape"), entry.position,
                       [position_of(sample.order) for sample in entry.head]) for entry in self._registry.read_all()]

    def resume(self, name: str) -> Reader:
        """Returns a source at its position in the cluster. Its events must have been flushed."""
        encoded = label("a source", name)
        if not self:
            incarnation = self._cluster.call("AGG.INCARNATION")
            if self._incarnation is None:  # another thread may have been faster
                self._incarnation = incarnation
        entry = self._registry.read(encoded)
        cell, order = entry.cell, entry.order
        known = self.get(name)
        if known is not None:
            if known.chain.lost is None and known.chain.acknowledged == cell:
                known.restart(entry)
                return known
            rewound = known.counted is not None and (order is None or order < known.counted)
            if known.chain.lost is None and rewound:
                known.chain.lose(self._cluster.schema.name, cell)
            known.chain.tell()  # a caller that only reports its progress would skip the lost events

        source = Reader(self._registry, self._blocking, Chain("SOURCE", encoded, cell, order), entry)
        source.contested = known is not None and isinstance(known.chain.lost, SourceLostError)
        if known is not None and known.last is not None and known.chain.lost is not None:
            source.loss = Loss(known.last, known.earlier)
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
            cell = self._registry.read(chain.name, left()).cell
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
