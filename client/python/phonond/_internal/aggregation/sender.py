"""Combines the events that are added to an aggregator, and sends them to the cluster exactly once.

The application only appends to a queue, which takes no lock and cannot be interrupted halfway. So any thread or signal
handler may add or flush at any time. All other state belongs to the sender's thread.
"""

import uuid
from collections import deque
from typing import Any, Deque, Dict, List, Optional, Tuple, Union

import redis

from ...exceptions import (
    BackPressureError, ClosedError, ConfigError, MismatchError, NotAppliedError, PhononError, SourceLostError,
    UnknownOutcomeError)
from ..runtime.background import Background
from ..runtime.claims import Latch
from ..runtime.clock import now
from ..transport.pool import FIRST_PAUSE, LONGEST_PAUSE
from ..transport.replies import is_source_limit
from .cells import Key
from .cluster import Cluster, is_full, is_reply
from .positions import position_of
from .rows import Rows, Values
from .samples import HEAD_EVENTS, Sample, format_samples, hash_of

# Events are combined for this many seconds before they are sent. A process that dies loses a writer's unsent events,
# whereas those of a source are read again.
LINGER = {"WRITER": 0.25, "SOURCE": 1.0}

# The longest pause while there are unsent events, in seconds. Adding to a queue that is not empty wakes nobody.
POLL_INTERVAL = 0.25

# A batch is one AGG.ADD. It ends at any of these limits, so that it does not hold up the cluster's other clients.
BATCH_ROWS, BATCH_CELLS, BATCH_BYTES = 16384, 100_000, 1 << 20

# The sender holds about this many full batches, and the queue this many events or bytes. Then add waits.
MAX_BATCHES = 8
QUEUE_EVENTS, QUEUE_BYTES = 100_000, 8 << 20

# Counts are smaller than this, so that their sum in one batch cannot overflow.
MAX_COUNT = 1 << 20

# One attempt sends about this many full batches, so that even a busy cluster answers it within the timeout.
PIPELINED_BATCHES = 2

# The cluster forgets a writer after an hour. A writer's id is relied on for this many seconds.
WRITER_TIME = 55 * 60

# The failures that no retry ends, so that flush raises them at once. The events stay.
_REFUSALS = ConfigError, ClosedError, MismatchError

GROUP_ADVICE = "The consumers of one group get different entries, so each needs a source of its own"


class Chain:
    """A source or a writer. Each of its batches is applied only if the cluster is at the end of the previous one."""

    def __init__(self, kind: str, name: bytes, acknowledged: bytes = b"", order: Optional[int] = None) -> None:
        self.kind = kind
        self.name = name
        self.acknowledged = acknowledged  # the position in the cluster, as far as is known
        self.acknowledged_at = now()
        self.order = order  # that of the last event that the sender has taken
        self.unsampled = HEAD_EVENTS if kind == "SOURCE" else 0  # how many further events are sampled for a head
        self.open: Optional[Batch] = None
        self.sealed: Deque[Batch] = deque()
        self.lost: Optional[PhononError] = None  # why the source's events are discarded
        self.told = False  # whether the application has seen lost

    def lose(self, aggregator: str, position: bytes) -> None:
        is_stream = b"-" in position[1:]
        self.lost = SourceLostError(
            f"the source {self.name.decode()} of {aggregator} is at {position.decode('latin-1') or 'its start'}, not "
            f"at {self.acknowledged.decode() or 'its start'}: another process reads it, or it was reset. Call "
            "position, and read on from there" + (f". {GROUP_ADVICE}" if is_stream else ""))

    def tell(self) -> None:
        """Raises lost, unless the application has seen it."""
        if self.lost is not None and not self.told:
            self.told = True
            raise self.lost


class Batch:
    def __init__(self, linger: float) -> None:
        self.rows: Dict[Key, Values] = {}
        self.overflowed: List[Tuple[Key, Values]] = []  # earlier rows, into which the next event did not fit
        self.counts: Dict[str, int] = {}  # further rows, from the events that are counts
        self.head: List[Sample] = []  # of those events that are first in the batch, or among the reader's first
        self.last: Optional[Event] = None  # a source's newest event
        self.size = 0
        self.due = now() + linger
        # These are set when the batch is sealed.
        self.count = 0
        self.samples: Tuple[Union[str, bytes], ...] = ()  # the option SAMPLES
        self.cells: List[bytes] = []
        self.position = b""
        self.doubtful_since: Optional[float] = None  # when it was first sent without a definite reply
        self.ended = 0  # its number among the batches that have ended

    def open_rows(self) -> int:
        return len(self.rows) + len(self.overflowed) + len(self.counts)


class Flush:
    """A mark in the queue. It is done when the events before it are durable, or have failed."""

    def __init__(self) -> None:
        self.done = Latch()
        self.batches: List[Batch] = []
        self.error: Optional[PhononError] = None


# The chain and the position's order, or twice None for this process's writer. Then the size of long cells and the rows,
# or, in a count, a short key and an integer for the only field.
Event = Tuple[Optional[Chain], Any, Any, Any]


def rows_of(event: Event) -> Rows:
    rows: Rows = ((event[2], (event[3],)),) if type(event[3]) is int else event[3]
    return rows


def source_limit_error(aggregator: str, source: bytes, reply: Exception) -> ConfigError:
    error = ConfigError(
        f"the cluster refuses the source {source.decode()} of {aggregator}, whose events are not counted: {reply}. "
        "Delete finished sources with 'phononctl records forget', then call position, and read on from there")
    error.__cause__ = reply
    return error


def _new_writer() -> Chain:
    return Chain("WRITER", uuid.uuid4().hex.encode(), order=0)


class Sender:
    """After a fork, create a new one."""

    def __init__(self, cluster: Cluster) -> None:
        self.queue: Deque[Union[Event, Flush]] = deque()
        self.capacity = QUEUE_EVENTS
        self.queued_bytes = 0  # approximate, because threads race
        self.batch_rows = min(BATCH_ROWS, BATCH_CELLS // (1 + len(cluster.schema.fields)))
        self.failure: Optional[Exception] = None  # why the last attempt failed
        self.background = Background("aggregator sender", self._step)
        self._cluster = cluster
        self._writer = _new_writer()
        self._chains: Dict[Chain, None] = {}  # those that have batches
        self._flushes: List[Flush] = []
        self._dropped: Optional[PhononError] = None  # for the next flush
        self._rows = self._bytes = 0  # in all batches
        self._ended = 0  # the number of batches that have ended
        self._pause = FIRST_PAUSE
        self._retry_at = 0.0
        self._stopped = False

    def full(self) -> bool:
        return len(self.queue) >= self.capacity or self.queued_bytes >= QUEUE_BYTES and bool(self.queue)

    def has_room(self, deadline: float) -> bool:
        """One check of a caller that waits for room. From the deadline on, it raises instead of returning False."""
        if not self.full():
            return True
        if now() >= deadline:
            reason = self.failure or "the cluster is too slow"
            raise BackPressureError(f"{self._cluster.schema.name} holds too many unsent events: {reason}")
        self.background.wake()
        return False

    def unsent(self) -> bool:
        """Looks in the order in which events move, so that it misses none."""
        return any(not isinstance(each, Flush) for each in self.queue.copy()) or bool(self._chains)

    def flush(self, timeout: Optional[float]) -> None:
        """Waits until all events that are in the queue are durable. By default, it waits while they make progress."""
        stall_timeout = self._cluster.client.timeout
        mark = Flush()
        end = now() + (stall_timeout if timeout is None else timeout)
        progress = self._ended
        self.queue.append(mark)
        self.background.wake()
        while not mark.done.wait(0 if now() >= end else min(end - now(), POLL_INTERVAL)):
            before = progress
            progress = max(batch.ended for batch in mark.batches) if mark.batches else self._ended
            if timeout is None and progress > before:
                end = now() + stall_timeout
            if now() >= end:
                raise UnknownOutcomeError(
                    f"events of {self._cluster.schema.name} are not durable yet, and will be sent again: "
                    f"{self.failure or 'the cluster is too slow'}") from self.failure
            self.background.help()
        if mark.error is not None:
            raise mark.error

    def stop(self) -> None:
        self._stopped = True
        self.background.end_pause()

    # The sender's thread

    def _step(self) -> Optional[float]:
        self._drain()
        for chain in self._chains:
            if chain.open is not None and not chain.sealed and (self._full() or now() >= chain.open.due):
                self._seal(chain)
        if now() >= self._retry_at and any(chain.sealed for chain in self._chains):
            self._send()
        self._end_flushes()
        return self._next_pause()

    def _next_pause(self) -> Optional[float]:
        """Returns the seconds until the next step, or None to end the thread."""
        stopped = self._stopped  # read first, so that no event from before stop is missed
        if not self._chains and not self.queue:
            return None if stopped else LONGEST_PAUSE
        if any(chain.sealed for chain in self._chains):
            return min(self._retry_at - now(), POLL_INTERVAL)
        due = min((chain.open.due for chain in self._chains if chain.open), default=0.0)
        return min(due - now(), POLL_INTERVAL)

    def _full(self) -> bool:
        return self._rows >= MAX_BATCHES * self.batch_rows or self._bytes >= MAX_BATCHES * BATCH_BYTES

    def _drain(self) -> None:
        """Moves events from the queue into batches."""
        merge = self._cluster.schema.merge
        queue = self.queue
        if self._full():
            return

        left = len(queue)
        while left:
            event = queue[0]  # it stays until its chain has a batch, so that unsent never misses it
            if not isinstance(event, Flush) and type(event[3]) is int:
                left -= self._take_counts(event[0], left)
                if self._full():
                    return
                continue

            left -= 1
            if isinstance(event, Flush):
                self._begin_flush(event)
                queue.popleft()
                continue

            source, order, size, rows = event
            chain = source or self._writer
            grown = size
            is_new = order is None or chain.order is None or order > chain.order
            if chain.lost is None and is_new:
                batch = chain.open or self._open(chain)
                combined = batch.rows
                for key, values in rows:
                    old = combined.get(key)
                    merged = None if old is None else merge(old, values)
                    if merged is None:
                        self._rows += 1
                        grown = True
                        if old is not None:
                            batch.overflowed.append((key, old))
                    combined[key] = merged or values

                if size:
                    batch.size += size
                    self._bytes += size
                if order is not None:
                    chain.order = order
                    batch.last = event
                    if chain.unsampled:
                        self._sample(chain, batch, event)
                if grown and (batch.open_rows() >= self.batch_rows or batch.size >= BATCH_BYTES):
                    self._seal(chain)

            if size:
                self.queued_bytes -= size
            queue.popleft()
            if grown and self._full():
                return
        if not queue:
            self.queued_bytes = 0

    def _take_counts(self, source: Optional[Chain], most: int) -> int:
        """Moves one chain's counts from the head of the queue into its batch, and returns how many: at least one."""
        chain = source or self._writer
        queue: Deque[Any] = self.queue
        last: Any = chain.order
        if chain.lost is not None or source and last is not None and queue[0][1] <= last:
            queue.popleft()
            return 1

        batch = chain.open or self._open(chain)
        counts = batch.counts
        before = len(counts)
        last = queue[0][1] - 1 if source else last
        most = 1 if chain.unsampled else min(most, self.batch_rows - batch.open_rows())
        newest: Any = None
        for taken in range(most):
            event = queue[0]
            if type(event) is not tuple:
                break
            owner, order, key, count = event
            if owner is not source or type(count) is not int:
                break
            if source:
                if order <= last:
                    break
                last = order
                newest = event
            counts[key] = counts.get(key, 0) + count
            queue.popleft()
        else:
            taken = most

        chain.order = last
        batch.last = newest
        if newest and chain.unsampled:
            self._sample(chain, batch, newest)
        self._rows += len(counts) - before
        if batch.open_rows() >= self.batch_rows:
            self._seal(chain)
        return taken

    def _open(self, chain: Chain) -> Batch:
        self._chains[chain] = None
        chain.open = Batch(LINGER[chain.kind])
        if chain.kind == "SOURCE":  # the cluster checks where each batch begins
            chain.unsampled = chain.unsampled or 1
        return chain.open

    def _sample(self, chain: Chain, batch: Batch, event: Event) -> None:
        chain.unsampled -= 1
        batch.head.append(Sample(event[1], self._hash_of(event)))

    def _hash_of(self, event: Event) -> bytes:
        return hash_of(rows_of(event), self._cluster.schema.fields)

    def _seal(self, chain: Chain) -> None:
        batch, chain.open = chain.open, None
        assert batch is not None and chain.order is not None
        keys = [key for key, _ in batch.overflowed] + list(batch.rows)
        rows = [row for _, row in batch.overflowed] + list(batch.rows.values())
        keys += batch.counts
        rows += zip(batch.counts.values())
        batch.count = len(keys)
        batch.cells = self._cluster.schema.to_cells(keys, rows)
        if batch.last is not None:
            batch.samples = "SAMPLES", format_samples(batch.head), self._hash_of(batch.last)
        batch.last = None
        batch.rows = {}
        batch.overflowed = []
        batch.counts = {}
        if chain.kind == "WRITER":
            chain.order += 1
        batch.position = str(position_of(chain.order)).encode()
        chain.sealed.append(batch)

    def _begin_flush(self, mark: Flush) -> None:
        for chain in self._chains:
            if chain.open is not None:
                self._seal(chain)
            mark.batches.extend(chain.sealed)
        self._flushes.append(mark)
        if isinstance(self.failure, _REFUSALS):  # an operator may have resolved it since the last attempt
            self._retry_at = 0.0

    def _end_flushes(self) -> None:
        refused = self.failure if isinstance(self.failure, _REFUSALS) else None
        for mark in list(self._flushes):
            if all(batch.ended for batch in mark.batches):
                mark.error, self._dropped = self._dropped, None
            elif refused is not None:
                mark.error = refused
            else:
                continue
            self._flushes.remove(mark)
            mark.done.set()

    def _send(self) -> None:
        """Makes one attempt to send the sealed batches. It tries the first of each chain, and more if it can."""
        self._check_writer()
        schema = self._cluster.schema
        sent: List[Tuple[Chain, Batch, bool]] = []
        commands = []
        room = -1 if self.failure else PIPELINED_BATCHES * self.batch_rows
        for chain in self._chains:
            previous = chain.acknowledged
            for batch in chain.sealed:
                room -= batch.count
                if room < 0 and batch is not chain.sealed[0]:
                    break
                commands.append(("AGG.ADD", schema.resource, chain.kind, chain.name, previous, batch.position,
                                 *batch.samples, "TYPES", *schema.columns, *batch.cells))
                sent.append((chain, batch, batch is chain.sealed[0]))
                previous = batch.position

        began = now()
        failure = None
        try:
            replies = self._cluster.pipeline(commands) if commands else []
        except UnknownOutcomeError as error:  # that of the declaration
            replies = [NotAppliedError(str(error))] * len(commands)
        except (PhononError, redis.RedisError) as error:
            replies = [error] * len(commands)

        for (chain, batch, first), reply in zip(sent, replies):
            if isinstance(reply, UnknownOutcomeError) and batch.doubtful_since is None:
                batch.doubtful_since = began
            if is_source_limit(reply):
                self._refuse(chain, source_limit_error(schema.name, chain.name, reply))
            elif is_reply(reply, "MISMATCH"):
                self._refuse(chain, MismatchError(str(reply)))
            elif isinstance(reply, Exception):
                failure = _classified(reply)
            elif not batch.ended:
                self._observe(chain, reply[1] or b"", first)
        self._note_attempt(failure)

    def _note_attempt(self, failure: Optional[Exception]) -> None:
        if failure is None:
            self.failure = None
            self._pause = FIRST_PAUSE
            return
        if self._pause < LONGEST_PAUSE <= 2 * self._pause:  # once per outage, and not for a failover
            self._cluster.report(failure)
        self.failure = failure
        self._retry_at = now() + self._pause
        self._pause = min(2 * self._pause, LONGEST_PAUSE)

    def _observe(self, chain: Chain, position: bytes, first: bool) -> None:
        """Handles the position in a reply. Only the reply to a chain's first batch can prove that the chain is broken.

        A source's events up to that position are counted, even if another reader has sent them.
        """
        if any(batch.position == position for batch in chain.sealed):
            while chain.acknowledged != position:
                chain.acknowledged, chain.acknowledged_at = chain.sealed[0].position, now()
                self._end(chain, chain.sealed[0])
        elif not first:
            pass
        elif chain.kind == "WRITER":
            self._replace_writer()
        else:
            self._lose(chain, position)

    def _end(self, chain: Chain, batch: Batch) -> None:
        chain.sealed.remove(batch)
        self._rows -= batch.count
        self._bytes -= batch.size
        self._ended += 1
        batch.cells = []
        batch.ended = self._ended
        if not chain.sealed and chain.open is None:
            del self._chains[chain]

    def _lose(self, chain: Chain, position: bytes) -> None:
        """Discards the events of a source that is at an unexpected position. They can be read again."""
        chain.lose(self._cluster.schema.name, position)
        self._discard(chain)

    def _refuse(self, chain: Chain, refusal: PhononError) -> None:
        """Discards the events of a source that skips some, or that the cluster has no room for: they hold up others."""
        chain.lost = refusal
        self._discard(chain)
        self._cluster.report(chain.lost)

    def _discard(self, chain: Chain) -> None:
        if chain.open is not None:
            self._seal(chain)
        while chain.sealed:
            self._end(chain, chain.sealed[0])

    def _check_writer(self) -> None:
        """Replaces the writer before the cluster may forget it. A first batch would otherwise be applied again."""
        writer = self._writer
        if not writer.sealed:
            return
        doubtful_since = writer.sealed[0].doubtful_since
        if doubtful_since is None:
            is_old = now() - writer.acknowledged_at > WRITER_TIME / 2
            if is_old and all(batch.doubtful_since is None for batch in writer.sealed):
                self._rename_writer()
        elif not writer.acknowledged and now() - doubtful_since > WRITER_TIME:
            self._replace_writer()

    def _replace_writer(self) -> None:
        """Continues under a new id after the cluster has forgotten the writer's position."""
        doubtful = [batch for batch in self._writer.sealed if batch.doubtful_since is not None]
        for batch in doubtful:
            self._end(self._writer, batch)
        if doubtful:
            self._dropped = UnknownOutcomeError(
                f"{sum(batch.count for batch in doubtful)} rows of {self._cluster.schema.name} may or may not have "
                "been added, and are not sent again: the cluster has forgotten this process's position")
            self._cluster.report(self._dropped)
        self._rename_writer()

    def _rename_writer(self) -> None:
        self._writer.name = _new_writer().name
        self._writer.acknowledged = b""
        self._writer.acknowledged_at = now()


def _classified(error: Exception) -> Exception:
    """Returns a ConfigError for a refusal that will not end by itself."""
    passes = is_full(error) or is_reply(error, "UNCONFIRMED") or is_reply(error, "NOAGGREGATOR")
    if isinstance(error, PhononError) or passes:
        return error
    refusal = ConfigError(f"the cluster refuses the events: {error}")
    refusal.__cause__ = error
    return refusal
