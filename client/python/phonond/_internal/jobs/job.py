"""The state of the work on completions.

A Job executes the completions of one resource, oldest first, and a Task is its claim on one of them. Each step is
idempotent and recorded by a single assignment, so any thread can resume an interrupted job.

A job's state tells whether it claims, and its task what it holds. They are separate because one pipeline reports a task
and claims the next. Claimer makes all transitions, under the job's mutex:

    from      to        when
    ACTIVE    CLAIMING  before a claim is sent
    CLAIMING  ACTIVE    the reply has been recorded: as a task, as a time to ask again, or as an error
    either    FINISHED  the last generation is stored or a dead letter, or what remains is left to other processes
    FINISHED  ACTIVE    a task is still reported, as after an interrupt, and the reply calls for another attempt

A task is queued, runs, gets a result, and leaves its job when the cluster has answered the report of that result. The
scheduler forgets a job that is FINISHED and has no task.
"""

import enum
import os
from typing import Any, Callable, List, NamedTuple, Optional, Protocol, Tuple

from ...completion import Complete, Completion
from ..runtime.claims import Mutex
from ..runtime.clock import now
from ..sessions.lease import Lease

# From this many crashes, a record is claimed and executed alone. A crash counts against every claim of the session, so
# a single one is usually a killed worker's, whose thousands of records must not be taken over one by one.
SUSPECT_CRASHES = 2

# The default deadline of a handler, in seconds. It is far above any healthy database call.
EXECUTE_TIMEOUT = 600.0


class Policy:
    """How the completions of one Update class, or of one callback, are executed."""

    def __init__(self, store: Callable[[List[Any]], object]) -> None:
        self.store = store  # takes up to batch_size results of Handler.load
        self.batch_size = 1
        self.timeout: Optional[float] = EXECUTE_TIMEOUT
        self.max_attempts: Optional[int] = None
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

    inconclusive = False  # whether its failure proves nothing: other records may be the cause, or the call still runs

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
    """Tells the background thread that a flush is working on some jobs. It lapses unless the flush renews it."""

    LIFETIME = 1.0

    def __init__(self, exclusive: bool) -> None:
        self.exclusive = exclusive  # whether the background thread must not help
        self.renew()

    def active(self, at: float) -> bool:
        return at < self.until

    def renew(self) -> None:
        self.until = now() + self.LIFETIME


class Origin(Protocol):
    """The merge that ended a job's generation. Delivery implements it."""

    @property
    def cache(self) -> object:
        """The cache that the job's errors are reported to, if any."""

    def pinned(self) -> bool:
        """Whether the job must not be left to the takeover."""


class Purpose(enum.Enum):
    """Why a job exists. That decides who advances it, and what it leaves to other processes."""

    # An update was merged. The job waits even for older completions that only other processes can execute.
    MERGE = enum.auto()
    # An empty or withdrawn update has released its reference. The job ends at a completion that it cannot execute.
    RELEASE = enum.auto()
    # Like RELEASE, for Reference.release. Only that call advances the job, and the scheduler does not keep it.
    REFERENCE = enum.auto()
    # A record was orphaned. The job has no last generation, and ends as soon as it would have to wait.
    TAKEOVER = enum.auto()


class State(enum.Enum):
    ACTIVE = enum.auto()  # it has no claim besides its task, if any
    CLAIMING = enum.auto()  # the cluster may have granted a claim that task does not show; claiming again reveals it
    FINISHED = enum.auto()  # nothing remains, except to report its task, if any


class Job:
    """Executes the completions of a resource, oldest first, up to a generation."""

    # Defaults, which most jobs never change.
    generation: Optional[int] = None  # the last one to execute; None in a takeover
    own: Optional[Handler] = None  # the handler for that generation; overrides select
    origin: Optional[Origin] = None  # the delivery that ended that generation
    split = False  # whether the origin also ended the generation before
    alone = False  # whether the record may crash its executors, so that it must not be part of a batch
    types: Tuple[str, ...] = ()  # the record types to claim; empty for all

    # Progress
    state = State.ACTIVE
    task: Optional[Task] = None
    executed = 0  # the last generation that was stored
    head = 0  # the oldest pending generation, as last seen
    steps = 0  # counts signs of progress

    # Waiting
    watch: Optional[Watch] = None
    wait_reason = "no executor is free"  # for PendingError
    mismatch = False  # whether the reason is that the guard has refused the last attempt, in any process
    due = 0.0  # no claim before this time
    pause = 0.0  # the last polling interval
    retry_at = 0.0  # when the backoff of the oldest completion ends

    # Errors
    error: Optional[BaseException] = None  # of the last failed attempt
    failures = 0  # counts errors, because a handler may raise the same object again
    dead: Optional[BaseException] = None  # set if a generation that the origin ended is a dead letter

    def __init__(self, purpose: Purpose, resource: str, owner: str, select: Select) -> None:
        self.purpose = purpose
        self.resource = resource
        self.owner = owner
        self.select = select
        self.mutex = Mutex()
        self.created = now()
        self.pid = os.getpid()

    @classmethod
    def after_release(
        cls, purpose: Purpose, resource: str, owner: str, reply: Any, lease: Optional[Lease], select: Select,
        own: Optional[Handler],
    ) -> Optional["Job"]:
        """Returns the job that follows from a REF.RELEASE reply, or None if the generation still has references."""
        if reply is None or reply[1] != 1:
            return None
        _, _, modified, generation, token, payload = reply
        job = cls(purpose, resource, owner, select)
        job.generation = generation
        job.own = own
        if token is None:
            job.types = ("",)
        elif own is not None and lease is not None:
            job.task = Task(Completion(resource, generation, modified, payload, token), lease, own)
        else:
            job.state = State.CLAIMING  # claiming it again reveals its type
        return job

    def begin_claim(self) -> None:
        if self.state is State.ACTIVE:
            self.state = State.CLAIMING

    def end_claim(self) -> None:
        if self.state is State.CLAIMING:
            self.state = State.ACTIVE

    def finish(self) -> None:
        self.state = State.FINISHED

    def keep_going(self) -> None:
        """Records that the report of its task has left work to do."""
        if self.state is State.FINISHED:
            self.state = State.ACTIVE

    def may_hold_claim(self) -> bool:
        return self.task is not None or self.state is State.CLAIMING

    def needs_task(self) -> bool:
        return self.task is None and self.state is not State.FINISHED

    def fail(self, error: BaseException) -> None:
        self.error = error
        self.failures += 1

    def choose(self, generation: int, kind: str) -> Optional[Handler]:
        return self.own if generation == self.generation and self.own is not None else self.select(kind)

    def pinned(self) -> bool:
        """Whether it must not be left to the takeover."""
        return self.origin is not None and self.origin.pinned()

    def watched(self, at: float) -> bool:
        return self.watch is not None and self.watch.active(at)

    def reserved(self, at: float) -> bool:
        """Whether a flush advances it without the background thread."""
        return self.watch is not None and self.watch.exclusive and self.watch.active(at)
