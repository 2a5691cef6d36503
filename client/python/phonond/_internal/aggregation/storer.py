"""Claims the generations of an aggregator when they are due, and stores them."""

import asyncio
import inspect
import threading
import time
import uuid
from contextlib import suppress
from typing import Any, Awaitable, Callable, Iterator, List, NamedTuple, Optional, Tuple

import redis

from ...exceptions import DeadLetterError, PendingError, PermanentError, PhononError, SessionLostError
from ..runtime.background import Background, start_thread
from ..runtime.claims import Latch
from ..runtime.clock import jitter, milliseconds, now
from ..runtime.coroutines import Loop
from ..sessions.session import Session
from ..transport.link import checked
from .cluster import Cluster, is_reply
from .rows import Row
from .sql import Transaction

# How often a worker asks for a generation, in seconds: usually, and while it leaves.
POLL_INTERVAL, LEAVE_INTERVAL = 1.0, 0.1

# How long after its TTL the cluster may end the session of a dead worker, in seconds.
EXPIRY_MARGIN = 2.0

# How many calls may still run after their deadline. Each keeps a thread and a connection.
MAX_OVERDUE = 3

# How many claims a worker may lose while it leaves. Without a limit, a store that always starves the keepalives would
# never let it exit.
MAX_LOST_CLAIMS = 3

_Page = List[Tuple[bytes, Row]]


class Destination(NamedTuple):
    """Where and how often an aggregator is stored: see the options of phonond.Aggregator."""

    connect: Optional[Callable[[], Any]]
    store: Callable[[Any, List[Row]], object]
    every: float
    timeout: float
    ttl: float


class _Claim(NamedTuple):
    """A reply to AGG.CLAIM."""

    oldest: int  # the oldest and the newest unstored generation, or 0
    newest: int
    token: int = 0  # if it is not 0, this worker must store the oldest generation
    positions: Optional[bytes] = None  # None if the cluster needs those in the database
    fence: int = 0  # what the guard records for the generation
    delay: float = 0.0  # until the oldest generation is due, or 0 if that is unknown


class Storer:
    """After a fork, create a new one."""

    def __init__(self, cluster: Cluster, destination: Destination, loop: Callable[[], Loop]) -> None:
        self.background = Background("aggregator storer", self._step)
        self._cluster = cluster
        self._destination = destination
        self._loop = loop
        self._process = "aggregator/" + uuid.uuid4().hex  # a full cluster still opens a session with such a name
        self._session = Session(cluster.client, self._process, destination.ttl, cluster.schema.name, None, None)
        self._session.remember(self._process)
        self._storing = threading.Lock()  # a second claim of this process would void the first
        self._overdue: List[_Attempt] = []
        self._leaving = False
        self._pending: Optional[PendingError] = None  # why leave has failed
        self._reported = ""

    def leave(self, end: float, patient: bool) -> None:
        """Stops storing. First it stores what is waiting, unless other workers remain to do so.

        :param patient: whether to wait for the interval, until it is certain that the other workers are alive
        """
        if self._pending is not None:
            raise self._pending
        if self._leaving:
            return

        self._leaving = True
        self.background.nudge()
        pending = f"the rows of {self._cluster.schema.name} are safe in the cluster, but not stored yet"
        if not self._storing.acquire(timeout=min(max(end - now(), 0), threading.TIMEOUT_MAX)):
            self._pending = PendingError(pending)
            raise self._pending

        try:
            self._store_rest(end, patient)
        except (PhononError, redis.RedisError) as error:
            self._pending = PendingError(f"{pending}: {error}")
            raise self._pending from error.__cause__ or error
        finally:
            self._storing.release()
            self._session.close()

    def _store_rest(self, end: float, patient: bool) -> None:
        last = 0
        lost_claims = 0
        certain = now() + self._destination.ttl + EXPIRY_MARGIN
        while True:
            claim = self._claim()
            last = last or claim.newest
            if claim.token:
                try:
                    self._store(claim, end)
                    if claim.oldest >= last:
                        return
                except PendingError as error:
                    # An expired session or a migration voids a claim, and says nothing about the database.
                    lost_claims += 1
                    if not is_reply(error.__cause__, "NOCLAIM") or lost_claims > MAX_LOST_CLAIMS:
                        raise
                continue

            all_stored = not 0 < claim.oldest <= last
            left_to_others = now() >= certain or claim.delay and not patient
            if all_stored or left_to_others:
                return
            if now() >= end:
                raise PendingError("the timeout has passed")
            time.sleep(LEAVE_INTERVAL)

    def _step(self) -> Optional[float]:
        try:
            with self._storing:
                if self._leaving:
                    return None
                self._overdue = [each for each in self._overdue if not each.ended.wait(0)]
                if len(self._overdue) >= MAX_OVERDUE:
                    raise PendingError(f"{MAX_OVERDUE} attempts to store it hang")
                claim = self._claim()
                if claim.token:
                    self._store(claim, float("inf"))
        except (PhononError, redis.RedisError) as error:
            if str(error) != self._reported:
                self._cluster.report(error)
            self._reported = str(error)
            return min(self._destination.every, POLL_INTERVAL)

        if claim.token or not claim.oldest:
            self._reported = ""
        return 0.0 if claim.token else min(claim.delay or self._destination.every, jitter(POLL_INTERVAL))

    def _claim(self) -> _Claim:
        options = ["EVERY", milliseconds(self._destination.every), *(["LEAVE"] if self._leaving else [])]
        while True:
            lease = self._session.lease()
            try:
                reply = self._cluster.call(
                    "AGG.CLAIM", self._process, "SESSION", lease.id, *options, *self._cluster.schema.columns)
            except redis.ResponseError as error:
                if not is_reply(error, "NOSESSION"):
                    raise
                lease.end(SessionLostError(f"session expired or closed: {error}"))
                continue

            if reply[0] == b"claimed":
                return _Claim(*reply[1:6])
            return _Claim(oldest=reply[1], newest=reply[2], delay=reply[3] / 1000)

    def _store(self, claim: _Claim, end: float) -> None:
        """Stores a claimed generation, in a thread of its own, because a call of a driver cannot be cancelled."""
        attempt = _Attempt(self._cluster, self._destination, claim, self._loop())
        if not start_thread("aggregator store", attempt.run):
            attempt.run()

        while not attempt.ended.wait(max(min(attempt.deadline, end) - now(), 0)):
            if now() >= min(attempt.deadline, end):
                attempt.error = attempt.error or TimeoutError("the database has not answered in time")
                self._overdue.append(attempt)
                break
        if attempt.error is None:
            return

        text = f"{type(attempt.error).__name__}: {attempt.error}"
        with suppress(PhononError, redis.RedisError):  # the next claim replaces this one anyway
            self._cluster.client.execute("REF.FAIL", self._cluster.schema.resource, claim.token, _sendable(text))
        raise PendingError(f"failed to store generation {claim.oldest}: {text}") from attempt.error


class _Attempt:
    """One attempt to store a generation. Once the claim is lost, the cluster refuses its commands."""

    def __init__(self, cluster: Cluster, destination: Destination, claim: _Claim, loop: Loop) -> None:
        self.ended = Latch()
        self.error: Optional[BaseException] = None
        self.deadline = now() + destination.timeout
        self._cluster = cluster
        self._destination = destination
        self._claim = claim
        self._loop = loop
        self._own_loop: Loop = None
        self._rejected: List[Tuple[bytes, Exception]] = []

    def run(self) -> None:
        try:
            if self._destination.connect:
                self._store_guarded()
            else:
                self._store_unguarded()
        except BaseException as error:  # also SystemExit, which would end this thread silently
            self.error = self.error or error
        finally:
            if self._own_loop is not None:
                self._own_loop.close()
            self.ended.set()

    def _store_guarded(self) -> None:
        """Reads the rows only while the guard is locked, so that no other attempt is about to reject one of them."""
        connect, store, _, timeout, _ = self._destination
        assert connect is not None
        generation = self._claim.oldest
        cluster = self._cluster
        transaction = Transaction(self._wait(connect()), cluster.client.db, cluster.schema.name, self._wait, timeout)
        try:
            positions = transaction.begin(generation)
            if positions is None:
                for page in self._pages():
                    self._bisect(page, "", lambda rows, _: transaction.write(store, rows))
                    self._send_rejections()  # after the commit, a retry would skip them
                positions = transaction.commit(self._claim.fence, self._claim.positions)
        finally:
            transaction.close()
        self._done(positions if self._claim.positions is None else b"")

    def _done(self, positions: bytes = b"") -> None:
        try:
            self._cluster.call("AGG.DONE", self._claim.token, positions)
        except redis.ResponseError as error:
            if not is_reply(error, "NOCLAIM"):  # either an earlier attempt has succeeded, or the next claim repeats it
                raise

    def _store_unguarded(self) -> None:
        """Passes the same rows with an idempotency key in every attempt, so rejections wait for the end."""
        cluster = self._cluster
        token = self._claim.token
        prefix = f"{cluster.client.db}:{cluster.schema.name}:{self._claim.oldest}"

        def write(rows: List[Row], path: str) -> Optional[Exception]:
            try:
                self._wait(self._destination.store(f"{prefix}:{path}" if path else prefix, rows))
            except PermanentError as error:
                return error
            return None

        by_key = sorted((row for page in self._pages() for row in page), key=lambda row: row[0])
        self._bisect(by_key, "", write)
        if not self._rejected:
            return self._done()

        commands = [("MULTI",), *self._rejections(), ("AGG.DONE", cluster.schema.resource, token, ""), ("EXEC",)]
        checked(checked(cluster.pipeline(commands))[-1])
        self._report_rejections()

    def _pages(self) -> Iterator[_Page]:
        cursor = b"0"
        while True:
            cursor, cells = self._cluster.call("AGG.READ", self._claim.token, cursor, *self._cluster.schema.columns)
            yield self._cluster.schema.from_cells(cells)
            if cursor == b"0":
                return

    def _bisect(self, page: _Page, path: str, write: Callable[[List[Row], str], Optional[Exception]]) -> None:
        """Writes rows. If write returns a rejection, it halves them until it has found the rows at fault."""
        if self.error is not None:
            raise self.error
        self.deadline = now() + self._destination.timeout
        rejection = write([dict(row) for _, row in page], path) if page else None  # store may change its rows
        if rejection is not None and len(page) == 1:
            self._rejected.append((page[0][0], rejection))
        elif rejection is not None:
            self._bisect(page[:len(page) // 2], path + "0", write)
            self._bisect(page[len(page) // 2:], path + "1", write)

    def _rejections(self) -> List[Tuple[Any, ...]]:
        resource = self._cluster.schema.resource
        token = self._claim.token
        return [("AGG.REJECT", resource, token, key, _sendable(f"{type(error).__name__}: {error}"))
                for key, error in self._rejected]

    def _send_rejections(self) -> None:
        if self._rejected:
            checked(self._cluster.client.persist_all(self._rejections()))
            self._report_rejections()

    def _report_rejections(self) -> None:
        report = DeadLetterError(
            f"{len(self._rejected)} rejected rows of {self._cluster.schema.name} are dead letters, which "
            f"'phononctl records' lists. The first error: {self._rejected[0][1]}")
        report.__cause__ = self._rejected[0][1]
        self._rejected = []
        self._cluster.report(report)

    def _wait(self, result: Any) -> Any:
        """Returns the result of an awaitable, which runs in the application's event loop if there is one."""
        if not inspect.isawaitable(result):
            return result
        limited = _within(result, self._destination.timeout)
        if self._own_loop is None and self._loop is not None and self._loop.is_running():
            future = asyncio.run_coroutine_threadsafe(limited, self._loop)
            return future.result(2 * self._destination.timeout)  # the loop may have stopped
        self._own_loop = self._own_loop or asyncio.new_event_loop()
        return self._own_loop.run_until_complete(limited)


async def _within(result: Awaitable[Any], seconds: float) -> Any:
    return await asyncio.wait_for(result, seconds)


def _sendable(text: str) -> bytes:
    return text[:1024].encode("utf-8", "backslashreplace")
