"""Merges updates into their records exactly once, with pipelined REF.MERGE commands.

REF.MERGE atomically stores a payload, releases the reference and writes a receipt. A retry with the same owner name
gets the receipt, so after a lost reply the same update is resent until the cluster replies.
"""

import hashlib
import logging
from typing import Any, Dict, List, Optional, Sequence, Tuple

from ...exceptions import (
    BackPressureError, NotAcquiredError, NotAppliedError, PhononError, ReentrantCallError, TooLargeError,
    UnknownOutcomeError)
from ...reference import _acquire_references
from ..jobs.executor import Executor
from ..records import payloads
from ..runtime.clock import Backoff, now, valid_for
from ..sessions.session import Session
from ..transport import replies
from ..transport.link import TRANSIENT, Command
from .delivery import Delivery, Failures, Outcome, Stored
from .recordlocks import locked

logger = logging.getLogger("phonond")

# Maximum number of deliveries per pipeline.
BATCH = 1000

# A pipeline is sent once its payloads reach this size, in bytes.
PIPELINE_BYTES = 2 << 20

# An update that has lost this many races, over at least this many seconds, starts a record of its own. A worker that is
# farther from the cluster than its rivals might never win.
MAX_CONFLICTS, CONFLICT_TIME = 3, 1.0

# A delivery remembers a payload of up to this many bytes that a checkpoint has written, which saves a round trip.
MAX_REMEMBERED = 4096

# How long after hard_session the cluster finishes a record for a checkpoint, in ms. The entry's own flush should come
# first, or its last changes would cost another write. It is late by up to a quarter of that time, and five seconds.
SLACK_MS, LONGEST_SLACK_MS = 2000, 7000

_NO_RECORD = Stored(payload=None, type="", queued=False)


class CannotJoinError(PhononError):
    """A checkpoint would have to start a record of its own. The flush of its entry may do so."""


def acquire(session: Session, deliveries: Sequence[Delivery]) -> None:
    """Acquires the deliveries' missing references, or raises the first error."""
    for each in deliveries:
        each.check_process()
    backoff = Backoff(session.wait_limit, 0.001, 0.05)
    while todo := [each for each in deliveries if each.prepare().lost]:
        failures: Failures = {}
        with locked(session, todo, failures) as ready:
            for each, error in zip(ready, _acquire_all(session, ready)):
                if error is not None:
                    failures[each] = _typed(each, error)
        if failures:
            raise next(iter(failures.values()))
        if len(ready) < len(todo) and not backoff.sleep():
            raise NotAcquiredError(f"another client holds {todo[0].update.resource_id}.lock")


def _acquire_all(session: Session, deliveries: Sequence[Delivery]) -> List[Optional[Exception]]:
    """Returns the error of each acquisition. It renames the resources whose keys span groups."""
    errors = dict(zip(deliveries, _acquire_references(session, [each.prepare() for each in deliveries])))
    renamed = [each for each, error in errors.items() if _spans_groups(error) and each.escape()]
    if renamed:
        errors.update(zip(renamed, _acquire_references(session, [each.prepare() for each in renamed])))
    return [errors[each] for each in deliveries]


def _spans_groups(error: Optional[Exception]) -> bool:
    return error is not None and (str(error).startswith("CROSSSLOT") or "CrossSlot" in type(error).__name__)


class Batch:
    """Merges deliveries whose mutexes the caller holds.

    Errors that affect one delivery are recorded in failures. Cluster-wide errors are raised.
    """

    def __init__(self, session: Session, executor: Executor, failures: Failures) -> None:
        self._session = session
        self._executor = executor
        self._client = session.client
        self._failures = failures
        self._stored: Dict[Delivery, Stored] = {}
        self._conflicts: Dict[Delivery, List[float]] = {}  # when each was told of a changed record
        self._transient: Optional[Exception] = None
        # The maximum pipeline length. It shrinks after a broken connection: each reply may carry a record, and a node
        # disconnects a client with too many unread replies.
        self._window = BATCH

    def run(self, deliveries: Sequence[Delivery]) -> None:
        """Retries until each delivery has an outcome or a failure."""
        outage = Backoff(self._client.timeout)
        urgent = all(each.must_join for each in deliveries)  # the next checkpoints must not wait long
        conflicts = Backoff(CONFLICT_TIME if urgent else self._session.wait_limit, 0.001, 0.05)
        self._encode(deliveries)

        while todo := self._pending(deliveries):
            self._transient = None
            with locked(self._session, todo, self._failures) as ready:
                for _ in range(2):  # the first attempt assumes that there is no record yet
                    if self._transient is None:
                        self._attempt(self._pending(ready))

            left = self._pending(todo)
            if len(left) < len(todo):
                outage.reset()
                conflicts.reset()
            elif self._transient is not None:
                if not outage.sleep():
                    raise self._transient
            elif not conflicts.sleep():
                self._give_up(left, ready)

    def _encode(self, deliveries: Sequence[Delivery]) -> None:
        """Fixes what each delivery sends, and under which owner name."""
        for each in deliveries:
            try:
                each.check_process()
                if not each.frozen:
                    each.encode()
                if (written := (each.whole or each).written) is not None:
                    self._stored[each] = written
                self._session.remember(each.prepare().owner)  # the delivery may come from a closed Process
            except ReentrantCallError:
                raise
            except Exception as error:
                self._failures[each] = error

    def _give_up(self, deliveries: List[Delivery], attempted: List[Delivery]) -> None:
        for each in deliveries:
            name = each.update.resource_id
            if each in attempted:
                self._failures[each] = NotAppliedError(f"too many merge conflicts on {name}")
            else:
                self._failures[each] = NotAcquiredError(f"another client holds {name}.lock")

    def _pending(self, deliveries: Sequence[Delivery]) -> List[Delivery]:
        return [each for each in deliveries if each.outcome is None and each not in self._failures]

    def _attempt(self, deliveries: List[Delivery]) -> None:
        if not deliveries:
            return
        self._acquire(deliveries)

        pipeline: List[Tuple[Delivery, Command]] = []
        size = 0
        room = self._executor.room()
        for each in self._pending(deliveries):
            if self._transient is not None:
                return

            if each.empty:
                pipeline.append((each, _release(each, may_claim=room > 0)))
                room -= 1
            elif command := self._command(each, may_claim=room > 0):
                pipeline.append((each, command))
                size += len(command[4])
                room -= 1

            if size >= PIPELINE_BYTES or len(pipeline) >= self._window:
                self._send(pipeline)
                pipeline = []
                size = 0
        self._send(pipeline)

    def _command(self, delivery: Delivery, may_claim: bool) -> Optional[Command]:
        """Returns the REF.MERGE for a delivery, or None after recording a failure."""
        update = delivery.change
        stored, kind, _ = self._stored.get(delivery, _NO_RECORD)
        coalesces = not _has_phonon_encoding(update)  # then a split may also skip the comparison

        split = False
        payload = self._payload(delivery, stored, kind)
        if payload is not None and coalesces and self._starves(delivery):
            if delivery.must_join:
                self._failures[delivery] = CannotJoinError(f"too many merge conflicts on {delivery.resource}")
                return None
            payload = self._payload(delivery, None)
            split = True

        if payload is None:
            if not self._may_split(delivery, stored):
                return None
            error = self._failures.pop(delivery)
            if not isinstance(error, payloads.OtherTypeError):  # which has its own warning
                logger.warning("starting a new generation: %s", error)
            payload = delivery.encoded
            split = True
        delivery.split = split or delivery.split and delivery.frozen

        digest = "*" if split and coalesces else _digest(stored)
        command: List[Any] = [
            b"REF.MERGE", delivery.resource, delivery.prepare().owner, digest, payload,
            *update._kind().type_option, *_deadline_options(delivery)]
        if not may_claim:
            command.append(b"NOCLAIM")
        if split:
            command.append(b"SPLIT")
        if coalesces:
            command.append(b"COALESCE")
        return tuple(command)

    def _may_split(self, delivery: Delivery, stored: Optional[bytes]) -> bool:
        """Whether a delivery that has failed is to start a record of its own."""
        if not self._succeeds_alone(delivery, stored):
            return False
        if delivery.must_join and not delivery.split:
            self._failures[delivery] = CannotJoinError(str(self._failures[delivery]))
            return False
        return True

    def _succeeds_alone(self, delivery: Delivery, stored: Optional[bytes]) -> bool:
        """Whether a delivery has failed only because of the stored record, so that a new generation would take it."""
        error = self._failures[delivery]
        if isinstance(error, TooLargeError):
            return stored is not None and len(delivery.encoded) <= self._client.accepted_size
        return isinstance(error, payloads.UnmergeableError)

    def _starves(self, delivery: Delivery) -> bool:
        seen = self._conflicts.get(delivery, [])  # the first only reveals that there is a record
        return len(seen) > MAX_CONFLICTS and now() - seen[0] >= CONFLICT_TIME

    def _acquire(self, deliveries: List[Delivery]) -> None:
        """Acquires the missing references. That of a part's whole keeps the part from ending the generation."""
        missing = [(each, holder) for each in deliveries for holder in (each.whole, each)
                   if holder is not None and holder.outcome is None and _needs_reference(holder)]
        for (each, _), error in zip(missing, _acquire_all(self._session, [holder for _, holder in missing])):
            if error is not None and not str(error).startswith("MERGED"):  # on MERGED, REF.MERGE returns the receipt
                self._failures[each] = _typed(each, error)

    def _payload(self, delivery: Delivery, stored: Optional[bytes], kind: str = "") -> Optional[bytes]:
        """Returns the stored record with the update merged in, or None after recording a failure."""
        try:
            payload = delivery.encoded
            if stored is not None:
                is_older = self._stored.get(delivery, _NO_RECORD).queued or (delivery.whole or delivery).partly_merged
                payload = payloads.merged(delivery.change, payload, stored, kind, is_older)
            self._client.check_size(delivery.resource, len(payload))
            return payload
        except ReentrantCallError:
            raise
        except Exception as error:
            self._failures[delivery] = error
            return None

    def _send(self, pipeline: List[Tuple[Delivery, Command]]) -> None:
        if not pipeline:
            return
        try:
            with self._client.link() as link:
                sent = now()
                earlier = [_freeze(each, sent) for each, _ in pipeline]
                found = link.pipeline([command for _, command in pipeline])
        except NotAppliedError as error:  # no node accepts a connection
            self._transient = error
            return

        if isinstance(found[-1], UnknownOutcomeError):
            self._window = max(self._window // 4, 1)
        for (each, command), before, reply in zip(pipeline, earlier, found):
            if each.empty and not isinstance(reply, Exception):
                reply = ["merged", *(reply or ())]
            self._handle(each, command, before, sent, reply)

    def _handle(self, delivery: Delivery, command: Command, before: Optional[float], sent: float, reply: Any) -> None:
        """Records the reply to an attempt. before is the delivery's in_doubt_since before that attempt."""
        if isinstance(reply, Exception):
            self._handle_error(delivery, before, reply)
            return

        status = replies.text(reply[0])
        if status == "merged":
            self._note_checkpoint(delivery, None if delivery.empty else command[4])
            delivery.record_release(reply[1:] or None)
            if delivery.whole is not None and reply[1] == 0:  # no reference is left
                delivery.whole.prepare()._missing = True
            delivery.outcome = Outcome.MERGED
            return
        if status == "noref" and _receipt_may_have_expired(before, lifetime_ms=reply[1]):
            self._note_checkpoint(delivery, None)
            delivery.outcome = Outcome.UNKNOWN
            self._failures[delivery] = expired(delivery)
            return

        # Not merged yet. An earlier attempt may still arrive, but its receipt would be newer than this request.
        delivery.in_doubt_since = None if before is None else sent
        if status == "noref":
            delivery.prepare()._missing = True
        else:
            self._conflicts.setdefault(delivery, []).append(now())
            self._stored[delivery] = Stored(
                payload=replies.payload(reply[1]),
                type=replies.text(reply[2]) if len(reply) > 2 else "",
                queued=len(reply) > 3)

    def _note_checkpoint(self, part: Delivery, payload: Optional[bytes]) -> None:
        """Records that a part may be in the cluster. payload is the record that it has written, if that is known."""
        if (whole := part.whole) is not None:
            kind = part.change._kind()
            whole.partly_merged = True
            whole.written = None
            if payload is not None and len(payload) <= MAX_REMEMBERED:
                queued = self._stored.get(part, _NO_RECORD).queued
                whole.written = Stored(payload, kind.type if kind.type_option else "", queued)

    def _handle_error(self, delivery: Delivery, before: Optional[float], error: Exception) -> None:
        if not isinstance(error, UnknownOutcomeError):
            delivery.in_doubt_since = before  # an error reply says nothing about earlier attempts
        if isinstance(error, TRANSIENT):
            self._transient = error
        else:
            self._failures[delivery] = _typed(delivery, error)


def _release(delivery: Delivery, may_claim: bool) -> Command:
    """Returns the command for a delivery without a change."""
    options = delivery.update._complete_option()
    # Behind a backlog, DEFER keeps the completions without a payload from piling up.
    backlog = not may_claim or delivery.written is not None and delivery.written.queued
    if not options and delivery.partly_merged and backlog:
        options = ["DEFER"]
    return "REF.RELEASE", delivery.resource, delivery.prepare().owner, *options


def _deadline_options(delivery: Delivery) -> List[Any]:
    if delivery.whole is None:
        return [*delivery.update._complete_option(), b"MAXAGE", delivery.update._max_age_ms()]
    update = delivery.whole.update
    slack = min(SLACK_MS + min(update.hard_session, update.soft_session) * 1000 / 4, LONGEST_SLACK_MS)
    return [b"MAXAGE", update._max_age_ms() + int(slack)]


def _has_phonon_encoding(update: payloads.Record) -> bool:
    return update.pickled or update._writes_itself()


def _needs_reference(delivery: Delivery) -> bool:
    """A frozen update's receipt may have expired, so it gets a new reference only after a "noref"."""
    reference = delivery.prepare()
    return reference._missing or not delivery.frozen and reference.lost


def _receipt_may_have_expired(in_doubt_since: Optional[float], lifetime_ms: int) -> bool:
    return in_doubt_since is not None and now() - in_doubt_since >= valid_for(lifetime_ms / 1000)


def _digest(stored: Optional[bytes]) -> str:
    """Returns the argument by which REF.MERGE checks that the record is unchanged."""
    return "" if stored is None else hashlib.sha256(stored).hexdigest()


def _freeze(delivery: Delivery, sent: float) -> Optional[float]:
    """Records an attempt before it is sent, and returns the previous in_doubt_since."""
    before = delivery.in_doubt_since
    delivery.outbox.activate(delivery)
    delivery.prepare()._missing = False
    if before is None:
        delivery.in_doubt_since = sent
    return before


def _typed(delivery: Delivery, reply: Exception) -> Exception:
    """Converts the refusal of a backlogged resource to a BackPressureError, unless the update may be merged."""
    if not replies.is_queue_full(reply) or delivery.frozen:
        return reply
    error = BackPressureError(f"{delivery.resource} takes no updates until its older records are stored: {reply}")
    error.__cause__ = reply
    return error


def expired(delivery: Delivery) -> UnknownOutcomeError:
    return UnknownOutcomeError(
        f"{delivery.update.resource_id} may have been merged, but its receipt has expired: not retrying")
