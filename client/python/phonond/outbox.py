"""Outbox tracks a process's unfinished deliveries, and drives each through merge, execute and acknowledgement."""

import logging
import os
from typing import Dict, List, Optional, Sequence, Set

import redis

from . import fallback, forks, merging
from .claims import Claim
from .clock import Backoff, now
from .completion import advance
from .delivery import Delivery, Failures, Outcome
from .exceptions import ClosedError, NotAppliedError, PhononError, ReentrantCallError, UnknownOutcomeError
from .link import TRANSIENT
from .merging import BATCH
from .records import Classes
from .session import Session
from .takeover import Takeover

logger = logging.getLogger("phonond")

# How many extra flushes close makes for updates added meanwhile, by execute or other threads, before rejecting them.
CLOSING_ROUNDS = 5


class Outbox:
    def __init__(self, session: Session, classes: Classes, takeover: Takeover, recover: bool) -> None:
        self.session = session
        self.classes = classes
        self._takeover = takeover
        self._recover = recover
        self._reset()
        forks.watch(self)

    def _reset(self) -> None:
        self._all: Dict[Delivery, None] = {}  # in insertion order
        self._active: Dict[Delivery, None] = {}  # deliveries that may need background work
        self.given_up: List[Delivery] = []  # deliveries with Outcome.UNKNOWN that belong to no cache
        self._sealed = False  # whether close has started its final flush

    _forked = _reset  # the parent process owns the updates and merges them

    def add(self, delivery: Delivery) -> None:
        if self.session.closed:
            raise ClosedError("the process is closed")
        if self._recover:
            self.classes.add(type(delivery.update), delivery.update._prefix())
        self._takeover.start()
        if delivery not in self._all:
            self._all[delivery] = None
            if self._sealed:  # checked after the insert, so that close either sees the delivery or it is rejected
                self._all.pop(delivery, None)
                raise ClosedError("the process is being closed")

    def activate(self, delivery: Delivery) -> None:
        self._active[delivery] = None

    def active(self) -> List[Delivery]:
        """Returns the unfinished deliveries that are frozen or already have an outcome."""
        return [each for each in list(self._active) if each.frozen or each.outcome is not None]

    def flush(self, deliveries: Sequence[Delivery], wait: bool, execute: bool = True) -> Failures:
        """Merges updates, and executes the records for which they held the last reference.

        :param wait: whether to wait for other threads working on them, and for older generations of their records
        :param execute: whether to execute records in this call, rather than in the next flush or in the background
        """
        failures: Failures = {}
        for each in deliveries:
            if each.job is not None:
                each.job.error = None
        todo, backoff = list(deliveries), Backoff(self.session.wait_limit, 0.001, 0.1)
        while True:
            try:
                for i in range(0, len(todo), BATCH):
                    self._merge(todo[i:i + BATCH], failures)
                    if execute:
                        self._finish(todo[i:i + BATCH], failures)
            except (PhononError, redis.RedisError) as error:  # the other batches would fail, too
                failures.update({each: _error_for(each, error) for each in todo
                                 if not each.finished and each not in failures})
            for each in todo:
                if each.job is not None and each.job.error is not None:
                    failures.setdefault(each, each.job.error)
            left = [each for each in todo if not each.finished and each not in failures]
            if not wait or not left:
                return failures
            nested = [each for each in left if each.mutex.taken_by_caller()]
            left = [each for each in left if not each.mutex.taken_by_caller()]
            # execute may itself call flush. The records of its batch are already merged, and are executed afterwards.
            executing = any(each.job is not None and each.job.executing for each in nested)
            if any(each.outcome is None or not executing for each in nested):
                report({**failures, **self.flush(left, wait)})
                raise _reentrant()
            if len(left) < len(todo):
                backoff.reset()
            elif not backoff.sleep():
                return {**failures, **self._timed_out(left)}
            self._unblock(left)
            todo = left

    def _unblock(self, waiting: List[Delivery]) -> None:
        """Resumes this process's interrupted deliveries that hold older generations of the same records."""
        names = {each.job.resource for each in waiting if each.job is not None}
        if names:
            self._background([each for each in self.active() if each.job is not None and each.job.resource in names
                              and each.job.election is not None and each.job.error is None])

    def _timed_out(self, left: List[Delivery]) -> Failures:
        failures: Failures = {}
        for each in left:
            name = each.update.resource_id
            if each.mutex.taken() or each.outcome is None:
                failures[each] = UnknownOutcomeError(
                    f"another thread has been working on {name} for {self.session.wait_limit:g} s")
            else:
                logger.warning("%s is merged, and will be executed after the current executor finishes", name)
        return failures

    def _merge(self, batch: List[Delivery], failures: Failures) -> None:
        claim = Claim()
        with claim.running:
            mine = [each for each in batch if each.outcome is None and each.mutex.take(claim)]
            mine = [each for each in mine if each.outcome is None]
            try:
                if mine and self.session.closed:
                    raise ClosedError("the process is closed")
                merging.Batch(self.session, failures).run(mine)
            finally:
                for each in batch:
                    if each.outcome is not None:
                        self._uncache(each)

    def _uncache(self, delivery: Delivery) -> None:
        """Removes an update that has an outcome from its cache."""
        if delivery.cache is not None:
            delivery.cache._remove(delivery)
        elif delivery.outcome is Outcome.UNKNOWN and not delivery.finished and delivery not in self.given_up:
            self.given_up.append(delivery)

    def _finish(self, batch: List[Delivery], failures: Failures) -> None:
        claim = Claim()
        with claim.running:
            mine = [each for each in batch if each.outcome is not None and each.mutex.take(claim)]
            mine = [each for each in mine if not each.finished and each.pid == os.getpid()]
            self._release([each for each in mine if each.outcome is Outcome.WITHDRAWN and not each.released], failures)
            receipts = []
            for each in mine:
                if each.reference is not None:
                    each.reference.over()
                    if each.fallback and each.outcome is Outcome.MERGED:
                        receipts.append((each, fallback.receipt(each.reference)))
            self.session.client.persist_all([("DEL", key) for _, key in receipts if key])
            for each, _ in receipts:
                each.fallback = False
            advance(self.session, [each.job for each in mine if each.job is not None])
            for each in mine:
                if each.job is None or each.job.finished:
                    self._forget(each)

    def _release(self, withdrawn: List[Delivery], failures: Failures) -> None:
        held = [(each, each.reference) for each in withdrawn if each.reference is not None]
        found = self.session.client.persist_all([("REF.RELEASE", ref.resource, ref.owner) for _, ref in held])
        for (each, ref), reply in zip(held, found):
            if not isinstance(reply, Exception):
                each.record_release(reply)
            elif ref.held is not None:  # otherwise the acquire failed too, and the caller already has that error
                failures[each] = reply
                self.session.check_orphans()

    def _forget(self, delivery: Delivery) -> None:
        self._uncache(delivery)
        if delivery.reference is not None:
            self.session.forget(delivery.reference.owner)
            if delivery.job is not None and delivery.job.election is not None:
                self.session.check_orphans()
        self._all.pop(delivery, None)
        self._active.pop(delivery, None)
        delivery.encoded = b""
        delivery.finished = True

    def resume(self) -> List[str]:
        """Resumes deliveries stopped by an error or interrupt, and returns the resources that remain unfinished."""
        self._background([each for each in self.active() if each.retry_at <= now()])
        return [each.update.resource_id for each in self.active()]

    def _background(self, deliveries: List[Delivery]) -> None:
        if deliveries:
            report(self.flush(deliveries, wait=False))

    def close(self) -> Optional[Exception]:
        """Flushes everything and rejects further updates. Returns the first error not yet raised to a caller."""
        tried: Set[Delivery] = set()
        failures = self.drain(tried)
        self._takeover.stop()
        for _ in range(CLOSING_ROUNDS):
            failures.update(self.drain(tried))
        self._sealed = True
        failures.update(self.drain(tried))
        return next((error for each, error in failures.items() if not each.raised), None)

    def drain(self, tried: Set[Delivery]) -> Failures:
        """Flushes the deliveries that are not in tried, and adds them to tried."""
        deliveries = [each for each in {**self._all, **self._active} if each not in tried]
        if any(each.mutex.taken_by_caller() for each in deliveries):
            raise _reentrant()
        tried.update(deliveries)
        backoff = Backoff(self.session.wait_limit, 0.001, 0.05)
        for each in deliveries:
            while not _withdraw_uncached(each) and backoff.sleep():
                pass
        failed = [each for each in deliveries if each.job is not None and each.job.error is not None]
        if failed:
            logger.warning("records left to other processes because execute has failed: %d", len(failed))
        failures = expire([each for each in deliveries if each.job is None or each.job.error is None], wait=True)
        report(failures)
        return failures

    def unknown(self) -> List[Delivery]:
        return self.given_up + [each for each in self.active() if each.frozen and each.cache is None]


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


def expire(deliveries: Sequence[Delivery], wait: bool) -> Failures:
    """Flushes deliveries across processes. If a cached update's class overrides end_session, calls that first."""
    failures: Failures = {}
    groups: Dict[Outbox, List[Delivery]] = {}
    for each in deliveries:
        if each.cache is not None and each.outcome is None and each.update._ends_itself():
            try:
                each.update.end_session()
            except ReentrantCallError:
                raise
            except Exception as error:
                failures[each] = error
                continue
            each.withdraw()  # in case the override did not call Update.end_session
        groups.setdefault(each.outbox, []).append(each)
    for outbox, group in groups.items():
        failures.update(outbox.flush(group, wait))
    return failures


def report(failures: Failures) -> None:
    """Logs each error once, and passes it to the caches' on_error callbacks."""
    names: Dict[str, List[Delivery]] = {}
    for each, error in failures.items():
        each.retry_at = now() + min(each.outbox.session.ttl / 4, 5)
        if each.reported is not error:
            each.reported = error
            names.setdefault(repr(error), []).append(each)
    for group in names.values():
        error = failures[group[0]]
        more = f" and {len(group) - 1} more" if len(group) > 1 else ""
        logger.warning("failed to flush %s%s: %r", group[0].update.resource_id, more, error,
                       exc_info=None if isinstance(error, (PhononError, redis.RedisError)) else error)
        for each in group:
            if each.cache is not None:
                each.cache._report(each, failures[each])


def raise_first(failures: Failures) -> None:
    for each in failures:
        each.raised = True
    for error in failures.values():
        raise error


def _reentrant() -> ReentrantCallError:
    return ReentrantCallError("a signal handler or callback cannot flush the updates that the interrupted call is "
                              "working on: flush after that call has ended")


def _error_for(delivery: Delivery, error: Exception) -> Exception:
    """Converts a cluster-wide error to the exception that describes this update's actual outcome."""
    known: Exception
    if delivery.frozen and not isinstance(error, UnknownOutcomeError):
        known = UnknownOutcomeError(f"the update may have been merged: {error}")
    elif delivery.outcome is None and not delivery.frozen and isinstance(error, UnknownOutcomeError):
        known = NotAppliedError(f"the update was not merged: {error}")
    elif delivery.outcome is Outcome.MERGED and isinstance(error, TRANSIENT):
        known = UnknownOutcomeError(f"the update was merged, but its record may not have been executed: {error}")
    else:
        return error
    known.__cause__ = error
    return known
