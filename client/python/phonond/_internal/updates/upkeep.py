"""Upkeep runs the background threads of an LruCache. They acquire references, and flush expired and surplus updates."""

import logging
import threading
from collections import deque
from typing import Collection, Deque, Dict, List, Optional, Protocol, Sequence

import redis

from ...exceptions import PhononError
from ..runtime.background import Background, Signal
from ..runtime.claims import Claim
from ..runtime.clock import now
from . import merging
from .delivery import Change, Delivery, Failures, Goal, Sender
from .merging import BATCH

logger = logging.getLogger("phonond")

# Bounds of the interval between scans for expired updates, in seconds.
SHORTEST_INTERVAL, LONGEST_INTERVAL = 0.01, 5.0

# How many threads merge at a time when there is more than a pipeline to merge. They hide the round trips.
MERGERS = 3

# How long the thread that acquires references waits for more new keys before it exits, in seconds.
ACQUIRER_IDLE_TIME = 1.0


class Entries(Protocol):
    """The part of LruCache that its threads work on."""

    max_entries: int

    def __len__(self) -> int: ...
    def _snapshot(self) -> List[Delivery]: ...
    def _victims(self, surplus: int, skip: Collection[Delivery]) -> List[Delivery]: ...
    def _flush(self, deliveries: Sequence[Delivery], goal: Goal) -> Failures: ...


class Upkeep:
    def __init__(self, cache: Entries) -> None:
        self._cache = cache
        self._flusher = Background("cache", self._flush)
        self._interval = LONGEST_INTERVAL
        self._scanned = now()
        self._mergers = [Background("merge", self._merge) for _ in range(MERGERS - 1)]
        self._shared: Deque[Sequence[Delivery]] = deque()  # the batches of a large flush
        self._choosing = threading.Lock()  # only the background threads take it
        self._evicting: Dict[Delivery, None] = {}
        self._evicted = Signal()
        self._acquirer = Background("references", self._acquire)
        self._unreferenced: Deque[Delivery] = deque()
        self._acquired_at = 0.0

    def schedule(self, update: Change) -> None:
        """Has an update flushed in time. The thread runs until the cache has nothing left to flush."""
        interval = max(min(update.soft_session, update.hard_session) / 4, SHORTEST_INTERVAL)
        if interval < self._interval:
            self._interval = interval
            self._flusher.end_pause()
        self._flusher.start()

    def acquire(self, delivery: Delivery) -> None:
        self._unreferenced.append(delivery)
        self._acquirer.wake()

    def evict(self) -> None:
        self._flusher.wake()

    def await_eviction(self) -> None:
        self.evict()
        self._evicted.wait(SHORTEST_INTERVAL)

    def share(self, deliveries: Sequence[Delivery]) -> None:
        """Merges the updates of a large flush from the end, while the flush itself starts at the beginning."""
        rest = [each for each in deliveries[BATCH:] if each.outcome is None and each.update._kind().background]
        if rest and not rest[0].outbox.scheduler.blocks_executor():
            self._shared = deque(rest[i:i + BATCH] for i in range(0, len(rest), BATCH))
            for each in self._mergers:
                each.start()

    def _flush(self) -> Optional[float]:
        cache = self._cache
        if now() - self._scanned >= self._interval or not cache:
            interval, self._interval = self._interval, LONGEST_INTERVAL  # before the snapshot, so no set is missed
            entries = [each for each in cache._snapshot() if not each.outbox.session.closed]
            if not entries:
                return None
            self._interval = min(self._interval, interval)
            expired = [each for each in entries if each.retry_at <= now() and each.update.is_expired()]
            self.share(expired)
            cache._flush(expired, Goal.TRY)
            self._scanned = now()

        if len(cache) <= cache.max_entries:
            return self._scanned + self._interval - now()
        return 0 if self._evict() else SHORTEST_INTERVAL

    def _merge(self) -> Optional[float]:
        try:
            batch = self._shared.pop()
        except IndexError:
            return 0 if self._evict() else None
        self._cache._flush([each for each in batch if each.outcome is None and each.retry_at <= now()], Goal.TRY)
        return 0

    def _evict(self) -> bool:
        """Flushes a pipeline of surplus entries, and returns whether one has left the cache."""
        cache = self._cache
        with self._choosing:
            surplus = len(cache) - len(self._evicting) - cache.max_entries
            victims = cache._victims(surplus, self._evicting) if surplus > 0 else []
            victims = [each for each in victims if not each.outbox.session.closed]
            self._evicting.update(dict.fromkeys(victims))

        try:
            lagging = surplus > min(BATCH, cache.max_entries) // 2
            if victims and lagging and victims[0].update._kind().background:
                for merger in self._mergers:
                    merger.start()
            cache._flush(victims, Goal.TRY)
        finally:
            for each in victims:
                del self._evicting[each]
            self._evicted.set()
        return any(each.outcome is not None for each in victims)

    def _acquire(self) -> Optional[float]:
        """Acquires the references of new keys. After an error, their merges acquire them, and report it."""
        if not self._unreferenced:
            return ACQUIRER_IDLE_TIME if now() - self._acquired_at < ACQUIRER_IDLE_TIME else None
        groups: Dict[Sender, List[Delivery]] = {}
        claim = Claim()
        with claim.running:
            for _ in range(min(len(self._unreferenced), BATCH)):
                each = self._unreferenced.popleft()
                if each.outcome is not None:
                    continue
                if not each.mutex.take(claim):
                    self._unreferenced.append(each)
                elif each.outcome is None and not each.frozen:
                    each.acquiring = True
                    groups.setdefault(each.outbox, []).append(each)

        try:
            for box, group in groups.items():
                try:
                    merging.acquire(box.session, group)
                except (PhononError, redis.RedisError) as error:
                    logger.info("failed to acquire references: %s", error)
        finally:
            for group in groups.values():
                for each in group:
                    each.acquiring = False
        self._acquired_at = now()
        return 0 if groups else SHORTEST_INTERVAL
