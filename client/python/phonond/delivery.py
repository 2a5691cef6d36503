"""Delivery is the state of one update on its way into a record.

An interrupt can end a call anywhere. So each fact is recorded by one assignment before the request that depends on it
is sent, and every step can be repeated. Whoever holds the mutex next continues from the recorded state.
"""

import enum
import os
from typing import TYPE_CHECKING, Any, Dict, Optional

from .claims import Mutex
from .completion import Job
from .exceptions import LostError
from .reference import Reference

if TYPE_CHECKING:
    from .cache import LruCache
    from .outbox import Outbox
    from .update import Update


class Outcome(enum.Enum):
    MERGED = enum.auto()
    UNKNOWN = enum.auto()  # the receipt may have expired, so the update must not be sent again
    WITHDRAWN = enum.auto()  # it is not to be merged, and its reference is to be released


class Delivery:
    def __init__(self, update: "Update", outbox: "Outbox") -> None:
        self.update = update
        self.outbox = outbox
        self.pid = update._pid
        self.mutex = Mutex()
        self.cache: Optional["LruCache"] = None
        self.key: Any = None  # in the cache
        self.reference: Optional[Reference] = None  # its owner name is the idempotency key of the merge
        self.encoded = b""  # the update when it was frozen
        # While an attempt may have been applied: the earliest time at which it may have been, else None.
        self.in_doubt_since: Optional[float] = None
        self.fallback = False  # whether that attempt was a transaction instead of REF.MERGE
        self.outcome: Optional[Outcome] = None
        self.released = False  # whether the cluster has released the reference
        self.job: Optional[Job] = None  # if the reference was the last one
        self.finished = False
        self.retry_at = 0.0  # background work skips it until then
        self.reported: Optional[Exception] = None  # the last error given to the cache's on_error
        self.raised = False  # whether a call has raised an error about it

    @property
    def frozen(self) -> bool:
        """Whether the update may have been merged, so that neither it nor its owner name may change."""
        return self.outcome is None and self.in_doubt_since is not None

    def check_process(self) -> None:
        if self.pid != os.getpid():
            raise LostError(f"{self.update.resource_id} belongs to the process from which this one was forked")

    def prepare(self) -> Reference:
        """Returns the reference, which may not be acquired yet."""
        self.check_process()
        if self.reference is None or self.reference.released and not self.frozen:
            self.outbox.session.client.check_key(self.update.resource_id)
            self.outbox.add(self)
            self.reference = Reference.prepared(self.outbox.session, self.update.resource_id)
        return self.reference

    def move_to(self, other: "Update") -> None:
        """Continues in the process of another update. The owner name stays, and with it a receipt."""
        self.update._process, self.update._given_process = other._process, other._given_process
        if self.reference is not None:
            self.reference.session = other._process._session
        other._process._outbox.add(self)
        self.outbox = other._process._outbox

    def withdraw(self) -> None:
        """Gives up an update that is known not to be merged."""
        if self.outcome is None and not self.frozen:
            self.outbox.activate(self)
            self.outcome = Outcome.WITHDRAWN

    def record_release(self, reply: Any) -> None:
        """Records a reply of REF.RELEASE."""
        assert self.reference is not None
        held = self.reference.held
        own = self.update._execute if self.outcome is not Outcome.WITHDRAWN else None
        self.job = Job.after_release(
            self.reference.resource, self.reference.owner, reply, held.lease if held else None,
            self.update._select_older, own)
        self.released = True


Failures = Dict[Delivery, Exception]
