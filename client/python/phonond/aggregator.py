"""Aggregator turns many events into few database writes, and counts each event once."""

import logging
import math
import os
import sys
import time
from contextlib import suppress
from decimal import Decimal
from itertools import chain
from typing import (
    Any, Callable, Dict, Generic, Iterable, Iterator, List, Literal, Mapping, Optional, Sequence, Tuple, TypeVar, Union,
    overload)

import redis

from . import connections
from ._internal.aggregation.cells import Key, Value
from ._internal.aggregation.cluster import Cluster
from ._internal.aggregation.kinds import Seen
from ._internal.aggregation.logs.reader import LogLine, LogReader
from ._internal.aggregation.logs.reservations import Reservations
from ._internal.aggregation.positions import Position, order_of, position_of
from ._internal.aggregation.reader import WouldBlock, block, refuse_to_block
from ._internal.aggregation.rows import MAX_INTEGER, SHORT, Row, Rows, Schema
from ._internal.aggregation.sender import BATCH_BYTES, MAX_COUNT, Sender
from ._internal.aggregation.sources import Listed, Sources
from ._internal.aggregation.sql import table_destination
from ._internal.aggregation.storer import Destination, Storer
from ._internal.aggregation.table.layout import parse_options
from ._internal.aggregation.table.totals import Totals
from ._internal.aggregation.verdicts import Verdicts
from ._internal.runtime import forks
from ._internal.runtime.background import require_threads
from ._internal.runtime.clock import now
from ._internal.runtime.coroutines import Loop
from ._internal.sessions import exits
from .connections import ClientLike
from .exceptions import ClosedError, ConfigError, NotAppliedError, PhononError, TooLargeError, UnknownOutcomeError

logger = logging.getLogger("phonond")

# How often add checks whether a full queue has room, in seconds.
_ROOM_INTERVAL = 0.005

# The sender is woken for the first event in its queue, and when this many have accumulated.
_WAKE_EVENTS = 20_000

Number = Union[int, float, Decimal]
Connect = Optional[Callable[[], Any]]
Columns = Union[str, Sequence[str], None]
Store = Union[Callable[[Any, List[Row]], object], Literal[False], None]
OnError = Optional[Callable[[Exception], object]]
Path = Union[str, "os.PathLike[str]"]

# The type of the totals that get returns.
if sys.version_info >= (3, 13):
    V = TypeVar("V", default=Any)
else:
    V = TypeVar("V")


class Aggregator(Generic[V]):
    """Merges the values that all workers add to each key, and stores each key at most once per interval.

        # CREATE TABLE views (page text PRIMARY KEY, n bigint)
        with Aggregator("views", {"n": "sum"}, connect=lambda: psycopg.connect(DSN),
                        table="views", key="page") as views:
            views.add("/home", {"n": 1})

    It is thread-safe, and may be created before a fork. It flushes when the process exits.

    A key is text, bytes, an integer, a UUID, a date, a time, or a tuple of those. sum takes 64-bit integers, finite
    floats or Decimals. min and max also take dates or times, and last also text, bytes or UUIDs. Aware times become
    UTC. A field cannot mix floats and Decimals, numbers and times, or naive and aware times. Sums of integers and
    Decimals are exact. If no event had a value for a field, its sum is 0, and any other result is None.

    With table, the rows are merged into that table. It needs a column for each field, and a unique key on the columns
    in key. If it does not suit, the rows wait, and the error shows a statement that would fit. A value that its column
    would round is refused, as is any float for a decimal column with a scale. If this process has stored or called get
    within the last minute, add itself raises ValueError for a Decimal with more digits than its column holds.

    All workers of an aggregator must store it in the same place. If others name another table, or only some have
    connect, the constructor raises MismatchError. If the cluster is down then, flush and close do, and the events wait.

    The totals are read back before the commit. If a trigger has changed one, the rows wait too. Rows that lack a
    partition or an automatic id wait while the others are stored, and are reported to on_error as a PendingError.

    An interval begins with its first event. With connect, store gets up to about 10,000 rows at a time, sorted by key,
    and all rows of an interval are committed together. If it raises PermanentError, the rows at fault become dead
    letters, as does a row that fails alone while another succeeds. To find them, store is also called in transactions
    that are rolled back. Further rejected rows of a key join its dead letter. After another error, store is retried at
    least once per interval, and meanwhile the cluster holds each key at most twice.

    Without connect, store gets all rows of an interval. It must store all or none of them, and nothing if it has stored
    that idempotency key. After a PermanentError, it gets each half under a new key. No later attempt offers the whole,
    but a call that has exceeded its timeout may still arrive, so store should go on rejecting a rejected key.

    :param fields: the operator of each field: "sum", "min", "max" or "last"
    :param connect: opens a connection to PostgreSQL, SQLite or MySQL, which is closed after each use. It may also be a
        pool's getconn, connection, acquire or get_connection, or SQLAlchemy's engine.connect. Asynchronous pools and
        engines need phonond.asyncio.Aggregator, and asyncpg needs table. If it returns Django's connection, store may
        use the ORM on that database
    :param table: the name of a table, or "schema.table", as the database spells it
    :param key: the column that holds the key, or a tuple of those that hold its parts
    :param store: in place of table, store(cursor, rows) writes rows, without committing. Each row is a dict with "key"
        and the fields. Without connect, it is called as store(idempotency_key, rows). Without store and table, this
        process only adds. With table and store=False, it only adds and gets, and in the database needs no privilege but
        SELECT
    :param every: the interval, in seconds
    :param client: a Client, or the URL or directory for a new one. Default: the one from phonond.configure
    :param store_timeout: how long connect and each call of store may take, in seconds
    :param ttl: how long after this process has died another one takes over storing, in seconds
    :param on_error: called with the errors that occur in the background. By default, they are logged
    """

    _in_event_loop = False  # whether the constructor and add must not block

    @overload
    def __init__(
        self: "Aggregator[Number]", name: str, fields: Mapping[str, Literal["sum"]], *,
        connect: Connect = ..., table: Optional[str] = ..., key: Columns = ..., store: Store = ..., every: float = ...,
        client: ClientLike = ..., store_timeout: float = ..., ttl: float = ..., on_error: OnError = ...,
    ) -> None: ...

    @overload
    def __init__(
        self: "Aggregator[Any]", name: str, fields: Mapping[str, str], *,
        connect: Connect = ..., table: Optional[str] = ..., key: Columns = ..., store: Store = ..., every: float = ...,
        client: ClientLike = ..., store_timeout: float = ..., ttl: float = ..., on_error: OnError = ...,
    ) -> None: ...

    def __init__(
        self, name: str, fields: Mapping[str, str], *, connect: Connect = None, table: Optional[str] = None,
        key: Columns = None, store: Store = None, every: float = 10.0, client: ClientLike = None,
        store_timeout: float = 60.0, ttl: float = 10.0, on_error: OnError = None,
    ) -> None:
        self._table, columns = parse_options(table, key)
        own_store = None if store is False else store
        for option, function in ("connect", connect), ("store", own_store):
            if function is not None and (not callable(function) or hasattr(function, "cursor")):
                raise ConfigError(f"{option} must be a function, not {type(function).__name__}")
        if self._table and own_store is not None:
            raise ConfigError("pass either table or a function as store, not both")
        if self._table and connect is None:
            raise ConfigError("table needs connect")
        if connect is not None and own_store is None and not self._table:
            raise ConfigError("connect needs store, or table and key")

        for option, seconds in ("every", every), ("store_timeout", store_timeout):
            if not isinstance(seconds, (int, float)) or not 0 < seconds < 10 ** 9:
                raise ConfigError(f"{option} must be a positive number of seconds, not {seconds!r}")

        require_threads()
        self.name = name
        self.client = connections._resolve(client)
        self.client._pool.require_database("an aggregator")
        self._schema = Schema(name, fields, columns)
        for column in columns:
            if column in fields:
                raise ConfigError(f"{column!r} cannot be both a field and a column of the key")
        target = self._table if self._table and store is None else own_store
        bound_to = None if own_store is None else "unguarded" if connect is None else "store"
        if self._table:
            bound_to = table_destination(self._table)
        self._cluster = Cluster(self.client._pool, self._schema, target is not None, bound_to, on_error)
        self._connect = connect
        self._destination = None if target is None else Destination(connect, target, every, store_timeout, ttl)
        self._loop: Loop = None
        self._sources = Sources(self._cluster, lambda: self._verdicts,
                                refuse_to_block if self._in_event_loop else block)
        self._reservations = Reservations()
        self._closed = False
        self._forked()
        forks.watch(self)
        if not self._in_event_loop:
            self._open()

    def _open(self) -> None:
        try:
            self._cluster.declare_promptly()
        except (NotAppliedError, UnknownOutcomeError) as error:  # a web server must be able to start
            logger.warning("the aggregator %s will be declared when the cluster is available: %s", self.name, error)
        if forks.uwsgi_worker_id() != 0:  # a master would register as a storing worker, and exit without storing
            self._start()

    def _forked(self) -> None:
        """The parent sends its own events. A child continues a source only from where the parent's events end."""
        self._sender = Sender(self._cluster)
        destination = self._destination
        self._storer: Optional[Storer] = destination and Storer(self._cluster, destination, lambda: self._loop)
        self._verdicts: Verdicts = self._storer.verdicts if self._storer else Verdicts(self._cluster, None)
        connect, table = self._connect, self._table
        self._totals = Totals(self._cluster, connect, table, self._verdicts) if connect and table else None
        self._started = False
        self._sources.inherit()
        self._reservations.inherit()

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

    def __enter__(self) -> "Aggregator[V]":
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

        It raises MismatchError if a source's counted events come again with other keys, as those of a rotated file do,
        or if its first event skips others although position was not called. So does each further add from that source,
        until position is called. If events skip the one at which another reader has begun, as after a rebalance, they
        are discarded when they are sent, and the next add or flush raises it.

        :param source: the name of the input, such as a file or a partition. Only one thread may add from each
        :param position: the event's place in the source: an integer or a stream id, which must increase. The event is
            ignored if it is counted already
        """
        schema = self._schema
        # The usual event is a count that needs no conversion, no warning and no waiting. Calls would triple its cost.
        if type(key) is str and type(values) is dict and len(values) == 1 and len(key) <= SHORT and schema.takes_text:
            count = values.get(schema.counter)
            forks.check()
            sender = self._sender
            waiting = len(sender.queue)
            usual = waiting % _WAKE_EVENTS and waiting < sender.capacity and not self._closed
            if usual and type(count) is int and -MAX_COUNT < count < MAX_COUNT:
                if source is None:
                    if position is None:
                        sender.queue.append((None, None, key, count))
                        return sender.background.wake() if self._closed else None
                elif (known := self._sources.get(source)) and known.steady and type(position) is int:
                    if known.counted < position <= MAX_INTEGER and known.chain.lost is None:  # type: ignore[operator]
                        event = known.chain, position, key, count
                        sender.queue.append(event)
                        known.counted = position
                        known.earlier, known.last = known.last, event
                        return sender.background.wake() if self._closed else None

        fresh: Seen = set()
        row, size = schema.check(values, fresh)
        if type(key) is not str or len(key) > SHORT or not schema.takes_text:
            key, key_size = schema.check_key(key, fresh)
            size += key_size if key_size > SHORT else 0
        self._append(((key, row),), size, source, position)
        if fresh:
            schema.learn(fresh)

    def add_many(
        self, rows: Iterable[Tuple[Key, Mapping[str, Value]]], *, source: Optional[str] = None, position: Any = None,
    ) -> None:
        """Like add, for an event that changes several keys, or none. Each row is a key and its values."""
        fresh: Seen = set()
        self._append(*self._check_many(rows, fresh), source, position)
        self._schema.learn(fresh)

    def _check_many(self, rows: Iterable[Tuple[Key, Mapping[str, Value]]], fresh: Seen) -> Tuple[Rows, int]:
        checked = []
        size = 0
        for key, values in rows.items() if isinstance(rows, Mapping) else rows:
            key, key_size = self._schema.check_key(key, fresh)
            row, row_size = self._schema.check(values, fresh)
            checked.append((key, row))
            size += key_size + row_size + len(row)
            if len(checked) > self._sender.batch_rows or size > 4 * BATCH_BYTES:
                raise TooLargeError(f"one event may have at most {self._sender.batch_rows} rows and 4 MiB")
        return tuple(checked), size

    def _append(self, rows: Rows, size: int, name: Optional[str], position: Any) -> None:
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
        if not waiting % _WAKE_EVENTS or self._closed:
            sender.background.wake()

    def _append_from(self, name: str, position: Any, rows: Rows, size: int) -> None:
        order = position if type(position) is int and 0 <= position <= MAX_INTEGER else order_of(position)
        source = self._sources.get(name) or self._sources.resume(name)
        event = source.chain, order, size, rows
        if source.is_new(order, rows):
            self._sender.queue.append(event)
            source.counted = order
            source.steady = True
        if source.last is not None and source.last[1] != order:
            source.earlier = source.last
        source.last = event

    def _wait_for_room(self) -> None:
        end = now() + self.client.timeout
        while not self._sender.has_room(end):
            time.sleep(_ROOM_INTERVAL)
            self._sender.background.help()

    def get(self, key: Key) -> Optional[Dict[str, V]]:
        """Returns a key's current total, as a dict of the fields, or None if the key is unknown. It needs table.

        The total is the table's row merged with the rows that are not stored yet. It includes this process's events,
        which it flushes first, and all that others have flushed, under any spelling that the table takes for the key.
        Dead letters count too. If their values cannot be merged or held by their columns, it raises for that key.

        It raises MismatchError if the database is behind the cluster or was written by another one, or while a mismatch
        keeps this process from storing. It raises NotAppliedError if the database fails, or does not answer within the
        client's timeout. Up to 8 connections stay open between calls, unless connect takes them from a pool.

        It raises ConfigError while unstored rows have keys of other types, such as 42 and "42", which may name one row,
        and if row-level security may hide the key's row.
        """
        self._start()
        if self._totals is None:
            raise ConfigError("get needs the options connect, table and key")
        key, _ = self._schema.check_key(key, set())
        if self._sender.unsent():
            self._sender.flush(None)
        return self._totals.get(key, self._loop)

    def position(self, source: str) -> Optional[Position]:
        """Flushes, and returns the position of a source's last counted event, or None if the source is new.

        Read the source on from there. That also ends the source's MismatchError or SourceLostError, unless this call is
        the first to raise it.
        """
        self._start()
        if source in self._sources:
            self._sender.flush(None)
        resumed = self._sources.resume(source)
        resumed.located = True
        resumed.inherited = False
        return None if resumed.counted is None else position_of(resumed.counted)

    def read_log(self, path: Path) -> Iterator[LogLine]:
        """Yields the lines of a log that are not counted yet, up to its present end. Call it again for more.

            for line in views.read_log("access.log"):
                views.add(line.text, {"n": 1}, source=line.source, position=line.position)

        The log includes its rotated files, such as access.log.1 and access.log-20270101.gz, oldest first. A file is
        known by its content. An unfinished last line waits. Invalid UTF-8 is replaced.

        It raises ConfigError for a rotated file that it cannot decompress, for an unknown one with a name such as
        access.1.log, and if a program has counted the log under its own source names. It raises TooLargeError for a
        line of more than 16 MiB, and FileNotFoundError if there is no file.
        """
        return chain.from_iterable(self._log_blocks(path))

    def _log_blocks(self, path: Path) -> Iterator[List[LogLine]]:
        return LogReader(_Ledger(self), os.fspath(path)).blocks()

    def flush(self, timeout: Optional[float] = None) -> None:
        """Returns when everything that was added is durable in the cluster.

        After an UnknownOutcomeError the events are still being sent: flush again, and do not add them again. A
        SourceLostError may also concern events that were flushed before, if the aggregator was deleted or replayed.

        :param timeout: in seconds. By default, it gives up when it has made no progress for the client's timeout
        """
        forks.check()
        if self._started:
            end = now() + (math.inf if timeout is None else timeout)
            self._sender.flush(timeout)
            self._sources.verify(end)

    def close(self, timeout: Optional[float] = None) -> None:
        """Flushes, and waits until the rows are stored, or left to another worker that stores them.

        A PendingError means that the rows are safe in the cluster, but not stored yet. It is a MismatchError if the
        database is behind the cluster, was written by another one, or is not where the aggregator is stored. A
        ConfigError means that store was called, and has never used its cursor.

        It may wait up to ttl for the other workers. on_error must not wait for it.
        """
        self._close(timeout, patient=True)

    def _close(self, timeout: Optional[float], patient: bool) -> None:
        forks.check()
        self._closed = True
        if not self._started:
            return

        end = now() + (math.inf if timeout is None else timeout)
        if self._totals is not None:
            self._totals.close()
        self._sender.flush(timeout)
        self._sender.stop()
        if not self._sender.unsent():
            exits.forget_aggregator(self)
        if self._storer is not None:
            self._storer.leave(end, patient)

        # Events can be lost until they are stored, and after a loss only a storing worker can confirm the positions.
        self._sources.verify(end)
        self._sources.clear()
        if self._storer is not None:
            self._storer.check_store()

    def _exit(self, close: bool) -> None:
        if not self._started:  # this process is a child that has not used it
            return
        if not close:
            return self._sender.flush(None)

        # A process that has never reached the cluster has left no rows there, so it does not wait for an outage to end.
        if self._storer is not None and not self._cluster.reached:
            with suppress(PhononError, redis.RedisError):
                self._cluster.declare_promptly()
            if not self._cluster.reached:
                self._storer.abandon()
        self._close(None, patient=False)

    def _unsent(self) -> bool:
        return self._sender.unsent()


class _Ledger:
    """An aggregator, as a LogReader uses it."""

    def __init__(self, aggregator: Aggregator[Any]) -> None:
        self._aggregator = aggregator

    def sources(self) -> List[Listed]:
        self._flush()
        return self._aggregator._sources.list()

    def resume(self, source: str) -> Optional[Position]:
        self._flush()
        position = self._aggregator.position(source)
        # The log reader does resume there, and the lost lines may have been those of another file.
        self._aggregator._sources[source].loss = None
        return position

    def added(self, source: str) -> int:
        known = self._aggregator._sources.get(source)
        return known and known.counted or 0

    def mark(self, source: str, position: int) -> None:
        while True:
            try:
                return self._aggregator.add_many((), source=source, position=position)
            except WouldBlock as blocked:  # the asyncio version reads in a thread, which may block
                step = blocked.step
            step()

    def reservations(self) -> Reservations:
        forks.check()
        return self._aggregator._reservations

    def _flush(self) -> None:
        self._aggregator._start()
        if self._aggregator._unsent():
            self._aggregator._sender.flush(None)
