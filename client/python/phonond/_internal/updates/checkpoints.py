"""Checkpoints merges the changes of a cache's entries in the background, and leaves the entries in the cache.

A checkpoint moves an entry's changes into a part, which has a reference of its own, and is merged like any update. The
entry's reference keeps the generation from ending.
"""

import time
from collections import deque
from typing import Deque, List, Optional, Tuple

from ...exceptions import ClosedError, NotAcquiredError
from ..runtime.background import Background
from ..runtime.claims import Claim
from ..runtime.clock import now
from ..transport.link import TRANSIENT
from . import merging, outbox
from .delivery import Delivery, Failures, Goal

# The age at which changes are merged, in seconds. The rest of five seconds is for the queue.
DELAY = 2.5

# Changes are merged this many seconds earlier to share a pipeline with older ones.
WINDOW = 0.25

# The share of the CPU time that checkpoints may take from a program that is busy.
SHARE = 0.12

# A program is busy while it computes, or waits for references, for more than this share of SAMPLE_TIME seconds.
BUSY, SAMPLE_TIME = 0.4, 0.05

# The length of a pipeline while the program is busy, which all but stands still until that is merged.
BUSY_BATCH = 250

# These errors are no failures of the update, whose flush can still succeed.
_UNREPORTED = (*TRANSIENT, ClosedError, NotAcquiredError, merging.CannotJoinError)


class Checkpoints:
    def __init__(self) -> None:
        self.waited = 0.0  # roughly how many seconds set has spent acquiring references
        self._queue: Deque[Tuple[float, Delivery]] = deque()  # each entry with the time at which it is due
        self._batch = BUSY_BATCH  # the length of the next pipeline
        self._thread = Background("checkpoints", self._work)

    def schedule(self, entry: Delivery) -> None:
        """Has an entry's changes merged in time."""
        if not entry.queued:
            self._queue.append((now() + DELAY, entry))
            self._thread.start()
            entry.queued = True  # last: after an interrupt, it is better queued twice than never

    def _work(self) -> Optional[float]:
        began = time.thread_time()
        failures: Failures = {}
        entries = self._due()
        try:
            parts = [part for each in entries if (part := _next_part(each, failures)) is not None]
            failures.update(outbox.expire(parts, Goal.TRY))
        finally:
            for each in entries:
                if each.previous is not None and each.previous.finished:
                    each.previous = None
                if each.oldest_change() is not None:
                    self.schedule(each)
        outbox.report({each: error for each, error in failures.items() if not isinstance(error, _UNREPORTED)})

        busy = self._give_way((time.thread_time() - began) * (1 / SHARE - 1))
        self._batch = BUSY_BATCH if busy else merging.BATCH
        return self._queue[0][0] - now() if self._queue else None

    def _give_way(self, seconds: float) -> bool:
        """Pauses for up to that long, while the program's other threads are busy. Returns whether they were.

        It pauses twice as long for a program that waits for references, because that also waits while the cluster
        merges a checkpoint.
        """
        busy = False
        while seconds > 0:
            began, used, waited = now(), time.process_time(), self.waited
            time.sleep(min(seconds, SAMPLE_TIME))
            took = now() - began
            if self.waited - waited > BUSY * took:
                seconds -= took / 2
            elif time.process_time() - used > BUSY * took:
                seconds -= took
            else:
                break
            busy = True
        return busy

    def _due(self) -> List[Delivery]:
        """Takes a pipeline of entries from the queue."""
        entries: List[Delivery] = []
        until = now() + WINDOW
        while self._queue and len(entries) < self._batch and self._queue[0][0] <= until:
            _, entry = self._queue.popleft()
            entry.queued = False
            if entry.outcome is None and not entry.outbox.session.closed:
                entries.append(entry)
        return entries


def _next_part(entry: Delivery, failures: Failures) -> Optional[Delivery]:
    """Returns what to merge for an entry: its previous, or else a new part."""
    claim = Claim()
    with claim.running:
        try:
            if entry.retry_at <= now() and entry.mutex.take(claim):
                entry.take_part()
        except Exception as error:
            failures[entry] = error
    entry.mutex.drop(claim)
    previous = entry.unmerged_previous()
    return previous if previous is not None and previous.retry_at <= now() else None
