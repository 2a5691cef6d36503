"""Outbox tracks a process's unfinished deliveries. It merges each, and hands the resulting job to the scheduler."""

import logging
import os
from typing import Dict, List, Optional, Sequence, Set

import redis

from ...exceptions import (
    ClosedError, DeadLetterError, NotAppliedError, PendingError, PhononError, ReentrantCallError, UnknownOutcomeError)
from ..jobs import runs
from ..jobs.job import Job, Watch
from ..jobs.scheduler import LONGEST_BACKOFF, JobFailures, Scheduler, reentrant, unconfirmed
from ..records.records import Classes
from ..runtime import forks
from ..runtime.claims import Claim, held_by_interrupted_call
from ..runtime.clock import Backoff, now
from ..sessions import exits
from ..sessions.session import Session
from ..transport.link import TRANSIENT
from . import merging
from .delivery import Change, Delivery, Failures, Goal, Outcome, Sender
from .merging import BATCH
from .takeover import Takeover

logger = logging.getLogger("phonond")

# How many extra flushes close makes for updates added meanwhile, by execute or other threads, before rejecting them.
CLOSING_ROUNDS = 5

# close waits for a backoff only if it ends within this many seconds.
CLOSING_BACKOFF = 4.0


class Outbox:
    def __init__(
        self, session: Session, scheduler: Scheduler, classes: Classes, takeover: Takeover, recover: bool,
    ) -> None:
        self.session = session
        self.scheduler = scheduler
        self.classes = classes
        self.takeover = takeover
        self.recover = recover
        self._reset()
        forks.watch(self)

    def _reset(self) -> None:
        self._all: Dict[Delivery, None] = {}  # in insertion order
        self._active: Dict[Delivery, None] = {}  # deliveries that may need background work
        self.given_up: List[Delivery] = []  # deliveries with Outcome.UNKNOWN that belong to no cache
        self._lost_at_exit: List[str] = []  # the resources of lost changes that no caller is left to hear of
        self._sealed = False  # whether close has started its final flush

    _forked = _reset  # the parent process owns the updates and merges them

    def add(self, delivery: Delivery) -> None:
        if self.session.closed:
            raise ClosedError("the process is closed")
        delivery.update._register(self.classes if self.recover else None)
        self.takeover.start()
        exits.watch_child()
        if delivery not in self._all:
            self._all[delivery] = None
            if self._sealed:  # checked after the insert, so that close either sees the delivery or it is rejected
                self._all.pop(delivery, None)
                raise ClosedError("the process is being closed")

    def activate(self, delivery: Delivery) -> None:
        self._active[delivery] = None

    def active(self) -> List[Delivery]:
        """Returns the deliveries that are frozen, or have an outcome but are not handed to the scheduler yet."""
        return [each for each in list(self._active) if each.frozen or each.outcome is not None]

    def unstored(self) -> List[Delivery]:
        """Returns the active deliveries, and those whose jobs the scheduler is working on."""
        return self.active() + [job.origin for job in self.scheduler.jobs() if isinstance(job.origin, Delivery)]

    def updates(self) -> Dict[str, Change]:
        """Returns an unmerged update for each resource, if the takeover may use it."""
        return {each.resource: each.update for each in list(self._all)} if self.recover else {}

    def unmerged(self) -> List[str]:
        """Returns the resources of the cached updates that are not known to be merged."""
        cached = [each.resource for each in list(self._all)
                  if each.cache is not None and each.outcome is None and not each.is_safe()]
        return list(dict.fromkeys(cached + self._lost_at_exit))

    def has_work(self) -> bool:
        return not self.session.closed and bool(self._all or self.scheduler.jobs())

    def flush(self, deliveries: Sequence[Delivery], goal: Goal) -> Failures:
        """Merges updates, and has the records executed for which they held the last reference."""
        if goal is Goal.TRY:
            return self._merge_all(deliveries, wait=False, watch=None)
        holds_lock = self._holds_lock(deliveries)
        if goal is Goal.MERGE:
            return self._merge_all(deliveries, wait=True, watch=None)
        # A large flush is faster if the background thread acknowledges records while this one merges.
        exclusive = self.scheduler.blocks_executor() or len(deliveries) <= BATCH
        return self._store([*_previous(deliveries), *deliveries], goal, Watch(exclusive), holds_lock)

    def _store(self, deliveries: Sequence[Delivery], goal: Goal, watch: Watch, holds_lock: bool) -> Failures:
        """Merges updates, and waits for their jobs. Failures of a job from before this call do not count."""
        known = {each.job: each.job.failures for each in deliveries if each.job is not None}
        failures = self._merge_all(deliveries, wait=True, watch=watch)
        known = {**{each.job: each.known_failures for each in deliveries if each.job is not None}, **known}

        jobs = {each.job: each for each in deliveries if each.job is not None and each not in failures}
        run = runs.current()
        if run is not None:
            run.note_flush()
            # Waiting for older jobs would nest the calls of all queued handlers that flush.
            jobs = {job: each for job, each in jobs.items() if job.created >= run.created}
        rivals = self._rivals(jobs)
        known.update({job: job.failures for job in rivals})

        unstored = self.scheduler.finish(
            [*jobs, *rivals],
            wait_limit=0 if goal is Goal.ATTEMPT else self.session.wait_limit,
            watch=watch,
            longest_backoff=CLOSING_BACKOFF if goal is Goal.CLOSE else LONGEST_BACKOFF,
            known=known,
            holds_lock=holds_lock)
        for each in deliveries:
            if each.job in jobs and each.job in unstored:
                failures[each] = unstored[each.job]
        report_jobs({job: job.dead for job in rivals if job.dead is not None})
        return failures

    def _rivals(self, jobs: Dict[Job, Delivery]) -> List[Job]:
        """Returns this process's other jobs for the same or older generations of the records. Any of them may make the
        next attempt, whose error the flush has to raise."""
        waiting = {job.resource: job.generation or 0 for job in jobs if job.needs_task()}
        if not waiting:
            return []
        self._background([each for each in self.active() if each.resource in waiting and each.outcome is not None])
        return [job for job in self.scheduler.jobs()
                if job not in jobs and (job.generation or 0) <= waiting.get(job.resource, -1)]

    def _merge_all(self, deliveries: Sequence[Delivery], wait: bool, watch: Optional[Watch]) -> Failures:
        """:param wait: whether to wait for the deliveries that other threads are working on"""
        failures: Failures = {}
        todo = list(dict.fromkeys(each for each in deliveries if not each.finished))
        backoff = Backoff(self.session.wait_limit, 0.001, 0.1)
        while todo:
            self._merge_once(todo, failures, watch)
            left = _remaining(todo, failures)
            if not wait or not left:
                break

            self._check_reentrance(left, failures)
            if len(left) < len(todo):
                backoff.reset()
            elif not backoff.sleep():
                return {**failures, **{each: self._timed_out(each) for each in left}}
            todo = left
        return failures

    def _merge_once(self, deliveries: List[Delivery], failures: Failures, watch: Optional[Watch]) -> None:
        """Makes an attempt for each delivery that no other thread is working on, and first for its previous."""
        previous = _previous(deliveries)
        for each in previous:
            each.must_join = False
        try:
            for step in previous, deliveries:
                step = _remaining(step, failures)
                for i in range(0, len(step), BATCH):
                    batch = step[i:i + BATCH]
                    self._merge(batch, failures)
                    self._hand_over(batch, failures, watch)
        except (PhononError, redis.RedisError) as error:  # the other batches would fail, too
            failures.update({each: _error_for(each, error) for each in _remaining(previous + deliveries, failures)})

        for each in deliveries:
            if (older := each.unmerged_previous()) is not None and older in failures:
                failures.setdefault(each, NotAppliedError(f"older changes must be merged first: {failures[older]}"))
            elif each.lost_change is not None and each not in failures and each.finished:
                failures[each], each.lost_change = each.lost_change, None
                if exits.termination.exiting:
                    self._lost_at_exit.append(each.resource)

    def _check_reentrance(self, deliveries: List[Delivery], failures: Failures) -> None:
        """Raises ReentrantCallError if the deliveries depend on a call that this one has interrupted."""
        if any(each.mutex.taken_by_caller() for each in deliveries):
            others = [each for each in deliveries if not each.mutex.taken_by_caller()]
            report({**failures, **self.flush(others, Goal.TRY)})
            raise reentrant()
        if self._holds_lock(deliveries):
            raise reentrant()

    def _holds_lock(self, deliveries: Sequence[Delivery]) -> bool:
        """Whether this thread holds a lock that other threads need to finish the deliveries."""
        session = self.session
        caches = {each.cache for each in deliveries}
        locks = [session._opening, session._mu, session.client._mu, session.client._nodes._mu]
        locks += [each._mu for each in caches if each is not None]
        return held_by_interrupted_call(locks)

    def _timed_out(self, delivery: Delivery) -> Exception:
        text = f"another thread has been working on {delivery.resource} for {self.session.wait_limit:g} s"
        if delivery.frozen:
            return UnknownOutcomeError(text)
        return NotAppliedError(text) if delivery.outcome is None else PendingError(text)

    def _merge(self, batch: List[Delivery], failures: Failures) -> None:
        claim = Claim()
        with claim.running:
            mine = [each for each in batch if each.outcome is None and each.mutex.take(claim)]
            mine = [each for each in mine if each.outcome is None and not (each.acquiring or each.unmerged_previous())]
            try:
                if mine and self.session.closed:
                    raise ClosedError("the process is closed")
                for each in mine:
                    each.sending = True
                merging.Batch(self.session, self.scheduler.executor, failures).run(mine)
            finally:
                for each in mine:
                    each.sending = False
                for each in batch:
                    if each.outcome is not None:
                        self._uncache(each)

    def _uncache(self, delivery: Delivery) -> None:
        """Removes an update that has an outcome from its cache."""
        if delivery.cache is not None:
            delivery.cache._remove(delivery)
        elif delivery.outcome is Outcome.UNKNOWN and not delivery.finished and delivery not in self.given_up:
            self.given_up.append(delivery)

    def _hand_over(self, batch: List[Delivery], failures: Failures, watch: Optional[Watch]) -> None:
        """Finishes the deliveries that have an outcome, and gives their jobs to the scheduler."""
        claim = Claim()
        with claim.running:
            mine = [each for each in batch if each.outcome is not None and each.mutex.take(claim)]
            pid = os.getpid()
            mine = [each for each in mine if not each.finished and not each.acquiring and each.pid == pid]
            self._release([each for each in mine if each.outcome is Outcome.WITHDRAWN and not each.released], failures)

            for each in mine:
                if each.reference is not None:
                    each.reference._over()
                if each.job is not None and (earlier := self.scheduler.deduplicate(each.job)) is not each.job:
                    each.known_failures = earlier.failures
                    each.job = earlier

            self.scheduler.add([each.job for each in mine if each.job is not None], watch)
            for each in mine:
                self._forget(each)

    def _release(self, withdrawn: List[Delivery], failures: Failures) -> None:
        held = [(each, each.reference) for each in withdrawn if each.reference is not None]
        found = self.session.client.persist_all([("REF.RELEASE", ref.resource, ref.owner) for _, ref in held])
        for (each, ref), reply in zip(held, found):
            if not isinstance(reply, Exception):
                each.record_release(reply)
            elif ref._held is not None:  # otherwise the acquire failed too, and the caller already has that error
                failures[each] = reply
                self.session.check_orphans()

    def _forget(self, delivery: Delivery) -> None:
        self._uncache(delivery)
        job_needs_owner = delivery.job is not None and delivery.job.origin is delivery
        if delivery.reference is not None and not job_needs_owner:
            self.session.forget(delivery.reference.owner)
        delivery.encoded = b""
        delivery.finished = True
        self._all.pop(delivery, None)
        self._active.pop(delivery, None)

    def resume(self) -> None:
        """Resumes the deliveries that an error or an interrupt has stopped."""
        active = self.active()
        for each in active:
            if each.finished:
                self._forget(each)
        self._background([each for each in active if each.retry_at <= now() and not each.mutex.taken()])

    def _background(self, deliveries: List[Delivery]) -> None:
        if deliveries:
            report(self.flush(deliveries, Goal.TRY))

    def flush_caches(self) -> None:
        """Flushes the updates of all caches, and leaves the process usable."""
        raise_first(self._drain([each for each in [*self._all, *self.unstored()] if each.cache is not None]))

    def merge_caches(self) -> None:
        raise_first(expire([each for each in list(self._all) if each.cache is not None], Goal.MERGE))

    def close(self, timeout: Optional[float]) -> Optional[BaseException]:
        """Flushes everything and rejects further updates. Returns the first error not yet raised to a caller."""
        if self._holds_lock([]):
            raise reentrant()
        try:
            if timeout is not None:
                self.scheduler.deadline = now() + timeout
            return self._close()
        finally:  # after an interrupt, the process is still open
            self.scheduler.deadline = float("inf")

    def _close(self) -> Optional[BaseException]:
        tried: Set[Delivery] = set()
        failures = self.drain(tried)
        spilled = None if failures else self.takeover.collect()
        self.takeover.stop(poll=not any(isinstance(error, TRANSIENT) for error in failures.values()))
        for _ in range(CLOSING_ROUNDS):
            failures.update(self.drain(tried))
        self._sealed = True
        failures.update(self.drain(tried))
        self.scheduler.close()
        return _first({each: error for each, error in failures.items() if not each.raised}) or spilled

    def drain(self, tried: Set[Delivery]) -> Failures:
        """Flushes the deliveries that are not in tried, and adds them to tried."""
        deliveries = [each for each in dict.fromkeys([*self._all, *self.unstored()]) if each not in tried]
        run = runs.current()
        if any(each.mutex.taken_by_caller() or _executes(run, each) for each in deliveries):
            raise reentrant()
        tried.update(deliveries)
        backoff = Backoff(self.session.wait_limit, 0.001, 0.05)
        for each in deliveries:
            while not _withdraw_uncached(each) and backoff.sleep():
                pass
        return self._drain(deliveries)

    def _drain(self, deliveries: List[Delivery]) -> Failures:
        for cache in {each.cache for each in deliveries if each.cache is not None}:
            cache._share_flush([each for each in deliveries if each.cache is cache])
        failed = {each for each in deliveries if each.raised and each.job is not None and each.job.error is not None}
        if failed:
            logger.warning("records left to other processes because execute has failed: %d", len(failed))
        failures = expire([each for each in deliveries if each not in failed], Goal.CLOSE)
        report(failures)
        return failures

    def unknown(self) -> List[Delivery]:
        return self.given_up + [each for each in self.active() if each.frozen and each.cache is None]


def _previous(deliveries: Sequence[Delivery]) -> List[Delivery]:
    return [previous for each in deliveries if (previous := each.previous) is not None and not previous.finished]


def _remaining(deliveries: List[Delivery], failures: Failures) -> List[Delivery]:
    return [each for each in deliveries if not each.finished and each not in failures]


def _executes(run: Optional[runs.Run], delivery: Delivery) -> bool:
    return run is not None and delivery.job is not None and delivery.job.task in run.tasks


def _withdraw_uncached(delivery: Delivery) -> bool:
    """Withdraws an update that belongs to no cache. Returns False while another thread may be adding it to one."""
    if delivery.cache is not None or delivery.outcome is not None:
        return True
    claim = Claim()
    with claim.running:
        if not delivery.mutex.take(claim):
            return False
        if delivery.cache is None:
            delivery.withdraw()
        return True


def expire(deliveries: Sequence[Delivery], goal: Goal) -> Failures:
    """Flushes deliveries across processes. If a cached update's class overrides end_session, calls that first."""
    failures: Failures = {}
    groups: Dict[Sender, List[Delivery]] = {}
    for each in deliveries:
        if each.cache is not None and each.outcome is None and each.update._ends_itself():
            try:
                if not _end_session(each, goal):
                    continue
            except ReentrantCallError:
                raise
            except Exception as error:
                failures[each] = error
                continue
        groups.setdefault(each.outbox, []).append(each)

    for outbox, group in groups.items():
        failures.update(outbox.flush(group, goal))
    return failures


def _end_session(delivery: Delivery, goal: Goal) -> bool:
    """Calls an overridden end_session. Returns False if it leaves that to another call."""
    claim = Claim()
    with claim.running:
        backoff = Backoff(delivery.outbox.session.wait_limit, 0.001, 0.05)
        while delivery.outcome is None and not delivery.begin_ending(claim):
            if goal is Goal.TRY or delivery.ending is not None and delivery.ending.taken_by_caller():
                return False
            if delivery.mutex.taken_by_caller():
                raise reentrant()
            if not backoff.sleep():
                raise UnknownOutcomeError(f"another thread has not finished the end_session of {delivery.resource}")
        if delivery.outcome is None:
            try:
                delivery.merge_only = goal in (Goal.TRY, Goal.MERGE)
                delivery.update.end_session()
            finally:
                delivery.merge_only = False
            delivery.withdraw()  # in case the override did not call Update.end_session
    return True


def report(failures: Failures) -> None:
    """Logs each error once, and passes it to the caches' on_error callbacks."""
    names: Dict[str, List[Delivery]] = {}
    for each, error in failures.items():
        each.retry_at = now() + min(each.outbox.session.ttl / 4, 5)
        if each.reported is not error:
            each.reported = error
            names.setdefault(repr(error).replace(each.resource, ""), []).append(each)
    for group in names.values():
        _log("flush", group[0].resource, len(group), failures[group[0]])
        for each in group:
            if each.cache is not None:
                each.cache._report(each, failures[each])


def report_jobs(failures: JobFailures) -> None:
    """Like report, for jobs."""
    report({job.origin: error for job, error in failures.items() if isinstance(job.origin, Delivery)})
    names: Dict[str, List[Job]] = {}
    for job, error in failures.items():
        if job.origin is None:
            names.setdefault(repr(error), []).append(job)
    for group in names.values():
        _log("execute", group[0].resource, len(group), failures[group[0]])


def _log(action: str, resource: str, count: int, error: BaseException) -> None:
    more = f" and {count - 1} more" if count > 1 else ""
    level = logging.ERROR if action == "execute" or isinstance(error, DeadLetterError) else logging.WARNING
    from_cluster = isinstance(error, (PhononError, redis.RedisError))
    logger.log(level, "failed to %s %s%s: %r", action, resource, more, error, exc_info=None if from_cluster else error)


def _first(failures: Failures) -> Optional[BaseException]:
    """Returns the most serious error, so that one about a merged update implies that all updates are merged."""
    def rank(each: Delivery) -> int:
        if each.outcome is None and not each.is_safe() or each.outcome is Outcome.UNKNOWN:
            return 0
        if isinstance(failures[each], DeadLetterError):
            return 1
        return 3 if isinstance(failures[each], PendingError) else 2
    return failures[min(failures, key=rank)] if failures else None


def raise_first(failures: Failures) -> None:
    for each, error in failures.items():
        each.raised = not isinstance(error, ReentrantCallError)  # that one asks for another flush
    first = _first(failures)
    if first is None:
        return

    given_up = [each for each in failures if each.outcome is Outcome.UNKNOWN]
    if any(failures[each] is first for each in given_up):
        for each in given_up:
            each.expiry_raised = True
    raise first


def _error_for(delivery: Delivery, error: Exception) -> Exception:
    """Converts a cluster-wide error to the exception that describes this update's actual outcome."""
    known: Exception
    if delivery.is_safe() and isinstance(error, TRANSIENT):
        return unconfirmed(delivery.resource, error)
    if delivery.frozen and not isinstance(error, UnknownOutcomeError):
        known = UnknownOutcomeError(f"the update may have been merged: {error}")
    elif delivery.outcome is None and not delivery.frozen and isinstance(error, UnknownOutcomeError):
        known = NotAppliedError(f"the update was not merged: {error}")
    elif delivery.outcome is Outcome.MERGED and isinstance(error, TRANSIENT):
        return unconfirmed(delivery.resource, error)
    else:
        return error
    known.__cause__ = error
    return known
