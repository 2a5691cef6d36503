"""A completion is the work to do after the last reference of a generation was released."""

import logging
import os
from typing import Any, Callable, Dict, List, NamedTuple, Optional, Sequence

from . import replies
from .clock import now
from .exceptions import PhononError, ReentrantCallError
from .lease import Lease
from .session import Session

logger = logging.getLogger("phonond")

# Executed completions are acknowledged at least this often within a batch, in seconds. This bounds the work that is
# repeated after a crash.
REPORT_INTERVAL = 1.0


class Completion(NamedTuple):
    """The work to do after the last reference of a generation was released.

    One process at a time executes a completion, and those of a resource run in generation order. Execution is at least
    once: if the process dies after storing the result but before acknowledging it, another process executes the
    completion again. To count each result exactly once, store the generation with the result, and skip completions
    whose generation is not greater than the stored one.
    """

    resource: str
    generation: int
    times_modified: int
    payload: Optional[bytes]  # the value of the key named after the resource; the key is deleted
    token: Optional[int]  # the fencing token of this execution; later executions have greater ones


Complete = Callable[[Completion], object]

# Maps a record type ("" if untyped) to its completion handler. None leaves the completion to other processes.
Select = Callable[[str], Optional[Complete]]


class NotMineError(PhononError):
    """Raised by a completion handler to leave the completion to other processes."""


class _Election(NamedTuple):
    """The exclusive right to execute a completion. It expires with the lease."""

    done: Completion
    lease: Optional[Lease]
    complete: Optional[Complete]


class Job:
    """Executes the completions of a resource, oldest first, up to a generation.

    Each step is idempotent and recorded by a single assignment, so advance can resume an interrupted job.
    """

    def __init__(self, resource: str, owner: str, select: Select) -> None:
        self.resource = resource
        self.owner = owner
        self.select = select
        self.generation: Optional[int] = None  # the last one to execute; None for all orphaned completions
        self.own: Optional[Complete] = None  # the handler for self.generation; overrides select
        self.election: Optional[_Election] = None
        self.executed = 0  # the last generation whose handler has returned
        self.executing = False
        self.error: Optional[Exception] = None  # pauses the job until cleared
        self.finished = False
        self.pid = os.getpid()

    @classmethod
    def after_release(
        cls, resource: str, owner: str, reply: Any, lease: Optional[Lease], select: Select, own: Optional[Complete],
    ) -> Optional["Job"]:
        """Returns the job that follows from a REF.RELEASE reply, or None if the generation still has references."""
        if reply is None or reply[1] != 1:
            return None
        _, _, modified, generation, token, payload = reply
        job = cls(resource, owner, select)
        job.generation, job.own = generation, own
        if token is not None and own is not None:
            job.election = _Election(Completion(resource, generation, modified, payload, token), lease, own)
        return job

    def runnable(self) -> bool:
        return not self.finished and self.error is None and self.pid == os.getpid()

    def elected(self) -> bool:
        return self.election is not None and self.election.lease is not None and self.election.lease.error() is None

    def choose(self, generation: int, kind: str) -> Optional[Complete]:
        return self.own if generation == self.generation and self.own is not None else self.select(kind)


def advance(session: Session, jobs: Sequence[Job]) -> None:
    """Runs the jobs, pipelined, as far as possible without waiting for another executor."""
    while jobs := [job for job in jobs if job.runnable()]:
        _elect(session, [job for job in jobs if not job.elected()])
        jobs = [job for job in jobs if job.election is not None]
        unreported: List[Job] = []
        reported = now()
        for job in jobs:
            if job.elected():
                _execute(session, job)
                unreported.append(job)
            if now() - reported > REPORT_INTERVAL:
                _report(session, unreported)
                unreported, reported = [], now()
        _report(session, unreported)


def _elect(session: Session, jobs: List[Job]) -> None:
    """Claims the oldest pending completion for each job that can handle it."""
    kinds: Dict[Job, Dict[int, str]] = {}
    for job, info in zip(jobs, session.client.persist_all([("REF.INFO", job.resource) for job in jobs])):
        job.election = None
        if isinstance(info, Exception):
            job.error = info
            continue
        waiting = [replies.mapping(each) for each in replies.mapping(info)["completions"]]
        known = {each["generation"]: replies.text(each.get("type") or "") for each in waiting}
        if not waiting or job.generation is not None and job.generation not in known:
            job.finished = True
        elif replies.text(waiting[0]["executor"]) not in ("", job.owner):
            job.finished = job.generation in (None, waiting[0]["generation"])  # else wait for the older one
        elif job.choose(*next(iter(known.items()))) is None:
            _decline(job, "an older completion of another type is pending")
        else:
            kinds[job] = known
    if not kinds:
        return
    for job in kinds:
        session.remember(job.owner)
    found, lease = session.acquire_all(
        lambda lease: [("REF.WAITLAST", job.resource, job.owner, "SESSION", lease.id) for job in kinds])
    for (job, known), reply in zip(kinds.items(), found):
        if isinstance(reply, Exception):
            job.error = reply
        elif reply is not None:
            modified, generation, token, payload = reply
            complete = job.choose(generation, known[generation]) if generation in known else None
            job.election = _Election(Completion(job.resource, generation, modified, payload, token), lease, complete)


def _decline(job: Job, reason: object) -> None:
    logger.info("leaving the completion of %s to other processes: %s", job.resource, reason)
    job.finished = True


def _execute(session: Session, job: Job) -> None:
    assert job.election is not None
    done, _, complete = job.election
    if job.executed == done.generation:
        return
    if complete is None:
        return _decline(job, "it has a different record type")
    try:
        job.executing = True
        result = complete(done)
        if result is not None:
            session.call(lambda: result)
        job.executed = done.generation
    except NotMineError as error:
        _decline(job, error)
    except ReentrantCallError:
        raise
    except Exception as error:
        job.error = error
    finally:
        job.executing = False


def _report(session: Session, jobs: List[Job]) -> None:
    """Acknowledges the executed completions with REF.DONE, and hands the others back with REF.YIELD."""
    held = [(job, job.election.done) for job in jobs if job.election is not None]
    found = session.client.persist_all(
        [("REF.DONE" if job.executed == done.generation else "REF.YIELD", job.resource, done.token)
         for job, done in held])
    for (job, done), reply in zip(held, found):
        if isinstance(reply, Exception):
            job.error = job.error or reply
            continue
        # After a reply of 0, the next _elect finds out whether the completion is still pending.
        if reply == 1 and job.executed == job.generation:
            job.finished = True
        job.election = None
