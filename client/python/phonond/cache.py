"""LruCache buffers this process's updates until they are merged into their records in the cluster."""

import logging
import threading
import weakref
from collections import OrderedDict
from contextlib import suppress
from itertools import islice
from typing import Any, Callable, Collection, List, Optional, Sequence, Tuple, cast

from ._internal.jobs import runs
from ._internal.runtime import forks
from ._internal.runtime.claims import Claim
from ._internal.runtime.clock import Backoff, now
from ._internal.transport.pool import SMALLEST_ARGUMENT_LIMIT
from ._internal.updates import differences, merging, outbox
from ._internal.updates.checkpoints import Checkpoints
from ._internal.updates.delivery import Change, Delivery, Failures, Goal, Outcome
from ._internal.updates.upkeep import Upkeep
from .exceptions import (
    BackPressureError, CacheError, EncodingError, NotAppliedError, PartlyMergedError, PhononError, ReentrantCallError,
    TooLargeError, UnknownOutcomeError)
from .update import Update

__all__ = ["CacheError", "LruCache"]

logger = logging.getLogger("phonond")

# A full cache evicts this fraction of its entries (at least one) in a single pipeline.
_EVICTION_FRACTION = 0.01

# While evictions lag or fail, a cache grows to twice its max_entries, or to this size if that is more.
_SMALLEST_LIMIT = 100


class LruCache:
    """A thread-safe write-back cache that merges updates with the same key.

    Within five seconds, a checkpoint merges each change into its record in the background, and keeps the reference. So
    a worker that is killed loses only its last changes, provided that it keeps up: see unmerged_age.

    An update is flushed when it has been unchanged for its soft_session, when its hard_session elapses, when it is the
    least recently used of more than max_entries, when expire is called, or when its process is closed.

    A full cache evicts 1 % of its updates. set first flushes the cached update of its key if that has another
    collection or type, or would become too large. An update starts a record of its own if the stored one has another
    type, if the merged record would be too large, or if its merge has conflicted with others for a second.

    A worker keeps up to 10,000 merged records in memory while they wait for execute. It forgets older ones, which are
    taken over later. But it keeps updates with attributes that their records do not hold, and set then waits for room.

    :param on_error: called with the key and the exception if merging an update or executing its record fails. Both
        are retried.
    """

    def __init__(self, max_entries: int = 10000, *, on_error: Optional[Callable[[Any, Exception], object]] = None):
        self.max_entries = max_entries
        self._on_error = on_error
        self._failed: Optional[Update] = None
        self._reset()
        forks.watch(self)

    def _reset(self) -> None:
        self._mu = threading.RLock()  # never held during user callbacks or network calls
        self._entries: "OrderedDict[Any, Delivery]" = OrderedDict()
        self._given_up: List[Delivery] = []
        # Updates removed by force_expiry. Code written for phonon still changes and expires them.
        self._forced: "OrderedDict[Any, Optional[Update]]" = OrderedDict()
        self._outboxes: "weakref.WeakSet[outbox.Outbox]" = weakref.WeakSet()
        self._upkeep = Upkeep(self)
        self._checkpoints = Checkpoints()

    _forked = _reset  # the parent process owns the updates and merges them

    def __len__(self) -> int:
        return len(self._entries)

    def __contains__(self, key: Any) -> bool:
        return key in self._entries

    size = __len__

    @property
    def unmerged_age(self) -> float:
        """The age of the oldest change that is not known to be safe in the cluster, in seconds, or 0 if there is none.

        It stays below five unless the cluster is unavailable, or the changes come faster than checkpoints.
        """
        oldest = min((at for each in self._snapshot() if (at := each.oldest_change()) is not None), default=None)
        return 0.0 if oldest is None else now() - oldest

    def set(self, key: Any, val: Update) -> Optional[bool]:
        """Merges an update into the cached update with the same key, or adds it.

        Returns True if it was added, False if it was merged, and None if the key was flushed from the cache. After a
        cluster or encoding error, the cache has not accepted the update. It never calls execute.
        """
        if val._id is None:
            val._id = key
        try:
            size = val._check_mergeable()
        except UnknownOutcomeError as error:
            raise _rejected(error) from error
        own = val._delivery
        if own is not None and own.frozen:  # merging it into another update could count it twice
            outbox.raise_first(self._flush([own], Goal.MERGE))
            return None

        if val._merged_by_force() and val._sent_by_force:
            val._sent_by_force = False
            self._note_forced(key, val)
            outbox.raise_first(self._flush(differences.late_changes(val), Goal.MERGE))
            return None

        val._carrier = None
        try:
            entry = self._add_or_combine(key, val, size)
        except UnknownOutcomeError as error:
            raise _rejected(error) from error
        if entry is None:
            return True

        # The entry now carries the change, so a reference that the update has acquired by itself must be released.
        own = val._delivery
        if own is not None and own is not entry and own.cache is None and own.outcome is None:
            own.withdraw()
            self._flush([own], Goal.TRY)

        cached = entry.update
        if now() - cached._began < cached.hard_session or _flushed_in_background(cached):
            return False
        self._flush([entry], Goal.TRY)
        return None

    def _add_or_combine(self, key: Any, val: Update, size: int) -> Optional[Delivery]:
        """Returns the entry into which it has merged the update, or None if it has added the update."""
        backoff = None
        evicted = False
        while True:
            entry = self._entries.get(key)
            if entry is None:
                if not evicted:
                    self._make_room(val)
                    evicted = True
                elif self._add(key, val, size):
                    return None
            elif entry.outcome is not None:
                self._remove(entry)
            elif not self._admits(entry, val, size):
                self._flush_first(entry, Goal.MERGE)
            elif self._combine(entry, val, size):
                return entry
            elif entry.mutex.taken_by_caller():
                raise ReentrantCallError(f"a signal handler or callback cannot set {key!r} while it is being changed")
            elif _may_replace(entry, val):
                if self._add(key, val, size, entry):
                    return None
            elif entry.frozen and not entry.mutex.taken():
                self._flush_first(entry, Goal.TRY)
            elif backoff is None:
                backoff = Backoff(val._process._session.wait_limit, 0.0001, 0.05)
            elif not backoff.sleep():
                raise PhononError(f"update rejected: timed out waiting for another thread to release {key!r}")

    def _flush_first(self, entry: Delivery, goal: Goal) -> None:
        """Flushes an entry that is in the way of an update. Its error says nothing about that update."""
        error = self._flush([entry], goal).get(entry)
        if entry.outcome is None and error is not None:
            raise NotAppliedError(f"update rejected: the cached update of {entry.key!r} must be merged first, which "
                                  f"failed: {error}") from error

    def _set_without_waiting(self, key: Any, val: Update) -> Optional[bool]:
        """Like set, for an event loop. Returns None, and does nothing, if set might block."""
        kind = val._kind()
        if not kind.background or kind.merges_in_loop or val._delivery is not None:
            return None
        if val._id is None:
            val._id = key
        if (size := val._checked_size()) > SMALLEST_ARGUMENT_LIMIT:
            return None

        val._carrier = None
        entry = self._entries.get(key)
        if entry is not None:
            limit = val._process._session.client.accepted_size
            fits = entry.size + size <= limit and _same_record(entry.update, val)
            return False if fits and self._combine(entry, val, size) else None
        if self._reason_to_wait(val) is not None:
            return None
        return self._add(key, val, size) or None

    def _make_room(self, val: Update) -> None:
        """Evicts if the cache is full, and waits while it cannot take a new key."""
        if len(self._entries) >= self.max_entries and not _flushed_in_background(val):
            val._process._scheduler.executor.note_caller()
            self._evict()
        end = None
        while (reason := self._reason_to_wait(val)) is not None:
            end = end or now() + val._process._session.wait_limit
            if now() >= end:
                raise BackPressureError(f"update rejected: {reason}")
            val._checked_size()  # the process may have been closed
            self._upkeep.await_eviction()

    def _reason_to_wait(self, val: Update) -> Optional[str]:
        """Returns why the cache cannot take a new key, if so."""
        if len(self._entries) >= max(2 * self.max_entries, _SMALLEST_LIMIT):
            return "the cache is full, and its updates cannot be merged"
        process = val._process
        if not process._scheduler.overloaded():
            return None
        if runs.current() is not None:  # execute itself must not wait for the records behind it
            return None
        if process._outbox.recover and not val._has_local_attributes():  # the record can be left to the takeover
            return None
        return "too many records are waiting for execute"

    def _add(self, key: Any, val: Update, size: int, replaced: Optional[Delivery] = None) -> bool:
        """Adds an update. Returns False if another thread added the key first.

        :param replaced: the entry of the key, if that is being merged
        """
        delivery = val._delivery
        if delivery is None or delivery.outcome is not None or delivery.cache is not None:
            delivery = val._new_delivery()

        claim = Claim()
        with claim.running:
            if not delivery.mutex.take(claim):
                raise PhononError(f"another call is working on {val.resource_id}")
            if delivery.outcome is not None:  # withdrawn by Process.close
                return False

            # Add the entry before acquiring the reference, which an interrupt would otherwise leak.
            delivery.prepare()
            self._outboxes.add(cast(outbox.Outbox, delivery.outbox))
            with self._mu:
                if self._entries.get(key) is not replaced:
                    return False
                delivery.key = key
                delivery.size = size
                delivery.changed_at = now()
                if replaced is not None:
                    delivery.previous, replaced.previous = replaced, None
                    self._entries[key] = delivery
                    self._entries.move_to_end(key)
                elif self._entries.setdefault(key, delivery) is not delivery:
                    return False
                delivery.cache = self
            if not val._kind().background:
                self._acquire(delivery)
        delivery.mutex.drop(claim)

        if val._kind().background:
            self._upkeep.acquire(delivery)
        self._upkeep.schedule(val)
        self._checkpoints.schedule(delivery)
        if len(self._entries) > self.max_entries:
            self._upkeep.evict()
        return True

    def _acquire(self, entry: Delivery) -> None:
        """Acquires the reference of a new entry, or removes the entry and raises."""
        try:
            began = now()
            with suppress(BackPressureError):  # its changes can accumulate in the cache meanwhile
                merging.acquire(entry.outbox.session, [entry])
            self._checkpoints.waited += now() - began
        except Exception:
            entry.withdraw()
            self._remove(entry)
            entry.cache = None
            raise

    def _admits(self, entry: Delivery, val: Update, size: int) -> bool:
        """Whether an update belongs in an entry, and the result could be sent. Otherwise the entry must leave first."""
        if not _same_record(entry.update, val):
            return False
        client = val._process._session.client
        if entry.size + size <= client.accepted_size or entry.update is val or entry.outbox.session.closed:
            return True

        claim = Claim()
        with claim.running:
            if not entry.mutex.take(claim) or entry.frozen:
                return True  # _combine waits
            entry.show()
            entry.size = _update_of(entry)._checked_size()

        try:
            client.check_size(entry.resource, entry.size + size)
        except TooLargeError:
            return False
        return True

    def _combine(self, entry: Delivery, val: Update, size: int) -> bool:
        """Merges an update into an entry. Returns False if the entry is in use or being flushed."""
        claim = Claim()
        with claim.running:
            if not entry.mutex.take(claim) or entry.ending_elsewhere() or entry.outcome is not None:
                return False
            entry.cache = self
            if entry.outbox.session.closed:  # its process failed to flush it on close
                self._outboxes.add(val._process._outbox)
                cached = _update_of(entry)
                cached._process = val._process
                cached._given_process = val._given_process
                entry.move_to(val._process._outbox)
            if entry.frozen:
                return False

            entry.raised = False
            self._touch(entry)
            if entry.changed_at is None:  # first, so that a checkpoint that misses the mutex queues the entry again
                entry.changed_at = now()
            self._checkpoints.schedule(entry)
            entry.add(val)
            if entry.update is not val:
                val._carrier = entry
                entry.size += size
        entry.mutex.drop(claim)
        self._upkeep.schedule(entry.update)
        return True

    def _touch(self, entry: Delivery) -> None:
        entry.update._touched = now()
        self._mark_recent(entry)

    def _mark_recent(self, entry: Delivery) -> None:
        """Marks an entry as most recently used."""
        with self._mu:
            if self._entries.get(entry.key) is entry:
                self._entries.move_to_end(entry.key)

    def _evict(self) -> None:
        # An overridden end_session may call execute, which must not run in the caller's transaction.
        victims = [each for each in self._victims(len(self) - self.max_entries) if not each.update._ends_itself()]
        for entry, error in self._flush(victims, Goal.TRY).items():
            if entry.outcome is None:
                concerns_entry = isinstance(error, (BackPressureError, EncodingError, TooLargeError))
                if isinstance(error, PhononError) and not concerns_entry:
                    raise error  # the cache is full and the cluster is not accepting updates
                self._mark_recent(entry)

    def _victims(self, surplus: int, skip: Collection[Delivery] = ()) -> List[Delivery]:
        """Returns the entries to evict next."""
        headroom = max(1, int(self.max_entries * _EVICTION_FRACTION))
        count = min(max(surplus + headroom, 1), merging.BATCH)
        with self._mu:
            oldest = list(islice(self._entries.values(), count + len(skip)))
        oldest = [each for each in oldest if each not in skip][:count]
        if len(self._entries) <= self.max_entries:
            return oldest

        at = now()
        for each in oldest:
            if each.retry_at > at:  # its eviction has failed: do not retry it for every new key
                self._mark_recent(each)
        return [each for each in oldest if each.retry_at <= at]

    def _remove(self, delivery: Delivery) -> None:
        """Removes an entry, or notes the outcome of the previous of one."""
        if self._entries.get(delivery.key) is not delivery and delivery.outcome is not Outcome.UNKNOWN:
            return
        with self._mu:
            if delivery.outcome is Outcome.UNKNOWN and not delivery.finished and delivery not in self._given_up:
                self._given_up.append(delivery)
            if self._entries.get(delivery.key) is delivery:
                if delivery.update._forced:
                    self._note_forced(delivery.key, _update_of(delivery))
                self._entries.pop(delivery.key, None)

    def _note_forced(self, key: Any, update: Update) -> None:
        with self._mu:
            self._forced[key] = update
            if len(self._forced) > self.max_entries:
                self._forced.popitem(last=False)

    def _snapshot(self) -> List[Delivery]:
        with self._mu:
            return list(self._entries.values())

    def get(self, key: Any) -> Update:
        """Returns the cached update, with the changes that checkpoints have merged, and marks it as used.

        Raises KeyError if there is none.
        """
        entry = self._entries[key]
        self._touch(entry)
        self._checkpoints.schedule(entry)  # the application may change the object
        return _shown(entry)

    def items(self) -> List[Tuple[Any, Update]]:
        """Returns the (key, update) pairs with the changes that are certainly not merged yet."""
        entries = self._snapshot()
        for each in entries:
            _shown(each)
        return [(each.key, cast(Update, change)) for each in entries for change in each.unmerged()]

    def unknown(self, clear: bool = False) -> List[Tuple[Any, Update]]:
        """Returns the (key, update) pairs whose merge outcome is unknown.

        The client resends such a merge until its receipt expires, after at most ten minutes. The next flush then raises
        UnknownOutcomeError once, and the update stays listed until it is cleared.

        :param clear: whether to forget the updates that are not retried because their receipts have expired
        """
        with self._mu:
            cached = [part for each in self._snapshot() for part in (each.previous, each) if part is not None]
            found = self._given_up + [each for each in cached if each.frozen and not each.is_safe()]
            if clear:
                self._given_up = []
        return [(each.key, cast(Update, each.change)) for each in found]

    def pop(self, key: Any) -> Update:
        """Removes and returns an update without merging it. Raises KeyError if there is none.

        If a checkpoint has merged changes of it, pop removes it too, but raises PartlyMergedError, whose attribute
        unmerged has the others.
        """
        entry = self._entries[key]
        backoff = Backoff(entry.outbox.session.wait_limit, 0.0001, 0.05)
        while (unmerged := self._withdraw(entry)) is None:
            if (previous := entry.unmerged_previous()) is not None and previous.frozen:
                outbox.raise_first(self._flush([previous], Goal.MERGE))
            elif entry.leaving() or entry.mutex.taken_by_caller() or not backoff.sleep():
                raise UnknownOutcomeError(f"{entry.update.resource_id} is being merged")

        self._flush([entry], Goal.ATTEMPT)
        if entry.partly_merged:
            error = PartlyMergedError(f"a checkpoint has merged earlier changes of {entry.update.resource_id}")
            error.unmerged = unmerged[0] if unmerged else None
            raise error
        return cast(Update, unmerged[0])

    def _withdraw(self, entry: Delivery) -> Optional[List[Change]]:
        """Removes an entry with its previous, and returns their changes, or None if either is being merged."""
        claim = Claim()
        with claim.running:
            if not entry.mutex.take(claim) or entry.frozen:
                return None
            if entry.outcome is not None:
                raise KeyError(entry.key)
            previous = entry.unmerged_previous()
            if previous is not None and (not previous.mutex.take(claim) or previous.frozen):
                return None
            entry.show()
            unmerged = entry.unmerged()
            for each in filter(None, (previous, entry)):
                each.withdraw()
            self._remove(entry)
            return unmerged

    def expire(self, key: Any) -> None:
        """Merges an update into its record and removes it from the cache. If it held the last reference, executes the
        record. If an exception is raised before the merge, the update stays cached."""
        if key in self._entries or key not in self._forced:
            self._expire([self._entries[key]])
        else:
            self._expire(*self._late_changes([key]))

    def expire_oldest(self) -> None:
        """Expires the least recently used update."""
        with self._mu:
            oldest = list(islice(self._entries.values(), 1))
        self._expire(oldest)

    def expire_all(self) -> None:
        """Merges all updates, and waits until the records whose generations they ended are stored.

        Continues after an exception, and raises the most serious one at the end.

        An error about an unmerged update is more serious than one about an unstored record.

        It makes one attempt to store each record. It waits up to 40 s for a backoff to end (Process.close waits four
        seconds), and up to execute_timeout for a background call of execute. It waits for the cluster or another worker
        until nothing has progressed for the process's ttl plus the client's timeout.
        """
        late, lost = self._late_changes(list(self._forced))
        self._expire(self._everything(late), lost, whole=True)
        if runs.current() is None:
            for box in list(self._outboxes):
                if not box.session.closed and (error := box.takeover.collect()) is not None:
                    raise error

    def merge_all(self) -> None:
        """Merges all updates without waiting for execute. They are then safe in the cluster."""
        late, lost = self._late_changes(list(self._forced))
        self._expire(self._everything(late), lost, Goal.MERGE, whole=True)

    def _everything(self, late: List[Delivery]) -> List[Delivery]:
        entries = self._snapshot()
        # Include interrupted updates that belong to no cache: they may hold references to the same records.
        leaving = []
        for box in list(self._outboxes):
            if not box.session.closed:
                leaving += [each for each in box.unstored() if each.cache is self or _interrupted_outside_cache(each)]
        return list(dict.fromkeys(leaving + entries + late))

    def _late_changes(self, keys: List[Any]) -> Tuple[List[Delivery], Optional[Exception]]:
        """Returns the deliveries for changes to the updates that force_expiry has removed, and any error."""
        found: List[Delivery] = []
        lost = None
        for key in keys:
            update = self._forced.get(key)
            try:
                found += [] if update is None else differences.late_changes(update)
            except EncodingError as error:  # it is raised once, so that later flushes can succeed
                self._forced[key] = None
                lost = error
        return found, lost

    def purge(self) -> None:
        """Expires the updates whose soft_session or hard_session has elapsed."""
        self._expire([each for each in self._snapshot() if each.update.is_expired()])

    def _expire(
        self, deliveries: Sequence[Delivery], error: Optional[Exception] = None, goal: Goal = Goal.STORE,
        whole: bool = False,
    ) -> None:
        """Flushes deliveries. error concerns a change that is not merged, and so takes precedence.

        :param whole: whether the flush answers for all updates, also those that another thread has given up
        """
        for box in list(self._outboxes):
            box.scheduler.executor.note_caller()
        self._share_flush(deliveries)
        failures = self._flush(deliveries, goal)
        if error is not None:
            raise error
        if whole:
            given_up = {each: merging.expired(each) for each in self._given_up if not each.expiry_raised}
            failures = {**given_up, **failures}
        outbox.raise_first(failures)

    def _share_flush(self, deliveries: Sequence[Delivery]) -> None:
        """Has the cache's threads help with a large flush."""
        self._upkeep.share(deliveries)

    def _flush(self, deliveries: Sequence[Delivery], goal: Goal) -> Failures:
        for each in deliveries:
            if self._entries.get(each.key) is each:
                each.cache = self  # an interrupt in _add may have skipped this
        failures = outbox.expire(deliveries, goal)
        for each in deliveries:
            if each.outcome is not None:
                self._remove(each)
        outbox.report(failures)
        return failures

    def _report(self, delivery: Delivery, error: BaseException) -> None:
        self._failed = _update_of(delivery)
        if self._on_error is not None and isinstance(error, Exception):
            try:
                delivery.outbox.session.call(self._on_error, delivery.key, error)
            except ReentrantCallError:
                raise
            except Exception:
                logger.exception("on_error failed")

    def get_last_failed(self) -> Optional[Update]:
        """Returns the last update whose flush raised an exception."""
        return self._failed


def _update_of(entry: Delivery) -> Update:
    """A delivery knows its update only as a Change, but a cache accepts nothing but Updates."""
    return cast(Update, entry.update)


def _shown(entry: Delivery) -> Update:
    """Returns an entry's update, once that has all its changes, and containers that no merge replaces."""
    backoff = None
    while entry.outcome is None:
        hidden = entry.parts is not None and entry.parts.hidden
        if entry.unshared and not hidden:
            break
        claim = Claim()
        with claim.running:
            if entry.mutex.take(claim):
                entry.unshare()
                if hidden:
                    entry.show()
                break
        backoff = backoff or Backoff(entry.outbox.session.wait_limit, 0.0001, 0.05)
        if not hidden or entry.mutex.taken_by_caller() or not backoff.sleep():
            break
    return _update_of(entry)


def _rejected(error: UnknownOutcomeError) -> NotAppliedError:
    """The unknown outcome is that of another update or command. The update of set is certainly not accepted."""
    return NotAppliedError(f"update rejected: {error}")


def _may_replace(entry: Delivery, val: Update) -> bool:
    """Whether set should start a new entry, instead of waiting for the cluster."""
    is_new = entry.update is not val and entry.outbox is val._process._outbox
    return val._kind().background and is_new and entry.leaving() and not entry.unmerged_previous()


def _interrupted_outside_cache(delivery: Delivery) -> bool:
    return delivery.cache is None and not delivery.raised and not delivery.mutex.taken()


def _flushed_in_background(update: Change) -> bool:
    return update._kind().background or update._ends_itself()


def _same_record(cached: Change, val: Update) -> bool:
    """Whether two updates of a key may be merged. Raises EncodingError if they must not even share the key."""
    if not _same_collection(cached, val):
        return False
    ours, theirs = cached._kind(), val._kind()
    if ours is theirs or ours.merges_with(theirs.type):
        return True
    if ours.named or theirs.named:
        raise EncodingError(f"{cached.resource_id} has a cached update of type {ours.type!r}, not {theirs.type!r}: use "
                            "another key, or the same phonond_type")
    ours.note_neighbour(theirs.type, val.resource_id)
    return False


def _same_collection(one: Change, other: Update) -> bool:
    """Models have no collections, but may have a field of that name."""
    return type(one)._prefix is not Update._prefix or one.collection == getattr(other, "collection", one.collection)
