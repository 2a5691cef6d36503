"""Checks the events that the application brings from one source: their order, and that it is the counted source."""

import logging
import shlex
from functools import partial
from typing import Callable, NamedTuple, Optional

import redis

from ...exceptions import MismatchError, PhononError
from ..transport.replies import is_source_limit
from .cluster import is_reply
from .positions import position_of
from .registry import Entry, Registry
from .rows import MAX_INTEGER, Rows
from .samples import Comparison, Supplement, hash_of
from .sender import GROUP_ADVICE, Chain, Event, rows_of, source_limit_error

logger = logging.getLogger("phonond")

# Makes a call that waits for the cluster.
Blocking = Callable[[Callable[[], None]], None]


class WouldBlock(Exception):
    """The event is not added yet. Call step outside the event loop, and add the event again."""

    def __init__(self, step: Callable[[], None]) -> None:
        super().__init__()
        self.step = step


def block(step: Callable[[], None]) -> None:
    step()


def refuse_to_block(step: Callable[[], None]) -> None:
    raise WouldBlock(step)


class Loss(NamedTuple):
    """The last two events of a reader whose source was lost."""

    last: Event
    earlier: Optional[Event]

    def is_skipped_by(self, order: int, rows: Rows, counted: Optional[int]) -> bool:
        """Whether the first event after the loss passes over events that were added, and are not counted.

        Positions alone do not tell, because a reader may add several events as one, at the last position. But such an
        event has the keys of the lost one, and differs from it if an earlier one was lost too.
        """
        def is_lost(event: Optional[Event]) -> bool:
            return event is not None and bool(rows_of(event)) and (counted is None or counted < event[1])

        reached, lost = self.last[1], rows_of(self.last)
        if not is_lost(self.last) or order <= reached or (order > MAX_INTEGER) != (reached > MAX_INTEGER):
            return False
        return not {key for key, _ in lost} <= {key for key, _ in rows} or is_lost(self.earlier) and rows == lost


class Reader:
    """One process's reading of a source.

    :param entry: None in a child that continues its parent's source
    """

    def __init__(self, registry: Registry, blocking: Blocking, chain: Chain, entry: Optional[Entry]) -> None:
        self.chain = chain
        self.counted = chain.order  # events up to this position are counted, or in the queue
        self.located = False  # whether the application has asked for the position, or added an event
        self.contested = False  # whether the application has just resumed after a SourceLostError
        self.loss: Optional[Loss] = None  # where the reader was then, until its next event
        self.inherited = entry is None  # whether only the parent process has used it
        self._registry = registry
        self._blocking = blocking
        self.restart(entry)

    def restart(self, entry: Optional[Entry]) -> None:
        """Lets the next event have any position."""
        self.steady = False  # whether an event after counted needs no further check
        self.last: Optional[Event] = None  # the previous event
        self.earlier: Optional[Event] = None  # the one before it
        self._begun = False  # whether the cluster has accepted the position of the first event
        self._compared = entry is not None  # whether the comparison has the cluster's samples
        self._comparison = Comparison(entry.head, entry.tail) if entry else Comparison([], [])
        counted = entry.order if entry else None
        fields = self._registry.fields
        self._supplement = Supplement(counted, entry.head, fields) if entry and counted is not None else None

    def is_new(self, order: int, rows: Rows) -> bool:
        """Checks an event, and returns whether it is not counted yet."""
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
            self._check_loss(order, rows)
            self._check_first(order)
        if order >= self._comparison.next and not self._comparison.agrees(order, hash_of(rows, self._registry.fields)):
            self._refuse_other_source(order)
        if self._supplement is not None and self._supplement.is_complete_with(order, rows):
            self._blocking(partial(self._send, self._supplement))
        return self.counted is None or order > self.counted

    def _check_loss(self, order: int, rows: Rows) -> None:
        loss, self.loss = self.loss, None
        if loss is not None and loss.is_skipped_by(order, rows, self.counted):
            raise self._stop(MismatchError(
                f"the events of the source {self.chain.name.decode()} of {self._registry.aggregator} up to position "
                f"{position_of(loss.last[1])} were lost, but its reader goes on at {position_of(order)}. Call "
                "position, and read on from there"))

    def _check_first(self, order: int) -> None:
        counted = self.counted
        if counted is None or order > counted:
            continues = counted is not None and self.located
            if not continues and not self._begun:
                self._blocking(partial(self._begin, order))
        elif not self._compared:
            self._blocking(self._read_samples)
        elif self.contested and MAX_INTEGER < order < counted:
            logger.warning(
                "the entry %s of the source %s is ignored, because another reader has moved the aggregator %s to "
                "position %s. %s", position_of(order), self.chain.name.decode(), self._registry.aggregator,
                position_of(counted), GROUP_ADVICE)
        if self._supplement is not None and not self._supplement.can_begin_at(order):
            self._supplement = None
        self.located = True
        self.contested = self.inherited = False

    def _read_samples(self) -> None:
        self.restart(self._registry.read(self.chain.name))

    def _send(self, supplement: Supplement) -> None:
        self._registry.supplement(self.chain.name, supplement)
        self._supplement = None

    def _begin(self, order: int) -> None:
        try:
            self._registry.begin(self.chain.name, order)
        except MismatchError as error:
            if is_reply(error.__cause__, "UNCONFIRMED"):  # it concerns the database, and ends with its resolution
                raise
            raise self._stop(error)
        except redis.ResponseError as error:
            if is_source_limit(error):
                raise self._stop(source_limit_error(self._registry.aggregator, self.chain.name, error))
            raise
        self._begun = True

    def _refuse_other_source(self, order: int) -> None:
        """The reader stops before it asks the cluster for the error's text, which may be interrupted or fail."""
        aggregator, source = self._registry.aggregator, self.chain.name.decode()
        own = self._stop(MismatchError(
            f"the source {source} of {aggregator} is not the one that was counted: its events up to position "
            f"{position_of(order)} differ. To count it from its start, run "
            f'"phononctl records forget {shlex.quote(aggregator)} {shlex.quote(source)}"'))

        def report() -> None:
            raise self._stop(self._registry.report_difference(self.chain.name, order) or own)
        self._blocking(report)

    def _stop(self, error: PhononError) -> PhononError:
        """Refuses all events until the position is read again. None is in the queue, so none is discarded."""
        self.chain.told = True
        self.chain.lost = error
        return error
