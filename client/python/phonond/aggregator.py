"""Aggregator turns many events into few database writes, and counts each event once."""

import logging
import math
import time
from typing import Any, Callable, Dict, Iterable, List, Mapping, Optional, Tuple

import redis

from . import connections
from ._internal.aggregation.cluster import Cluster, is_reply
from ._internal.aggregation.rows import (
    MAX_INTEGER, SHORT, Key, Position, Row, Schema, Value, Values, check_key, label, order_of, parse_position,
    position_of)
from ._internal.aggregation.sender import BATCH_BYTES, Chain, Sender
from ._internal.aggregation.storer import Destination, Storer
from ._internal.runtime import forks
from ._internal.runtime.clock import Backoff, now
from ._internal.runtime.coroutines import Loop
from ._internal.sessions import exits
from .client import Client
from .exceptions import (
    ClosedError, ConfigError, NotAppliedError, PhononError, SourceLostError, TooLargeError, UnknownOutcomeError)

logger = logging.getLogger("phonond")

# How often add checks whether a full queue has room, in seconds.
ROOM_INTERVAL = 0.005

# The sender is woken for the first event in its queue, and when this many have accumulated.
WAKE_EVENTS = 20_000

_Rows = Tuple[Tuple[Key, Values], ...]


class _Source:
    """The application's side of a source."""

    def __init__(self, chain: Chain) -> None:
        self.chain = chain
        self.counted = chain.order  # events up to this position are counted, or in the queue
        self.last: Optional[Tuple[int, _Rows]] = None  # the previous event


class Aggregator:
    """Merges the values that all workers add to each key, and stores each key at most once per interval.

    It is thread-safe, and may be created before a fork. It flushes when the process exits.

    sum, min and max take 64-bit integers or finite floats, and last also takes text or bytes. Sums of integers are
    exact. If no event had a value for a field, its sum is 0, and any other result is None.

    An interval begins with its first event. With connect, store gets up to about 10,000 rows at a time, and all rows of
    an interval are committed together. If it raises PermanentError, the rows at fault become dead letters. Further
    rejected rows of a key join its dead letter. After another error, store is retried at least once per interval, and
    meanwhile the cluster holds each key at most twice.

    Without connect, store gets all rows of an interval. It must store all or none of them, and nothing if it has stored
    that idempotency key. After a PermanentError, it gets each half under a new key. So it must reject a key again that
    it has rejected once, or those halves count twice.

    :param fields: the operator of each field: "sum", "min", "max" or "last"
    :param connect: opens a connection to PostgreSQL, SQLite or MySQL, which is closed after each transaction
    :param store: store(cursor, rows) adds rows to a table, without committing. Each row is a dict with "key" and the
        fields. Without connect, it is called as store(idempotency_key, rows). Without store, this process only adds
    :param every: the interval, in seconds
    :param client: by default, that of phonond.configure
    :param store_timeout: how long connect and each call of store may take, in seconds
    :param ttl: how long after this process has died another one takes over storing, in seconds
    :param on_error: called with the errors that occur in the background. By default, they are logged
    """

    def __init__(
        self, name: str, fields: Mapping[str, str], *, connect: Optional[Callable[[], Any]] = None,
        store: Optional[Callable[[Any, List[Row]], object]] = None, every: float = 10.0,
        client: Optional[Client] = None, store_timeout: float = 60.0, ttl: float = 10.0,
        on_error: Optional[Callable[[Exception], object]] = None,
    ) -> None:
        self._configure(name, fields, connect, store, every, client, store_timeout, ttl, on_error)
        self._open()

    def _configure(
        self, name: str, fields: Mapping[str, str], connect: Optional[Callable[[], Any]] = None,
        store: Optional[Callable[[Any, List[Row]], object]] = None, every: float = 10.0,
        client: Optional[Client] = None, store_timeout: float = 60.0, ttl: float = 10.0,
        on_error: Optional[Callable[[Exception], object]] = None,
    ) -> None:
        """The part of the constructor that does not block."""
        if connect is not None and store is None:
            raise ConfigError("connect needs store")
        for option, function in ("connect", connect), ("store", store):
            if function is not None and (not callable(function) or hasattr(function, "cursor")):
                raise ConfigError(f"{option} must be a function, not {type(function).__name__}")

        for option, seconds in ("every", every), ("store_timeout", store_timeout):
            if not isinstance(seconds, (int, float)) or not 0 < seconds < 10 ** 9:
                raise ConfigError(f"{option} must be a positive number of seconds, not {seconds!r}")

        self.name = name
        self.client = client or connections.client()
        self._schema = Schema(name, fields)
        self._cluster = Cluster(self.client, self._schema, store is not None, on_error)
        self._destination = None if store is None else Destination(connect, store, every, store_timeout, ttl)
        self._loop: Loop = None
        self._sources: Dict[str, _Source] = {}
        self._closed = False
        self._forked()
        forks.watch(self)

    def _open(self) -> None:
        try:
            self._cluster.declare(within=self.client.patience)
        except (NotAppliedError, UnknownOutcomeError) as error:  # a web server must be able to start
            logger.warning("the aggregator %s will be declared when the cluster is available: %s", self.name, error)
        if forks.uwsgi_worker_id() != 0:  # a master would register as a storing worker, and exit without storing
            self._start()

    def _forked(self) -> None:
        """The parent sends its own events. A child continues a source only from where the parent's events end."""
        self._sender = Sender(self._cluster)
        self._storer = self._destination and Storer(self._cluster, self._destination, lambda: self._loop)
        self._started = False
        for name, source in list(self._sources.items()):
            position = b"" if source.counted is None else str(position_of(source.counted)).encode()
            self._sources[name] = _Source(Chain("SOURCE", source.chain.name, position, source.counted))

    def _start(self) -> None:
        """Starts the threads at the first use in a process."""
        forks.check()
        if self._closed:
            raise ClosedError(f"the aggregator {self.name} is closed")
        exits.watch_child()
        if not self._started:
            self._started = True
            exits.watch_aggregator(self)
            self._sender.background.start()
            if self._storer is not None:
                self._storer.background.start()

    def __enter__(self) -> "Aggregator":
        self._start()
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        try:
            self.close()
        except PhononError as error:
            if kind is None:
                raise
            logger.error("failed to close the aggregator %s: %s", self.name, error)

    def add(
        self, key: Key, values: Mapping[str, Value], *, source: Optional[str] = None, position: Any = None,
    ) -> None:
        """Adds an event's values to a key. If it raises, the event is not added.

        While too many events are unsent, it waits for the client's timeout, and then raises BackPressureError. A
        source's events are sent once a second.

        :param source: the name of the input, such as a file or a partition. Only one thread may add from each
        :param position: the event's place in the source: an integer or a stream id, which must increase. The event is
            ignored if it is counted already
        """
        row, size = self._schema.check(values)
        if type(key) is not str or len(key) > SHORT:
            key, key_size = check_key(key)
            size += key_size if key_size > SHORT else 0
        self._append(((key, row),), size, source, position)

    def add_many(
        self, rows: Iterable[Tuple[Key, Mapping[str, Value]]], *, source: Optional[str] = None, position: Any = None,
    ) -> None:
        """Like add, for an event that changes several keys, or none. Each row is a key and its values."""
        self._append(*self._check_many(rows), source, position)

    def _check_many(self, rows: Iterable[Tuple[Key, Mapping[str, Value]]]) -> Tuple[_Rows, int]:
        checked = []
        size = 0
        for key, values in rows.items() if isinstance(rows, Mapping) else rows:
            key, key_size = check_key(key)
            row, row_size = self._schema.check(values)
            checked.append((key, row))
            size += key_size + row_size + len(row)
            if len(checked) > self._sender.batch_rows or size > 4 * BATCH_BYTES:
                raise TooLargeError(f"one event may have at most {self._sender.batch_rows} rows and 4 MiB")
        return tuple(checked), size

    def _append(self, rows: _Rows, size: int, name: Optional[str], position: Any) -> None:
        forks.check()
        sender = self._sender
        waiting = len(sender.queue)
        if not waiting or self._closed:
            self._start()
        elif sender.full():
            self._wait_for_room()

        if name is not None:
            self._append_from(name, position, rows, size)
        elif position is None:
            sender.queue.append((None, None, size, rows))
        else:
            raise ConfigError("a position needs a source")

        if size:
            sender.queued_bytes += size
        if not waiting % WAKE_EVENTS or self._closed:
            sender.background.wake()

    def _append_from(self, name: str, position: Any, rows: _Rows, size: int) -> None:
        order = position if type(position) is int and 0 <= position <= MAX_INTEGER else order_of(position)
        source = self._sources.get(name) or self._resume(name)
        if source.chain.lost is not None:
            source.chain.told = True
            raise source.chain.lost.with_traceback(None)

        if source.last is not None and order <= source.last[0]:
            if (order, rows) == source.last:  # the same event again
                return
            raise ValueError(
                f"the positions of {name} must increase, but {position_of(order)} follows "
                f"{position_of(source.last[0])}. For an event with several keys, use add_many")

        if source.counted is not None and (order > MAX_INTEGER) != (source.counted > MAX_INTEGER):
            raise ValueError(f"{name} is at {position_of(source.counted)!r}, and {position!r} is of another kind")
        if source.counted is None or order > source.counted:
            self._sender.queue.append((source.chain, order, size, rows))
            source.counted = order
        source.last = order, rows

    def _wait_for_room(self) -> None:
        end = now() + self.client.timeout
        while not self._sender.has_room(end):
            time.sleep(ROOM_INTERVAL)
            self._sender.background.help()

    def position(self, source: str) -> Optional[Position]:
        """Flushes, and returns the position of a source's last counted event, or None if the source is new.

        Read the source on from there. That also ends a SourceLostError, unless this call is the first to raise it.
        """
        self._start()
        if source in self._sources:
            self._sender.flush(None)
        counted = self._resume(source).counted
        return None if counted is None else position_of(counted)

    def _read_position(self, name: str, encoded: bytes) -> bytes:
        """Returns a source's position in the cluster, which is empty for a new source."""
        backoff = Backoff(self.client.timeout, first=0.01, longest=0.2)
        while True:
            try:
                return self._cluster.call("AGG.POSITION", encoded) or b""
            except redis.ResponseError as error:
                if not is_reply(error, "UNCONFIRMED"):
                    raise
                if not backoff.sleep():
                    raise NotAppliedError(
                        f"the position of {name} is unknown until a worker that stores {self.name} has reached the "
                        "database") from error

    def _resume(self, name: str) -> _Source:
        encoded = label("a source", name)
        cell = self._read_position(name, encoded)
        known = self._sources.get(name)
        order = parse_position(cell) if cell else None
        if known is not None:
            if known.chain.lost is None and known.chain.acknowledged == cell:
                known.last = None
                return known
            rewound = known.counted is not None and (order is None or order < known.counted)
            if known.chain.lost is None and rewound:
                known.chain.lose(self.name, cell)
            known.chain.tell()  # a caller that only reports its progress would skip the lost events
        self._sources[name] = source = _Source(Chain("SOURCE", encoded, cell, order))
        return source

    def flush(self, timeout: Optional[float] = None) -> None:
        """Returns when everything that was added is durable in the cluster.

        After an UnknownOutcomeError the events are still being sent: flush again, and do not add them again.

        :param timeout: in seconds. By default, it gives up when it has made no progress for the client's timeout
        """
        forks.check()
        if self._started:
            self._sender.flush(timeout)
        for source in list(self._sources.values()):
            source.chain.tell()

    def close(self, timeout: Optional[float] = None) -> None:
        """Flushes, and waits until the rows are stored, or left to another worker that stores them.

        A PendingError means that the rows are safe in the cluster, but not stored yet.

        It may wait up to ttl for the other workers. on_error must not wait for it.
        """
        self._close(timeout, patient=True)

    def _close(self, timeout: Optional[float], patient: bool) -> None:
        forks.check()
        self._closed = True
        if not self._started:
            return

        end = now() + (math.inf if timeout is None else timeout)
        lost = None
        try:
            self.flush(timeout)
        except SourceLostError as error:
            lost = error

        self._sender.stop()
        if not self._sender.unsent():
            exits.forget_aggregator(self)
        if self._storer is not None:
            self._storer.leave(end, patient)
        if lost is not None:
            raise lost

    def _exit(self, close: bool) -> None:
        if not self._started:  # this process is a child that has not used it
            return
        if close:
            self._close(None, patient=False)
        else:
            self.flush()

    def _unsent(self) -> bool:
        return self._sender.unsent()
