"""Delivery tracks the progress of merging one update into its record.

An interrupt can abort a call anywhere. So each fact is recorded by a single assignment before the request that depends
on it is sent, and every step is idempotent. The next holder of the mutex resumes from the recorded state.
"""

import copy
import enum
import os
import time
from typing import TYPE_CHECKING, Any, Dict, Optional

from .claims import Mutex
from .completion import Job
from .exceptions import LostError
from .records import AUXILIARY_SUFFIXES, ESCAPE
from .reference import Reference

if TYPE_CHECKING:
    from .cache import LruCache
    from .outbox import Outbox
    from .update import Update


class Outcome(enum.Enum):
    MERGED = enum.auto()
    UNKNOWN = enum.auto()  # the receipt may have expired, so the update must not be sent again
    WITHDRAWN = enum.auto()  # the update must not be merged; its reference must still be released


class Delivery:
    def __init__(self, update: "Update", outbox: "Outbox") -> None:
        self.update = update
        self.outbox = outbox
        self.pid = update._pid
        self.mutex = Mutex()
        self.cache: Optional["LruCache"] = None
        self.key: Any = None  # the cache key
        self.resource: str = ""  # set by prepare
        self.acquiring = False  # whether a thread is acquiring the reference without the mutex, so that set can go on
        self.reference: Optional[Reference] = None  # its owner name is the idempotency key of the merge
        self.encoded = b""  # the update's encoding, fixed while it is frozen
        self.empty = False  # whether it holds no change, so that only its reference is released
        self.snapshot: Optional[Dict[str, Any]] = None  # the encoded state, if the update was forced to expire
        self.split = False  # whether the last attempt had the option SPLIT
        # The earliest time at which an attempt with unknown outcome may have been applied; None if there is none.
        self.in_doubt_since: Optional[float] = None
        self.fallback = False  # whether the attempt used the MULTI fallback instead of REF.MERGE
        self.outcome: Optional[Outcome] = None
        self.released: bool = False  # whether the cluster has released the reference
        self.job: Optional[Job] = None  # set if the released reference was the last one
        self.known_failures = 0  # those of a job that an earlier delivery has created, before this one shared it
        self.size = 0  # an estimate of the encoding's size
        self.finished = False  # whether only the job, if any, remains
        self.merge_only = False  # set while a flush that does not wait for execute calls an overridden end_session
        self.retry_at = 0.0  # no background retry before this time
        self.reported: Optional[BaseException] = None  # the last error given to the cache's on_error
        self.raised = False  # whether its error has been raised to a caller
        self.expiry_raised = False  # whether a caller has been told that a receipt has expired, since its own did

    @property
    def frozen(self) -> bool:
        """Whether the update may already be merged. If so, neither it nor its owner name may change."""
        return self.outcome is None and self.in_doubt_since is not None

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
            self.reference = Reference.prepared(self.outbox.session, self.resource)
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
        self.empty = self.update._is_empty()
        self.encoded = b"" if self.empty else self.update._to_payload()
        if self.update._forced:
            self.snapshot = copy.deepcopy(self.update.__getstate__())

    def pinned(self) -> bool:
        """Whether the takeover could not execute the record as this update would."""
        return not self.outbox.recover or self.update._has_local_attributes()

    def move_to(self, other: "Update") -> None:
        """Moves the delivery to the Process of another update. It keeps its owner name, and thus any receipt."""
        self.update._process, self.update._given_process = other._process, other._given_process
        if self.reference is not None:
            self.reference.session = other._process._session
        other._process._outbox.add(self)
        self.outbox = other._process._outbox

    def withdraw(self) -> None:
        """Abandons the update, unless it may already be merged."""
        if self.outcome is None and not self.frozen:
            self.outbox.activate(self)
            self.outcome = Outcome.WITHDRAWN

    def record_release(self, reply: Any) -> None:
        """Records a reply of REF.RELEASE."""
        assert self.reference is not None
        reference, update = self.reference, self.update
        merged = self.outcome is not Outcome.WITHDRAWN and not self.empty
        job = Job.after_release(reference.resource, reference.owner, reply,
                                reference.held.lease if reference.held else None, update._select_older,
                                update._handler() if merged else None)
        if job is None and self.split and reply is not None:  # it has still ended the generation before its own
            job = Job(reference.resource, reference.owner, update._select_older)
            job.generation, job.types = reply[3] - 1, ("",)
        if job is not None:
            job.origin, job.insists, job.split = self, merged, self.split
            if job.types:
                job.types += (update._kind().type,)
        self.job = job
        self.released = True


Failures = Dict[Delivery, BaseException]
