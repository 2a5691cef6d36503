"""Delivery tracks the progress of merging one update into its record.

An interrupt can abort a call anywhere. So each fact is recorded by a single assignment before the request that depends
on it is sent, and every step is idempotent. The next holder of the mutex resumes from the recorded state.
"""

import copy
import enum
import os
import threading
import time
from typing import Any, Dict, List, NamedTuple, Optional, Protocol, Sequence, cast

from ...exceptions import EncodingError, LostError
from ...reference import Reference
from ..jobs.job import Handler, Job, Purpose
from ..jobs.scheduler import Scheduler
from ..records.records import AUXILIARY_SUFFIXES, ESCAPE, Classes
from ..runtime.claims import Claim, Mutex
from ..runtime.clock import now
from ..sessions.session import Session
from ..transport import replies
from .parts import Part, Parts, joined, snapshot


class Goal(enum.Enum):
    """What a flush waits for."""

    TRY = enum.auto()  # one attempt to merge the updates that no other thread is working on
    MERGE = enum.auto()  # until all are merged
    ATTEMPT = enum.auto()  # also for one attempt to store each record that can be claimed at once
    CLOSE = enum.auto()  # also for other executors and short backoffs
    STORE = enum.auto()  # also for long backoffs


class Outcome(enum.Enum):
    MERGED = enum.auto()
    UNKNOWN = enum.auto()  # the receipt may have expired, so the update must not be sent again
    WITHDRAWN = enum.auto()  # the update must not be merged; its reference must still be released


class Stored(NamedTuple):
    """A record as last seen in the cluster."""

    payload: Optional[bytes]
    type: str
    queued: bool  # whether it is a completion, into which the update coalesces


class Change(Part, Protocol):
    """An Update on its way into the cluster."""

    collection: str
    soft_session: float
    hard_session: float
    _began: float
    _touched: float
    _pid: int
    _block: bool
    _forced: bool

    # When it is flushed
    def is_expired(self) -> bool: ...
    def end_session(self) -> None: ...
    def _ends_itself(self) -> bool: ...
    def _has_checkpoints(self) -> bool: ...

    # How it is merged
    def _unshare(self) -> None: ...
    def _max_age_ms(self) -> int: ...
    def _complete_option(self) -> List[str]: ...

    # Who executes its record
    def _prefix(self) -> str: ...
    def _register(self, classes: Optional[Classes]) -> None: ...
    def _handler(self) -> Handler: ...
    def _select_older(self, kind: str) -> Optional[Handler]: ...


class Sender(Protocol):
    """Tracks and flushes the deliveries of a process. Outbox implements it."""

    session: Session
    scheduler: Scheduler
    recover: bool

    def add(self, delivery: "Delivery") -> None: ...
    def activate(self, delivery: "Delivery") -> None: ...
    def flush(self, deliveries: Sequence["Delivery"], goal: Goal) -> "Failures": ...


class Cache(Protocol):
    """The part of LruCache that a flush calls back."""

    _mu: "threading.RLock"

    def _share_flush(self, deliveries: Sequence["Delivery"]) -> None: ...
    def _remove(self, delivery: "Delivery") -> None: ...
    def _report(self, delivery: "Delivery", error: BaseException) -> None: ...


class Delivery:
    """It is frozen while an attempt is in doubt, then gets an outcome, and is finished when the outbox forgets it."""

    # Checkpoints. These are defaults, which short-lived deliveries never change.
    changed_at: Optional[float] = None  # when the oldest change was made that no checkpoint has taken
    queued = False  # whether it awaits a checkpoint
    parts: Optional[Parts] = None  # set once a checkpoint has taken changes
    partly_merged = False  # whether those may be in the cluster
    written: Optional[Stored] = None  # what the last checkpoint has written, unless that is large
    lost_change: Optional[Exception] = None  # an error for the next flush to raise
    # Older changes, which must be merged first: a part, or a delivery that set has replaced while it was being merged.
    previous: Optional["Delivery"] = None
    whole: Optional["Delivery"] = None  # for a part, the delivery that it was taken from
    must_join = False  # whether it should rather fail than start a record of its own

    unshared = False  # whether the update has containers of its own. Until then, the program's variables refer to them
    ending: Optional[Mutex] = None  # held around an overridden end_session, which may take the other mutex

    def __init__(self, update: Change, outbox: Sender) -> None:
        self.update = update
        self.outbox = outbox
        self.pid = update._pid
        self.mutex = Mutex()
        self.cache: Optional[Cache] = None
        self.key: Any = None  # the cache key
        self.size = 0  # an estimate of the encoding's size

        # The reference
        self.resource: str = ""  # set by prepare
        self.acquiring = False  # whether a thread is acquiring the reference without the mutex, so that set can go on
        self.reference: Optional[Reference] = None  # its owner name is the idempotency key of the merge

        # The attempt
        self.sending = False  # whether the holder of the mutex is merging it
        self.change = update  # the update, or what checkpoints have left of it
        self.encoded = b""  # the encoding of the change, fixed while it is frozen
        self.empty = False  # whether it holds no change, so that only its reference is released
        self.snapshot: Optional[Dict[str, Any]] = None  # the encoded state, if the update was forced to expire
        self.split = False  # whether the last attempt had the option SPLIT
        # The earliest time at which an attempt with unknown outcome may have been applied; None if there is none.
        self.in_doubt_since: Optional[float] = None
        self.merge_only = False  # set while a flush that does not wait for execute calls an overridden end_session

        # The result
        self.outcome: Optional[Outcome] = None
        self.released: bool = False  # whether the cluster has released the reference
        self.job: Optional[Job] = None  # set if the released reference was the last one
        self.known_failures = 0  # those of a job that an earlier delivery has created, before this one shared it
        self.finished = False  # whether only the job, if any, remains

        # Errors
        self.retry_at = 0.0  # no background retry before this time
        self.reported: Optional[BaseException] = None  # the last error given to the cache's on_error
        self.raised = False  # whether its error has been raised to a caller
        self.expiry_raised = False  # whether a caller has been told that a receipt has expired, since its own did

    @property
    def frozen(self) -> bool:
        """Whether the update may already be merged. If so, neither it nor its owner name may change."""
        return self.outcome is None and self.in_doubt_since is not None

    def leaving(self) -> bool:
        """Whether it takes no changes until the cluster has answered."""
        return self.frozen or self.sending and self.mutex.taken()

    def begin_ending(self, outer: Claim) -> bool:
        """Reserves the update for its overridden end_session, which may store it as it is."""
        claim = Claim()
        with claim.running:
            if not self.mutex.take(claim):
                return False
            if self.ending is None:
                self.ending = Mutex()
            return self.ending.take(outer)

    def ending_elsewhere(self) -> bool:
        return self.ending is not None and self.ending.taken() and not self.ending.taken_by_caller()

    def check_process(self) -> None:
        if self.pid != os.getpid():
            raise LostError(f"{self.update.resource_id} belongs to the parent process and cannot be used after fork")

    def prepare(self) -> Reference:
        """Returns the reference, creating it if needed, without acquiring it."""
        if self.reference is None or self.reference.released and not self.frozen:
            self.check_process()
            self.resource = self.update.resource_id
            self.outbox.session.client.check_key(self.resource)
            self.outbox.add(self)
            self.reference = Reference._prepared(self.outbox.session, self.resource)
        return self.reference

    def escape(self) -> bool:
        """Renames a resource whose keys belong to different groups. Returns False if that cannot help."""
        if self.frozen or self.reference is None or not self.resource.endswith(AUXILIARY_SUFFIXES):
            return False
        self.update.resource_id = self.resource + ESCAPE
        self.reference = None
        return True

    def await_acquisition(self) -> None:
        while self.acquiring:
            time.sleep(0.001)

    def encode(self) -> None:
        """Captures the change that the next attempt merges."""
        change = self.remainder()
        self.change = self.update if change is None else change
        self.empty = change is None
        self.encoded = b"" if change is None else change._to_payload()
        if self.update._forced:
            self.snapshot = copy.deepcopy(self.update.__getstate__())

    # Checkpoints. The methods that change the state need the mutex.

    def add(self, change: Change) -> None:
        """Merges a change into the update."""
        if change is self.update:  # the application has changed the object itself
            self.show()
            lost, self.lost_change = self.lost_change, None
            if lost is not None:
                raise lost
            return

        change._unshare()
        if self.parts is None:
            self._refresh(change)
        else:
            self.parts = self.parts.added(self.update, change)
            if self.update._kind().merges_in_loop:  # get could not await the merge
                self.show()

    def unshare(self) -> None:
        if not self.unshared:
            self.update._unshare()
            self.unshared = True

    def _refresh(self, change: Part) -> None:
        self.unshare()
        self.outbox.session.call(self.update.refresh, change)

    def _settle(self, parts: Parts) -> Parts:
        parts, lost = parts.settled(self.update)
        if lost:
            self.lost_change = EncodingError(f"{self.update.resource_id} was changed in place after a checkpoint had "
                                             "merged it, and the change is not merged: put it into a new update")
        self.parts = parts
        return parts

    def show(self) -> None:
        """Brings the application's object up to date."""
        parts = None if self.parts is None else self._settle(self.parts)
        if parts is not None and parts.unshown is not None:
            touched = self.update._touched
            self.parts = Parts(None, unsent=parts.unsent)
            self._refresh(parts.unshown)
            self.parts = Parts(snapshot(self.update), unsent=parts.unsent)
            self.update._touched = touched

    def remainder(self) -> Optional[Change]:
        """Returns the changes that no checkpoint has taken, if any."""
        self.show()
        if self.parts is not None:
            return cast(Optional[Change], self.parts.unsent)
        return None if self.update._is_empty() else self.update

    def take_part(self) -> None:
        """Moves the changes into a new previous, unless the delivery or its previous is being merged."""
        if self.outcome is not None or self.frozen or self.unmerged_previous() or not self.update._has_checkpoints():
            return
        if self.parts is not None:
            parts = self._settle(self.parts)
        elif self.update._is_empty():
            parts = Parts(None)
        else:
            first = self.update._copy()  # the application may change the object at any time
            parts = Parts(snapshot(first), unsent=first)

        if parts.unsent is not None:
            part = Delivery(cast(Change, parts.unsent), self.outbox)
            part.cache, part.key, part.whole, part.must_join = self.cache, self.key, self, True
            part.changed_at = self.changed_at or now()
            part.prepare()
            self.previous, self.parts = part, parts._replace(unsent=None)
        self.changed_at = None

    def unmerged_previous(self) -> Optional["Delivery"]:
        previous = self.previous
        return previous if previous is not None and previous.outcome is None else None

    def oldest_change(self) -> Optional[float]:
        """Returns when the oldest change was made that is not known to be merged, if there is one."""
        previous = self.unmerged_previous()
        return (previous and previous.changed_at) or (self.changed_at if self.outcome is None else None)

    def is_safe(self) -> bool:
        """Whether checkpoints have merged all its changes."""
        return self.parts is not None and self.parts.unsent is None and self.oldest_change() is None

    def unmerged(self) -> List[Change]:
        """Returns the changes that are certainly not merged, as one update if possible. Call show first."""
        previous = self.unmerged_previous()
        if self.outcome is not None or self.frozen:
            return []
        only_copies = previous is None or previous.whole is self and not previous.frozen
        if only_copies and (self.parts is None or not self.partly_merged):
            return [self.update]

        older = [] if previous is None else previous.unmerged()
        newer = self.update if self.parts is None else cast(Optional[Change], self.parts.unsent)
        if older and not self.update._kind().merges_in_loop:
            older, newer = [], joined(older[0], newer)
        return older + ([] if newer is None else [newer])

    # The outcome

    def pinned(self) -> bool:
        """Whether the takeover could not execute the record as this update would."""
        return not self.outbox.recover or self.update._has_local_attributes()

    def move_to(self, outbox: Sender) -> None:
        """Moves the delivery to another Process. It keeps its owner name, and thus any receipt."""
        if (previous := self.unmerged_previous()) is not None:
            previous.move_to(outbox)
        if self.reference is not None:
            self.reference._session = outbox.session
        outbox.add(self)
        self.outbox = outbox

    def withdraw(self) -> None:
        """Abandons the update, unless it may already be merged."""
        if self.outcome is None and not self.frozen:
            self.outbox.activate(self)
            self.outcome = Outcome.WITHDRAWN

    def record_release(self, reply: Any) -> None:
        """Records a reply of REF.RELEASE."""
        assert self.reference is not None
        reference = self.reference
        update = (self.whole or self).update
        merged = self.outcome is not Outcome.WITHDRAWN and (self.partly_merged or not self.empty)
        lease = reference._held.lease if reference._held else None
        # A release does not tell the type of the record.
        is_own = not self.empty or reply is not None and self._has_written(replies.payload(reply[5]))
        handler = update._handler() if merged and is_own else None
        purpose = Purpose.MERGE if merged else Purpose.RELEASE
        select = update._select_older

        job = Job.after_release(purpose, reference.resource, reference.owner, reply, lease, select, handler)
        if job is None and self.split and reply is not None:  # it has still ended the generation before its own
            job = Job(purpose, reference.resource, reference.owner, select)
            job.generation = reply[3] - 1
            job.types = ("",)

        if job is not None:
            job.origin = self
            job.split = self.split
            if job.types:
                job.types += (update._kind().type,)
        self.job = job
        self.released = True

    def _has_written(self, payload: Optional[bytes]) -> bool:
        written = self.written
        return written is not None and written.payload == payload and self.update._kind().accepts(written.type)


Failures = Dict[Delivery, BaseException]
