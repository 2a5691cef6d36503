"""The state of the work on completions.

A Job executes the completions of one resource, oldest first, and a Task is its claim on one of them. Each step is
idempotent and recorded by a single assignment, so any thread can resume an interrupted job.
"""

import enum
import os
from typing import Any, Callable, List, NamedTuple, Optional, Protocol, Tuple

from ... import completion
from ...completion import Complete, Completion
from ..runtime.claims import Claim, Mutex
from ..runtime.clock import now
from ..sessions.lease import Lease

# From this many crashes, a record is claimed and executed alone. A crash counts against every claim of the session, so
# a single one is usually a killed worker's, whose thousands of records must not be taken over one by one.
SUSPECT_CRASHES = 2


class Policy:
    """How the completions of one Update class, or of one callback, are executed."""

    def __init__(self, store: Callable[[List[Any]], object]) -> None:
        self.store = store  # takes up to batch_size results of Handler.load
        self.batch_size = 1
        self.timeout: Optional[float] = completion.EXECUTE_TIMEOUT
        self.max_attempts: Optional[int] = None
        self.in_caller = False  # whether an explicit flush calls store in its own thread, as phonon does
        self.stored_at = float("-inf")  # when store last succeeded


class Handler(NamedTuple):
    policy: Policy
    load: Callable[[Completion], Any]  # returns an item for policy.store, or None if there is nothing to store


def callback_handler(complete: Complete) -> Handler:
    return Handler(Policy(lambda items: complete(items[0])), lambda done: done)


# Maps a record type ("" if untyped) to its handler. None leaves the completion to other processes.
Select = Callable[[str], Optional[Handler]]


class Verdict(enum.Enum):
    STORED = enum.auto()
    FAILED = enum.auto()
    DECLINED = enum.auto()  # the record belongs to another application
    RETURNED = enum.auto()  # the attempt was cancelled, or never began


class Result(NamedTuple):
    verdict: Verdict
    error: Optional[BaseException]
    at: float


class Execution(Protocol):
    """A call of the handler for one or more tasks. Run implements it."""

    tasks: List["Task"]
    policy: Policy
    cancellable: bool

    def active(self) -> bool: ...
    def overdue(self, at: float) -> bool: ...


class Task:
    """The exclusive right to execute a completion. It expires with the lease."""

    blameless = False  # whether its failure proves nothing: other records may be the cause, or the call still runs

    def __init__(
        self, done: Completion, lease: Lease, handler: Optional[Handler], alone: bool = False, attempts: int = 0,
    ) -> None:
        self.done = done
        self.lease = lease
        self.handler = handler
        self.alone = alone  # whether it must not be part of a batch
        self.attempts = attempts  # the failed ones before this task
        self.mutex = Mutex()  # held while it runs
        self.queued_at: Optional[float] = None
        self.run: Optional[Execution] = None
        self.results: List[Result] = []  # only the first counts: a late handler races with its deadline
        if handler is None:
            self.finish(Verdict.DECLINED)

    def finish(self, verdict: Verdict, error: Optional[BaseException] = None) -> None:
        self.results.append(Result(verdict, error, now()))


class Watch:
    """Tells the background thread that a flush is working on some jobs. It lapses unless the flush renews it.

    :param claim: keeps it from lapsing, for a flush that calls handlers itself
    """

    LIFETIME = 1.0

    def __init__(self, exclusive: bool, claim: Optional[Claim] = None) -> None:
        self.exclusive = exclusive  # whether the background thread must not help
        self.claim = claim
        self.renew()

    def active(self, at: float) -> bool:
        return at < self.until or self.claim is not None and self.claim.running.locked()

    def renew(self) -> None:
        self.until = now() + self.LIFETIME


class Origin(Protocol):
    """The merge that ended a job's generation. Delivery implements it."""

    @property
    def cache(self) -> object:
        """The cache that the job's errors are reported to, if any."""

    def pinned(self) -> bool:
        """Whether the job must not be left to the takeover."""


class Job:
    """Executes the completions of a resource, oldest first, up to a generation."""

    # Defaults, which most jobs never change.
    generation: Optional[int] = None  # the last one to execute; None for all that are ready
    own: Optional[Handler] = None  # the handler for that generation; overrides select
    origin: Optional[Origin] = None  # the delivery that ended that generation
    insists = False  # whether to wait for completions of other types, rather than finish
    split = False  # whether the origin also ended the generation before
    private = False  # whether only its creator advances it
    types: Tuple[str, ...] = ()  # the record types to claim; empty for all

    # Progress
    task: Optional[Task] = None
    claiming = False  # whether the cluster may have granted a claim that task does not show
    alone = False  # whether the record may crash its executors, so that it must not be part of a batch
    executed = 0  # the last generation that was stored
    head = 0  # the oldest pending generation, as last seen
    steps = 0  # counts signs of progress
    finished = False

    # Waiting
    watch: Optional[Watch] = None
    obstacle = "no executor is free"  # why it is waiting
    due = 0.0  # no claim before this time
    pause = 0.0  # the last polling interval
    retry_at = 0.0  # when the backoff of the oldest completion ends

    # Errors
    error: Optional[BaseException] = None  # of the last failed attempt
    failures = 0  # counts errors, because a handler may raise the same object again
    dead: Optional[BaseException] = None  # set if a generation that the origin ended is a dead letter

    def __init__(self, resource: str, owner: str, select: Select) -> None:
        self.resource = resource
        self.owner = owner
        self.select = select
        self.mutex = Mutex()
        self.created = now()
        self.pid = os.getpid()

    @classmethod
    def after_release(
        cls, resource: str, owner: str, reply: Any, lease: Optional[Lease], select: Select, own: Optional[Handler],
    ) -> Optional["Job"]:
        """Returns the job that follows from a REF.RELEASE reply, or None if the generation still has references."""
        if reply is None or reply[1] != 1:
            return None
        _, _, modified, generation, token, payload = reply
        job = cls(resource, owner, select)
        job.generation = generation
        job.own = own
        if token is None:
            job.types = ("",)
        elif own is not None and lease is not None:
            job.task = Task(Completion(resource, generation, modified, payload, token), lease, own)
        else:
            job.claiming = True  # claiming it again reveals its type
        return job

    def fail(self, error: BaseException) -> None:
        self.error = error
        self.failures += 1

    def choose(self, generation: int, kind: str) -> Optional[Handler]:
        return self.own if generation == self.generation and self.own is not None else self.select(kind)

    def awaits_last_ack(self) -> bool:
        """Whether its last generation is stored, so that it will not call a handler again."""
        task = self.task
        if task is None or task.done.generation != self.generation:
            return False
        return bool(task.results) and task.results[0].verdict is Verdict.STORED

    def pinned(self) -> bool:
        """Whether it must not be left to the takeover."""
        return self.origin is not None and self.origin.pinned()

    def watched(self, at: float) -> bool:
        return self.watch is not None and self.watch.active(at)

    def reserved(self, at: float) -> bool:
        """Whether a flush advances it without the background thread."""
        return self.watch is not None and self.watch.exclusive and self.watch.active(at)
