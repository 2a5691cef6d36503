"""Scheduler advances a process's jobs: it claims completions, queues them for the executor, and reports the results.

A step never waits for a handler. Flushes take steps for the jobs that they wait for, and a thread for all others.
"""

import enum
import logging
import os
import time
import weakref
from typing import Callable, Dict, List, Optional, Sequence, Set

import redis

from ...exceptions import (
    DeadLetterError, MismatchError, PendingError, PhononError, ReentrantCallError, UnknownOutcomeError)
from ..runtime import forks
from ..runtime.background import Background, Signal
from ..runtime.claims import Claim
from ..runtime.clock import now
from ..runtime.coroutines import running_loop
from ..sessions.session import Session
from ..transport.link import TRANSIENT
from . import runs
from .claiming import LONGEST_POLL, Claimer
from .executor import CAPACITY, Executor
from .job import Job, Purpose, State, Task, Verdict, Watch
from .retries import MAX_OVERDUE, Retries

logger = logging.getLogger("phonond")

# The maximum number of reports, and of claims, per pipeline.
PIPELINE = 1000

# While handlers are running, results are collected for this many seconds before they are reported. This bounds the
# work that is repeated after a crash.
REPORT_INTERVAL = 0.5

# Beyond this many jobs, those without a claim are left to the takeover.
MAX_JOBS = 10000

# Bounds of the pause between two steps, in seconds.
FIRST_PAUSE, LONGEST_PAUSE = 0.001, 0.05

# The pause between two steps is at least this many seconds per job, which limits the CPU share of scanning them.
PAUSE_PER_JOB = 5e-6

# A flush waits for a backoff of up to this many seconds, which covers the cluster's longest.
LONGEST_BACKOFF = 40.0

JobFailures = Dict[Job, BaseException]


class _Mode(enum.Enum):
    """Who takes a step, and where its handlers run. Jobs that a caller waits for must not starve behind others."""

    BACKGROUND = enum.auto()  # no caller waits; the executor's threads run the handlers
    WAIT = enum.auto()  # a caller waits; the executor's threads run the handlers
    BESIDE = enum.auto()  # a caller waits whom those threads may be waiting for; a new thread runs the handlers
    INLINE = enum.auto()  # the caller runs the callback that it has passed to Reference.release


class _UnconfirmedError(PendingError, UnknownOutcomeError):
    """The update is merged, but the cluster has not confirmed that its record is stored."""


class Scheduler:
    """:param report: reports the errors of jobs that no flush is waiting for"""

    def __init__(self, session: Session, report: Callable[[JobFailures], None]) -> None:
        self._session = session
        self.report = report
        self.deadline = float("inf")  # when close stops waiting for jobs
        self._reset()
        forks.watch(self)

    def _reset(self) -> None:
        self._jobs: Dict[Job, None] = {}  # oldest first
        self._queued: "weakref.WeakValueDictionary[str, Job]" = weakref.WeakValueDictionary()  # see deduplicate
        self._waiters: Dict[Signal, None] = {}
        self._thread = Background("jobs", self._work)
        self._closing = False
        self._retries = Retries()
        self.claimer = Claimer(self._session, self._retries)
        self.executor = Executor(self._session, self._on_idle)
        self.spilled = 0  # how many jobs were left to the takeover

    _forked = _reset  # the parent process owns the jobs

    def jobs(self) -> List[Job]:
        return list(self._jobs)

    def overloaded(self) -> bool:
        return len(self._jobs) >= MAX_JOBS

    def deduplicate(self, job: Job) -> Job:
        """Returns the earlier job that does the work of a new one, or else that one. Coalesced merges end the same
        generation."""
        if job.may_hold_claim() or job.split or job.own is None or job.origin is None:
            return job

        other = self._queued.get(job.resource)
        if other is not None and self._covers(other, job.generation, job.origin.cache):
            return other
        self._queued[job.resource] = job
        return job

    def _covers(self, job: Job, generation: Optional[int], cache: object) -> bool:
        """Whether a job will still execute a generation, and report its errors to a cache."""
        if job.generation != generation or job not in self._jobs or job.state is State.FINISHED:
            return False
        return job.origin is not None and job.origin.cache is cache

    def add(self, jobs: Sequence[Job], watch: Optional[Watch] = None) -> None:
        """Has the background thread, or the flush with the watch, finish jobs. It is idempotent."""
        if watch is not None:
            watch.renew()
            for job in jobs:
                job.watch = watch

        self._jobs.update(dict.fromkeys(jobs))
        at = now()
        free = [job.task for job in jobs if not job.reserved(at)]
        if free:
            self.executor.submit(self._admit([task for task in free if task is not None and task.queued_at is None]))
            self._thread.wake()
        elif jobs:
            self._thread.start()

    def _on_idle(self) -> None:
        for each in list(self._waiters):
            each.set()
        self._thread.end_pause()

    def blocks_executor(self) -> bool:
        """Whether the caller could deadlock by waiting for the executor's threads."""
        return runs.current() is not None or self._blocks_loop()

    def _blocks_loop(self) -> bool:
        """Whether the caller occupies the event loop that coroutine handlers need."""
        return self._session.loop is not None and self._session.loop is running_loop()

    # Steps

    def _step(self, jobs: Sequence[Job], mode: _Mode) -> bool:
        """Advances the jobs that no other call is working on. Returns whether it sent commands."""
        self._dispatch(jobs, mode)
        claim = Claim()
        with claim.running:
            ended = self._lock_reportable(jobs, claim)
            wanting = self._lock_claimable(jobs, set(ended), mode, claim)
            if not ended and not wanting:
                return False
            self._jobs.update({job: None for job in wanting if job.purpose is not Purpose.REFERENCE})
            self.claimer.exchange(ended, wanting)

        self._retire(ended + wanting)
        self._dispatch(wanting, mode)
        return True

    def _lock_reportable(self, jobs: Sequence[Job], claim: Claim) -> List[Job]:
        """Takes the mutexes of the jobs that should report now, and returns those that it got."""
        locked = []
        for job in self._reportable(jobs):
            if not job.mutex.take(claim):
                continue
            if job.task is not None and job.task.results:  # another thread may have reported it meanwhile
                locked.append(job)
        return locked

    def _lock_claimable(self, jobs: Sequence[Job], ended: Set[Job], mode: _Mode, claim: Claim) -> List[Job]:
        """Likewise for the jobs that should claim now. The ended ones are locked already."""
        locked = []
        for job in self._claimable(jobs, ended, mode):
            if job in ended:
                locked.append(job)
            elif not job.mutex.take(claim):
                continue
            elif job.needs_task():  # another thread may have advanced it meanwhile
                locked.append(job)
        return locked

    def _dispatch(self, jobs: Sequence[Job], mode: _Mode) -> None:
        """Starts the jobs' tasks, and fails those that have passed their deadlines."""
        at = now()
        waiting = []
        for job in jobs:
            task = job.task
            if task is None or task.results:
                continue
            run = task.run
            if run is None:
                waiting.append(task)
            elif not run.active():  # an interrupt has ended an inline run
                task.queued_at = task.run = None
            elif run.overdue(at):
                self._retries.note_overdue(task, run)
                task.finish(Verdict.FAILED, PendingError(f"execute has not returned within {run.policy.timeout:g} s"))

        new = self._admit([task for task in waiting if task.queued_at is None])
        if mode is _Mode.BESIDE:
            return self.executor.run_beside([task for task in waiting if not task.results])
        if mode is not _Mode.INLINE:
            self.executor.submit(new)
        if mode is _Mode.INLINE or not self.executor.ensure_thread():
            self.executor.run_inline([task for task in waiting if not task.results])

    def _admit(self, tasks: List[Task]) -> List[Task]:
        """Returns the tasks that may run. It fails the others, so that one record cannot occupy all threads."""
        for task in tasks:
            task.alone = task.alone or self._retries.timed_out(task)
            if self._retries.overdue(task.done.resource) >= MAX_OVERDUE:
                task.inconclusive = True
                task.finish(Verdict.FAILED, PendingError(f"{MAX_OVERDUE} calls of execute have not returned"))
        return [task for task in tasks if not task.results]

    def _reportable(self, jobs: Sequence[Job]) -> List[Job]:
        """Returns the jobs whose results should be reported now."""
        at = now()
        ended = []
        oldest = float("inf")
        running = False
        for job in jobs:
            task = job.task
            if task is None:
                continue
            if not task.results:
                running = running or at - (task.queued_at or at) < REPORT_INTERVAL or task.run is None
            elif job.due <= at:
                ended.append(job)
                oldest = min(oldest, task.results[0].at)

        wait_for_more = running and len(ended) < PIPELINE and at - oldest < REPORT_INTERVAL
        return [] if wait_for_more else ended[:PIPELINE]

    def _claimable(self, jobs: Sequence[Job], ended: Set[Job], mode: _Mode) -> List[Job]:
        """Returns the jobs that should claim now: the oldest of each resource, so that the cost stays linear."""
        oldest: Dict[str, Job] = {}
        at = now()
        occupied = set()  # the resources that have a claim, or may have one
        in_doubt = []  # the jobs whose last claim has an unknown outcome
        for job in jobs:
            task = job.task
            if task is not None:
                if job not in ended or task.results[0].verdict is not Verdict.STORED:
                    occupied.add(job.resource)
                    continue
                if task.done.generation == job.generation:
                    continue
            elif job.state is State.FINISHED:
                continue
            elif job.state is State.CLAIMING:
                occupied.add(job.resource)
                in_doubt.append(job)
                continue

            other = oldest.get(job.resource)
            if other is None or (job.generation or 0) < (other.generation or 0):
                oldest[job.resource] = job

        due = []
        for resource, job in oldest.items():
            if job.due <= at and resource not in occupied:
                until = self.claimer.delayed_until(resource)
                if until > at:
                    job.due = job.retry_at = until
                else:
                    due.append(job)

        room = self._room(due, len(occupied), mode)
        if room < min(len(due), PIPELINE // 2):  # wait until a pipeline is worth its round trip
            due = []
        return ([job for job in in_doubt if job.due <= at] + due[:room])[:PIPELINE]

    def _room(self, due: List[Job], occupied: int, mode: _Mode) -> int:
        """Returns how many of the due jobs may claim. occupied is the number of resources that have a claim."""
        if self._closing or not due:
            return 0
        if mode is _Mode.BACKGROUND:
            return self.executor.room()
        if self.executor.exhausted() and due[0].purpose is not Purpose.REFERENCE:
            return 0
        return CAPACITY - occupied

    def _retire(self, jobs: Sequence[Job]) -> None:
        for job in jobs:
            if job.state is State.FINISHED and job.task is None and job.purpose is not Purpose.REFERENCE:
                self._session.forget(job.owner)
                self._jobs.pop(job, None)

    # Waiting for jobs

    def finish(
        self, jobs: Sequence[Job], wait_limit: float, *, watch: Optional[Watch] = None, inline: bool = False,
        longest_backoff: float = LONGEST_BACKOFF, until: float = float("inf"),
        known: Optional[Dict[Job, int]] = None, holds_lock: bool = False,
    ) -> JobFailures:
        """Advances jobs until each has finished or failed an attempt, and returns the errors.

        :param wait_limit: how many seconds without progress to wait for other processes. This process's own handlers
            have until their deadlines.
        :param longest_backoff: a backoff that is under way at the start may take this long, unless wait_limit is 0
        :param until: the time at which to stop waiting in any case
        :param known: how many earlier failures each job has had, which do not count
        :param holds_lock: whether the caller has interrupted a call that holds a lock that other threads need
        """
        watch = watch or Watch(exclusive=True)
        if inline:
            mode = _Mode.INLINE
        else:
            mode = _Mode.BESIDE if self.blocks_executor() else _Mode.WAIT
        signal = Signal()
        failures: JobFailures = {}
        left = [job for job in jobs if job.pid == os.getpid()]

        for job in left:
            job.watch = watch
            job.due = 0.0
            job.retry_at = 0.0
            job.pause = 0.0

        steps = 0
        end = now() + wait_limit
        pause = FIRST_PAUSE
        before_first_claim = len(left) if wait_limit else 0  # a number of jobs
        try:
            self._waiters[signal] = None
            while left := _awaited(left, failures, known or {}, min(end, now() + longest_backoff)):
                watch.renew()
                try:
                    sent = self._step(left, mode)
                except (PhononError, redis.RedisError) as error:
                    unfinished = [job for job in left if job.state is not State.FINISHED]
                    return {**{job: unconfirmed(job.resource, error) for job in unfinished}, **failures}
                busy = [job for job in left if job.task is not None or job.mutex.taken()]
                _check_reentrance(busy, holds_lock)

                # Progress extends the wait, and so does a backoff that a job's first claim has revealed.
                before = steps
                steps = sum(job.steps for job in jobs)
                working = bool(busy) and not self._blocks_loop()
                if working or steps != before:
                    end = max(end, now() + wait_limit)
                if before_first_claim > 0:
                    before_first_claim -= PIPELINE
                    latest = now() + longest_backoff
                    end = max([end, *(job.retry_at + 1 for job in left if job.retry_at < latest)])

                stalled = not working and now() >= end and not (sent and _may_continue(left))
                if stalled or now() >= min(until, self.deadline):
                    for job in _awaited(left, failures, known or {}, float("inf")):
                        failures[job] = _pending(job)
                    break

                if sent:
                    pause = FIRST_PAUSE
                else:
                    signal.wait(max(pause, len(left) * PAUSE_PER_JOB))
                    pause = min(2 * pause, LONGEST_PAUSE)
        finally:
            self._waiters.pop(signal, None)
            watch.until = 0.0
        self._retire(jobs)
        return failures

    def close(self) -> None:
        """Waits for running handlers, and gives back all other claims, so that they do not count as crashes.

        A handler that does not return in time counts as one: its record may be why the worker shuts down.
        """
        self._closing = True
        nested = self.blocks_executor()
        end = min(now() + (0 if nested else self._session.wait_limit), self.deadline)
        while held := [job for job in self.jobs() if job.task is not None and job.due <= now()]:
            self.executor.cancel(float("inf"))
            late = now() >= end
            claim = Claim()
            with claim.running:
                for task in (job.task for job in held):
                    if task is not None and (late or task.queued_at is None) and task.mutex.take(claim):
                        task.finish(Verdict.RETURNED)

            try:
                if not self._step(held, _Mode.WAIT):
                    if late:
                        return
                    time.sleep(FIRST_PAUSE)
            except (PhononError, redis.RedisError) as error:
                return logger.warning("failed to give back %d records: %s", len(held), error)

    # The background thread

    def _work(self) -> Optional[float]:
        if self._session.closed:
            self._jobs.clear()
        at = now()
        everything = self.jobs()
        if not everything:
            return None

        jobs = [job for job in everything if not job.reserved(at)]
        known = [job.error for job in jobs]
        try:
            sent = self._step(jobs, _Mode.BACKGROUND)
        except (PhononError, redis.RedisError) as error:
            logger.info("failed to claim or acknowledge records: %s", error)
            return LONGEST_POLL / 5

        self._retire(jobs)
        failures = {job: job.error for job, before in zip(jobs, known)
                    if job.error is not None and job.error is not before and not job.watched(now())}
        self.report(failures)
        for failure in failures.values():
            _drop_tracebacks(failure)

        self._spill(jobs)
        time.sleep(len(jobs) * PAUSE_PER_JOB / 2)
        if sent:
            return 0
        if len(jobs) < len(everything) or any(job.task is not None for job in jobs):
            return LONGEST_PAUSE
        next_due = min((job.due for job in jobs), default=0)
        return min(max(next_due - now(), LONGEST_PAUSE), LONGEST_POLL)

    def _spill(self, jobs: List[Job]) -> None:
        """Forgets the oldest jobs beyond MAX_JOBS. Their records are in the cluster, where the takeover finds them."""
        claim = Claim()
        with claim.running:
            at = now()
            for job in jobs:
                if len(self._jobs) < MAX_JOBS:
                    return
                if job.task is not None or job.watched(at) or job.pinned():
                    continue
                if not job.mutex.take(claim):
                    continue
                if not job.may_hold_claim() and job in self._jobs:
                    self.spilled += 1
                    self._session.forget(job.owner)
                    self._jobs.pop(job, None)


def _drop_tracebacks(error: Optional[BaseException]) -> None:
    """A job keeps its error through the backoff, and the frames would keep the records of the whole batch."""
    while error is not None and error.__traceback__ is not None:
        error.__traceback__ = None
        error = error.__cause__ or error.__context__


def _check_reentrance(busy: List[Job], holds_lock: bool) -> None:
    """Raises ReentrantCallError if the jobs depend on a call that this one has interrupted."""
    taken = [job.mutex for job in busy if job.mutex.taken()]
    running = [task.mutex for job in busy if (task := job.task) is not None]
    if any(each.taken_by_caller() for each in taken + running) or taken and holds_lock:
        raise reentrant()


def _may_continue(jobs: List[Job]) -> bool:
    return any(job.state is not State.FINISHED and job.due <= now() for job in jobs)


def _awaited(jobs: List[Job], failures: JobFailures, known: Dict[Job, int], latest_retry: float) -> List[Job]:
    """Returns the jobs that are worth waiting for, and adds the errors of the others to failures."""
    stopped: Dict[str, BaseException] = {}  # later generations wait behind a failed one
    left = []
    for job in jobs:
        error = job.error
        if job.state is State.FINISHED:
            if error is not None and (job.dead is not None or job.purpose is Purpose.TAKEOVER):
                failures[job] = job.dead or error
            continue
        left.append(job)
        if error is not None and job.failures > known.get(job, 0) and not isinstance(error, DeadLetterError):
            stopped[job.resource] = error
        elif job.task is None and job.retry_at > latest_retry:
            stopped.setdefault(job.resource, _pending(job))

    failures.update({job: stopped[job.resource] for job in left if job.resource in stopped})
    blocked = runs.flushing() if runs.current() is not None else ()
    return [job for job in left if job.resource not in stopped and job.resource not in blocked]


def _pending(job: Job) -> PendingError:
    kind = MismatchError if job.mismatch else PendingError
    return kind(f"{job.resource} is merged and safe in the cluster, but not stored yet: {job.wait_reason}")


def unconfirmed(resource: str, error: Exception) -> Exception:
    kind = _UnconfirmedError if isinstance(error, TRANSIENT) else PendingError
    known = kind(f"{resource} is merged and safe in the cluster, but may not be stored yet: {error}")
    known.__cause__ = error
    return known


def reentrant() -> ReentrantCallError:
    return ReentrantCallError("a signal handler or callback cannot flush the updates that the interrupted call is "
                              "working on: flush after that call has ended")
