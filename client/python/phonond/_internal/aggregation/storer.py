"""Claims the generations of an aggregator when they are due, and stores them."""

import logging
import threading
import time
import uuid
from contextlib import closing, suppress
from operator import itemgetter
from typing import Any, Callable, Iterator, List, NamedTuple, Optional, Tuple

import redis

from ...exceptions import (
    ConfigError, DeadLetterError, MismatchError, PendingError, PermanentError, PhononError, SessionLostError)
from ..runtime.background import Background, start_thread
from ..runtime.claims import Latch
from ..runtime.clock import jitter, milliseconds, now
from ..runtime.coroutines import Loop
from ..sessions.session import Session
from ..transport.link import checked
from ..transport.replies import is_forbidden
from .cells import decode
from .cluster import Cluster, is_reply
from .guard import Claim, Guard
from .rows import Page
from .sql import Target, Transaction
from .verdicts import Verdicts
from .waiter import Waiter
from .writer import History, Rejections, Writer, bisect

logger = logging.getLogger("phonond")

# How often a worker asks for a generation, in seconds: usually, and while it leaves.
POLL_INTERVAL, LEAVE_INTERVAL = 1.0, 0.1

# How long after its TTL the cluster may end the session of a dead worker, in seconds.
EXPIRY_MARGIN = 2.0

# How many calls may still run after their deadline. Each keeps a thread and a connection.
MAX_OVERDUE = 3

# How many claims a worker may lose while it leaves. Without a limit, a store that always starves the keepalives would
# never let it exit.
MAX_LOST_CLAIMS = 3

# How long a worker waits for its start check, and how long until it repeats one that has failed, in seconds.
CHECK_TIME, CHECK_INTERVAL = 3.0, 30.0

# How many rows one AGG.DEFER names. Even the longest keys then fit a request.
DEFERRED_ROWS = 100


class Destination(NamedTuple):
    """Where and how often an aggregator is stored: see the options of phonond.Aggregator."""

    connect: Optional[Callable[[], Any]]
    target: Target
    every: float
    timeout: float
    ttl: float

    def transaction(self, cluster: Cluster, wait: Waiter) -> "closing[Transaction]":
        assert self.connect is not None
        return closing(
            Transaction(self.connect, cluster.client.db, cluster.schema, self.target, cluster.binding_key, wait))


class Storer:
    """After a fork, create a new one."""

    def __init__(self, cluster: Cluster, destination: Destination, loop: Callable[[], Loop]) -> None:
        self.background = Background("aggregator storer", self._step)
        self.verdicts = Verdicts(cluster, self.background.wake)
        self._cluster = cluster
        self._destination = destination
        self._loop = loop
        self._guard = Guard(cluster)
        self._history = History(cluster)
        self._check_at = 0.0  # when the start check is due. It is 0 before the first, and infinite during one
        self._check_failure = "the database has not answered in time"  # why the start check has not succeeded
        self._check_reported = ""  # the error that the start check has reported
        self._process = "aggregator/" + uuid.uuid4().hex  # a full cluster still opens a session with such a name
        self._session = Session(cluster.client, self._process, destination.ttl, cluster.schema.name, None, None)
        self._session.remember(self._process)
        self._storing = threading.Lock()  # a second claim of this process would void the first
        self._overdue: List[_Attempt] = []
        self._leaving = False
        self._pending: Optional[PendingError] = None  # why leave has failed

    def abandon(self) -> None:
        """Stops storing, without asking the cluster what is waiting."""
        self._leaving = True
        self.background.end_pause()

    def leave(self, end: float, patient: bool) -> None:
        """Stops storing. First it stores what is waiting, unless other workers remain to do so.

        :param patient: whether to wait for the interval, until it is certain that the other workers are alive
        """
        if self._pending is not None:
            raise self._pending
        if self._leaving:
            return

        self.abandon()
        pending = f"the rows of {self._cluster.schema.name} are safe in the cluster, but not stored yet"
        if not self._storing.acquire(timeout=min(max(end - now(), 0), threading.TIMEOUT_MAX)):
            self._pending = PendingError(pending)
            raise self._pending

        try:
            self._store_rest(end, patient)
        except (PhononError, redis.RedisError) as error:
            kind = MismatchError if isinstance(error, MismatchError) else PendingError
            self._pending = kind(f"{pending}: {error}")
            raise self._pending from error.__cause__ or error
        finally:
            self._storing.release()
            self._session.close()
        if self._check_at and not self._guard.checked:
            logger.warning(
                "the guard of the aggregator %s could not be compared with the cluster, so a database that is behind "
                "would go unnoticed: %s", self._cluster.schema.name, self._check_failure)

    def check_store(self) -> None:
        """Raises if store was called, and has never used the transaction."""
        if self._history.writes_outside():
            raise self._history.outside_error()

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

            if not claim.oldest and not self._check_at and self._check_guard(end):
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
            with self.verdicts.round() as asked, self._storing:
                if self._leaving:
                    return None
                self._overdue = [each for each in self._overdue if not each.ended.wait(0)]
                if len(self._overdue) >= MAX_OVERDUE:
                    raise PendingError(f"{MAX_OVERDUE} attempts to store it hang")
                claim = self._claim()
                if claim.token:
                    self._store(claim, float("inf"))
                elif (asked or not claim.oldest) and now() >= self._check_at and self._check_guard(float("inf")):
                    return 0.0
        except (PhononError, redis.RedisError) as error:
            if str(error) != self.verdicts.failure:
                self._cluster.report(error)
            self.verdicts.failure = str(error)
            return min(self._destination.every, POLL_INTERVAL)

        if claim.token or not claim.oldest:
            self.verdicts.failure = ""
        return 0.0 if claim.token else min(claim.delay or self._destination.every, jitter(POLL_INTERVAL))

    def _claim(self) -> Claim:
        options = ["EVERY", milliseconds(self._destination.every), *(["LEAVE"] if self._leaving else [])]
        while True:
            lease = self._session.lease()
            try:
                reply = self._cluster.call(
                    "AGG.CLAIM", self._process, "SESSION", lease.id, *options, "TYPES", *self._cluster.schema.columns)
            except redis.ResponseError as error:
                if not is_reply(error, "NOSESSION"):
                    raise
                lease.end(SessionLostError(f"session expired or closed: {error}"))
                continue

            self.verdicts.note_oldest(reply[1])
            if reply[0] == b"claimed":
                return Claim(*reply[1:6])
            return Claim(oldest=reply[1], newest=reply[2], delay=reply[3] / 1000)

    def _check_guard(self, end: float) -> bool:
        """Makes the start check, so that a worker without rows notices another database too.

        Returns whether it has, in which case the cluster may have queued a generation.
        """
        if self._destination.connect is None or self._guard.checked:
            return False
        ended = Latch()

        def run() -> None:
            try:
                with closing(Waiter(self._loop(), self._destination.timeout)) as wait:
                    with self._destination.transaction(self._cluster, wait) as transaction:
                        if self._guard.check_at_start(transaction.begin()):
                            self.verdicts.note_match(0)
                        else:
                            self.verdicts.suspected = True
            except BaseException as error:  # no rows depend on it, and their attempts report the cause
                self.verdicts.note_error(error, 0)
                self._check_failure = f"{type(error).__name__}: {error}"
                logger.info("cannot check the guard of the aggregator %s: %r", self._cluster.schema.name, error)
                unsuitable = isinstance(error, ConfigError) and not callable(self._destination.target)
                if isinstance(error, Exception) and (unsuitable or is_forbidden(error)):
                    self._report_check(error)
            finally:
                self._check_at = now() + CHECK_INTERVAL
                ended.set()

        self._check_at = float("inf")
        if not start_thread("aggregator check", run):  # in this thread, nothing would limit its time
            return False
        return ended.wait(max(min(CHECK_TIME, end - now()), 0)) and self._guard.checked

    def _report_check(self, error: Exception) -> None:
        """Reports an unsuitable table or a missing permission at the start, rather than after the first interval."""
        if str(error) != self._check_reported:
            self._check_reported = str(error)
            self._cluster.report(error)

    def _store(self, claim: Claim, end: float) -> None:
        """Stores a claimed generation, in a thread of its own, because a call of a driver cannot be cancelled."""
        attempt = _Attempt(self._cluster, self._destination, self._guard, self._history, claim, self._loop())
        attempt.is_last = self._leaving
        attempt.end = end
        if not start_thread("aggregator store", attempt.run):
            attempt.run()

        while not attempt.ended.wait(max(min(attempt.deadline, end) - now(), 0)):
            if now() >= min(attempt.deadline, end):
                attempt.error = attempt.error or TimeoutError("the database has not answered in time")
                self._overdue.append(attempt)
                break
        if attempt.error is None:
            return self.verdicts.note_match(claim.oldest)

        self.verdicts.note_error(attempt.error, claim.oldest)
        mismatch = isinstance(attempt.error, MismatchError)
        text = str(attempt.error) if mismatch else f"{type(attempt.error).__name__}: {attempt.error}"
        with suppress(PhononError, redis.RedisError):  # the next claim replaces this one anyway
            self._cluster.client.execute("REF.FAIL", self._cluster.schema.resource, claim.token, _sendable(text))
        kind = MismatchError if mismatch else PendingError
        raise kind(f"failed to store generation {claim.oldest}: {text}") from attempt.error


class _Attempt:
    """One attempt to store a generation. Once the claim is lost, the cluster refuses its commands."""

    def __init__(
        self, cluster: Cluster, destination: Destination, guard: Guard, history: History, claim: Claim, loop: Loop,
    ) -> None:
        self.claim = claim
        self.is_last = False
        self.end = float("inf")
        self.ended = Latch()
        self.error: Optional[BaseException] = None
        self.deadline = now() + destination.timeout
        self._cluster = cluster
        self._destination = destination
        self._guard = guard
        self._history = history
        self._wait = Waiter(loop, destination.timeout)

    def run(self) -> None:
        try:
            if self._destination.connect:
                self._store_guarded()
            else:
                self._store_unguarded()
        except BaseException as error:  # also SystemExit, which would end this thread silently
            self.error = self.error or error
        finally:
            self._wait.close()
            self.ended.set()

    def _store_guarded(self) -> None:
        with self._destination.transaction(self._cluster, self._wait) as transaction:
            positions = Writer(self._cluster, self._guard, self._history, self, transaction).run()
        self._done(positions if self.claim.positions is None else b"")

    def _done(self, positions: bytes = b"") -> None:
        try:
            self._cluster.call("AGG.DONE", self.claim.token, positions)
        except redis.ResponseError as error:
            if not is_reply(error, "NOCLAIM"):  # either an earlier attempt has succeeded, or the next claim repeats it
                raise

    def _store_unguarded(self) -> None:
        """Passes the same rows with an idempotency key in every attempt, so rejections wait for the end.

        The order is that of the keys' cells, because an idempotency key must stand for the same rows in every release.
        """
        cluster = self._cluster
        cluster.check_binding()
        store = self._destination.target
        prefix = f"{cluster.client.db}:{cluster.schema.name}:{self.claim.oldest}"
        split = {path.decode() for path in cluster.call("AGG.SPLIT", self.claim.token)}

        def write(page: Page, path: str) -> Optional[Exception]:
            if path in split:  # store might take them now, although it has stored a half under another key
                return PermanentError("an earlier attempt has halved these rows")
            if path and path[:-1] not in split:
                cluster.call("AGG.SPLIT", self.claim.token, path[:-1])
                split.add(path[:-1])
            self.renew()
            assert callable(store)
            try:
                self._wait(store(f"{prefix}:{path}" if path else prefix, cluster.schema.to_dicts(page)))
            except PermanentError as error:
                return error
            return None

        rejections = bisect(sorted((row for page in self.pages() for row in page), key=itemgetter(0)), write)
        if not rejections:
            return self._done()

        done = "AGG.DONE", cluster.schema.resource, self.claim.token, ""
        checked(checked(cluster.pipeline([("MULTI",), *self._commands(rejections), done, ("EXEC",)]))[-1])
        self._report(rejections)

    def pages(self) -> Iterator[Page]:
        cursor = b"0"
        while True:
            cursor, cells = self._cluster.call("AGG.READ", self.claim.token, cursor, *self._cluster.schema.columns)
            self.renew()
            yield self._cluster.schema.from_cells(cells)
            if cursor == b"0":
                return

    def renew(self) -> None:
        if self.error is not None:
            raise self.error
        self.deadline = now() + self._destination.timeout

    def pause(self, seconds: float) -> bool:
        if not self.is_last or now() + seconds + LEAVE_INTERVAL >= self.end:
            return False
        self.deadline = now() + seconds + self._destination.timeout
        time.sleep(seconds)
        return True

    def reject(self, rejections: Rejections) -> None:
        if rejections:
            checked(self._cluster.client.persist_all(self._commands(rejections)))
            self._report(rejections)

    def defer(self, rejections: Rejections) -> None:
        """Moves rows to the next generation."""
        if not rejections:
            return
        key, error = rejections[0]
        text = (f"{len(rejections)} rows of {self._cluster.schema.name} wait until the table is mended. The first has "
                f"the key {decode(key)!r:.200}: {type(error).__name__}: {error}")
        for start in range(0, len(rejections), DEFERRED_ROWS):
            keys = [key for key, _ in rejections[start:start + DEFERRED_ROWS]]
            self.renew()
            self._cluster.call("AGG.DEFER", self.claim.token, _sendable(text), *keys)
        report = PendingError(text)
        report.__cause__ = error
        self._cluster.report(report)

    def _commands(self, rejections: Rejections) -> List[Tuple[Any, ...]]:
        resource = self._cluster.schema.resource
        return [("AGG.REJECT", resource, self.claim.token, key, _sendable(f"{type(error).__name__}: {error}"))
                for key, error in rejections]

    def _report(self, rejections: Rejections) -> None:
        report = DeadLetterError(
            f"{len(rejections)} rejected rows of {self._cluster.schema.name} are dead letters, which "
            f"'phononctl records' lists. The first error: {rejections[0][1]}")
        report.__cause__ = rejections[0][1]
        self._cluster.report(report)


def _sendable(text: str) -> bytes:
    return text[:1024].encode("utf-8", "backslashreplace")
