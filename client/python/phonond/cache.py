"""LruCache buffers this process's updates until they are merged into their records in the cluster."""

import logging
import os
import threading
import time
import weakref
from collections import OrderedDict
from itertools import islice
from typing import Any, Callable, List, Optional, Sequence, Tuple

from . import forks, merging, outbox
from .claims import Claim
from .clock import Backoff, now
from .delivery import Delivery, Failures, Outcome
from .exceptions import CacheError, EncodingError, PhononError, ReentrantCallError, TooLargeError, UnknownOutcomeError
from .update import Update

__all__ = ["CacheError", "LruCache"]

logger = logging.getLogger("phonond")

# A full cache evicts this fraction of its entries (at least one) in a single pipeline.
EVICTION_FRACTION = 0.01

# Bounds of the interval between scans for expired updates, in seconds.
SHORTEST_INTERVAL, LONGEST_INTERVAL = 0.01, 5.0


class LruCache:
    """A thread-safe write-back cache that merges updates with the same key.

    An update is flushed when it has been unchanged for its soft_session, when its hard_session elapses, when it is the
    least recently used of more than max_entries, when expire is called, or when its process is closed.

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
        # Keys removed by force_expiry. Code written for phonon or earlier releases still calls expire on them.
        self._forced: "OrderedDict[Any, None]" = OrderedDict()
        self._outboxes: "weakref.WeakSet[outbox.Outbox]" = weakref.WeakSet()
        self._thread: Optional[threading.Thread] = None  # flushes expired updates
        self._interval = LONGEST_INTERVAL

    _forked = _reset  # the parent process owns the updates and merges them

    def __len__(self) -> int:
        return len(self._entries)

    def __contains__(self, key: Any) -> bool:
        return key in self._entries

    size = __len__

    def set(self, key: Any, val: Update) -> Optional[bool]:
        """Merges an update into the cached update with the same key, or adds it.

        Returns True if it was added, False if it was merged, and None if the key was flushed from the cache. After a
        cluster or encoding error, the cache has not accepted the update.
        """
        if val._id is None:
            val._id = key
        val._check_mergeable()
        own = val._delivery
        if own is not None and own.frozen:  # merging it into another update could count it twice
            self._expire([own])
            return None
        if own is not None and own.outcome is Outcome.MERGED and val._sent_by_force:
            val._sent_by_force = False
            self._note_forced(key)
            return None
        val._carrier = None
        backoff = Backoff(val._process._session.wait_limit, 0.0001, 0.05)
        evicted = False
        while True:
            entry = self._entries.get(key)
            if entry is None:
                if len(self._entries) >= self.max_entries and not evicted:
                    self._evict()
                    evicted = True
                elif self._add(key, val):
                    return True
            elif entry.outcome is not None:
                self._remove(entry)
            elif self._combine(entry, val):
                break
            elif entry.mutex.taken_by_caller():
                raise ReentrantCallError(f"a signal handler or callback cannot set {key!r} while it is being changed")
            elif entry.frozen and not entry.mutex.taken():
                failures = self._flush([entry], wait=False)
                if entry.outcome is None:
                    outbox.raise_first(failures)
            elif not backoff.sleep():
                raise PhononError(f"update rejected: timed out waiting for another thread to release {key!r}")
        own = val._delivery
        if own is not None and own is not entry and own.cache is None and own.outcome is None:
            own.withdraw()
            self._flush([own], wait=False)
        if now() - entry.update._began >= entry.update.hard_session:
            self._flush([entry], wait=False)
            return None
        return False

    def _add(self, key: Any, val: Update) -> bool:
        """Adds an update. Returns False if another thread added the key first."""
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
            self._outboxes.add(delivery.outbox)
            with self._mu:
                if key in self._entries:
                    return False
                delivery.key = key
                if self._entries.setdefault(key, delivery) is not delivery:
                    return False
                delivery.cache = self
            try:
                merging.acquire(delivery.outbox.session, [delivery])
            except Exception:
                delivery.withdraw()
                self._remove(delivery)
                delivery.cache = None
                raise
        self._schedule_expiry(val)
        return True

    def _combine(self, entry: Delivery, val: Update) -> bool:
        """Merges an update into an entry. Returns False if the entry is in use or being flushed."""
        claim = Claim()
        with claim.running:
            if not entry.mutex.take(claim) or entry.outcome is not None:
                return False
            entry.cache = self
            if entry.outbox.session.closed:  # its process failed to flush it on close
                self._outboxes.add(val._process._outbox)
                entry.move_to(val)
            if entry.frozen:
                return False
            entry.raised = False
            self._touch(entry)
            if entry.update is not val:
                entry.outbox.session.call(entry.update.refresh, val)
                val._carrier = entry
        self._schedule_expiry(entry.update)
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
        count = len(self._entries) - self.max_entries + max(1, int(self.max_entries * EVICTION_FRACTION))
        with self._mu:
            oldest = list(islice(self._entries.values(), min(max(count, 1), merging.BATCH)))
        if len(self._entries) > self.max_entries:  # some evictions failed: do not retry them for every new key
            oldest = [each for each in oldest if each.retry_at <= now()]
        for entry, error in self._flush(oldest, wait=False).items():
            if entry.outcome is None:
                if isinstance(error, PhononError) and not isinstance(error, (EncodingError, TooLargeError)):
                    raise error  # the cache is full and the cluster is not accepting updates
                self._mark_recent(entry)

    def _remove(self, delivery: Delivery) -> None:
        with self._mu:
            if self._entries.get(delivery.key) is delivery:
                if delivery.outcome is Outcome.UNKNOWN and delivery not in self._given_up:
                    self._given_up.append(delivery)
                if delivery.update._forced:
                    self._note_forced(delivery.key)
                self._entries.pop(delivery.key, None)

    def _note_forced(self, key: Any) -> None:
        with self._mu:
            self._forced[key] = None
            if len(self._forced) > self.max_entries:
                self._forced.popitem(last=False)

    def _snapshot(self) -> List[Delivery]:
        with self._mu:
            return list(self._entries.values())

    def get(self, key: Any) -> Update:
        """Returns the cached update and marks it as used. Raises KeyError if there is none."""
        entry = self._entries[key]
        self._touch(entry)
        return entry.update

    def items(self) -> List[Tuple[Any, Update]]:
        """Returns the (key, update) pairs that are certainly not merged yet."""
        return [(each.key, each.update) for each in self._snapshot() if each.outcome is None and not each.frozen]

    def unknown(self, clear: bool = False) -> List[Tuple[Any, Update]]:
        """Returns the (key, update) pairs whose merge outcome is unknown.

        :param clear: whether to forget the updates that are not retried because their receipts have expired
        """
        with self._mu:
            found = self._given_up + [each for each in self._snapshot() if each.frozen]
            if clear:
                self._given_up = []
        return [(each.key, each.update) for each in found]

    def pop(self, key: Any) -> Update:
        """Removes and returns an update without merging it. Raises KeyError if there is none."""
        entry = self._entries[key]
        claim = Claim()
        with claim.running:
            if not entry.mutex.take(claim) or entry.frozen:
                raise UnknownOutcomeError(f"{entry.update.resource_id} is being merged")
            if entry.outcome is not None:
                raise KeyError(key)
            entry.withdraw()
            self._remove(entry)
        self._flush([entry], wait=False)
        return entry.update

    def expire(self, key: Any) -> None:
        """Merges an update into its record and removes it from the cache. If it held the last reference, executes the
        record. If an exception is raised before the merge, the update stays cached."""
        if key in self._entries or key not in self._forced:
            self._expire([self._entries[key]])

    def expire_oldest(self) -> None:
        """Expires the least recently used update."""
        with self._mu:
            oldest = list(islice(self._entries.values(), 1))
        self._expire(oldest)

    def expire_all(self) -> None:
        """Expires all updates, and waits for those that other threads are expiring.

        Continues after an exception, and raises the first one at the end.
        """
        entries = self._snapshot()
        # Include interrupted updates that belong to no cache: they may hold references to the same records.
        leaving = [each for box in list(self._outboxes) if not box.session.closed for each in box.active()
                   if each.cache is self or each.cache is None and not each.raised and not each.mutex.taken()]
        self._expire(list(dict.fromkeys(leaving + entries)))

    def purge(self) -> None:
        """Expires the updates whose soft_session or hard_session has elapsed."""
        self._expire([each for each in self._snapshot() if each.update.is_expired()])

    def _expire(self, deliveries: Sequence[Delivery]) -> None:
        outbox.raise_first(self._flush(deliveries, wait=True))

    def _flush(self, deliveries: Sequence[Delivery], wait: bool) -> Failures:
        for each in deliveries:
            if self._entries.get(each.key) is each:
                each.cache = self  # an interrupt in _add may have skipped this
        failures = outbox.expire(deliveries, wait)
        for each in deliveries:
            if each.outcome is not None:
                self._remove(each)
        outbox.report(failures)
        return failures

    def _report(self, delivery: Delivery, error: Exception) -> None:
        self._failed = delivery.update
        if self._on_error is not None:
            try:
                delivery.outbox.session.call(self._on_error, delivery.key, error)
            except ReentrantCallError:
                raise
            except Exception:
                logger.exception("on_error failed")

    def get_last_failed(self) -> Optional[Update]:
        """Returns the last update whose flush raised an exception."""
        return self._failed

    def _schedule_expiry(self, update: Update) -> None:
        """Starts the expiry thread if needed. It runs until the cache has nothing left to flush."""
        with self._mu:
            self._interval = max(min(self._interval, update.soft_session / 4, update.hard_session / 4),
                                 SHORTEST_INTERVAL)
            if self._thread is None or not self._thread.is_alive():
                self._thread = threading.Thread(target=self._run, name="phonond cache", daemon=True)
                self._thread.start()

    def _run(self) -> None:
        pid, last = os.getpid(), now()
        while True:
            time.sleep(min(self._interval, 0.1))
            with self._mu:
                if pid != os.getpid() or self._thread is not threading.current_thread():
                    return  # gevent's threads survive a fork
                if self._entries and now() - last < self._interval:
                    continue
                entries = [each for each in self._snapshot() if not each.outbox.session.closed]
                if not entries:
                    self._thread, self._interval = None, LONGEST_INTERVAL
                    return
            try:
                self._flush([each for each in entries if each.retry_at <= now() and each.update.is_expired()], False)
            except Exception:
                logger.exception("failed to flush expired updates")
            last = now()
