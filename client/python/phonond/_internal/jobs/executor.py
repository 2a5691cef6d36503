"""Executor runs tasks in its own threads, so that they do not share the database transaction of any caller.

The threads call only the application's handlers. They take no lock of this package, and send no command.
"""

import os
import threading
from collections import deque
from contextlib import suppress
from typing import Callable, Deque, Dict, List, Optional, Sequence

from ..runtime import coroutines
from ..runtime.background import Signal, start_thread
from ..runtime.claims import Claim, Latch
from ..runtime.clock import now
from ..sessions.session import Session
from . import runs
from .job import Task, Verdict
from .runs import Run

# The number of queued tasks at which a process stops claiming completions.
CAPACITY = 3000

# A process also stops claiming while a task has been queued for this many seconds. Others may be faster.
LONGEST_DELAY = 2.0

# When a handler has run for this many seconds, the queue continues in another thread.
STALL = 1.0

# The maximum number of threads whose handlers are within their deadlines, and of all threads. Python cannot stop a
# thread that hangs.
MAX_RUNNING, MAX_THREADS = 8, 32

# An idle thread exits after this many seconds.
IDLE_TIME = 2.0

# A thread of the application counts as a caller for this many seconds.
CALLER_TIME = 10.0


class _Worker:
    run: Optional[Run] = None

    def stalled(self, at: float) -> bool:
        run = self.run
        return run is not None and at - run.began > STALL

    def abandoned(self, at: float) -> bool:
        run = self.run
        return run is not None and run.overdue(at)


class Executor:
    """Runs as many handlers at a time as the application has threads that flush, and more if handlers stall.

    :param on_idle: called when the queue has become empty
    """

    def __init__(self, session: Session, on_idle: Callable[[], None]) -> None:
        self._session = session
        self._on_idle = on_idle
        self._queue: Deque[Task] = deque()
        self._ready = Signal()
        self._workers: Dict[_Worker, None] = {}  # oldest first
        self._callers: Dict[int, float] = {}  # when each thread last flushed

    def note_caller(self) -> None:
        thread = threading.get_ident()
        if runs.current() is None and (thread in self._callers or self._width() < MAX_RUNNING):
            self._callers[thread] = now()

    def _width(self) -> int:
        since = now() - CALLER_TIME
        for thread, at in list(self._callers.items()):
            if at < since:
                self._callers.pop(thread, None)
        return max(len(self._callers), 1)

    def room(self) -> int:
        """Returns how many more completions this process should claim."""
        if self._queue:
            with suppress(IndexError):  # another thread has emptied it
                if now() - (self._queue[0].queued_at or now()) > LONGEST_DELAY:
                    return 0
        return 0 if self.exhausted() else max(CAPACITY - len(self._queue), 0)

    def exhausted(self) -> bool:
        """Whether all threads are stalled, and no other may be started."""
        workers = list(self._workers)
        at = now()
        return _full(workers, at) and all(each.stalled(at) for each in workers)

    def submit(self, tasks: List[Task]) -> None:
        """Queues tasks. Queueing one twice is harmless."""
        at = now()
        self._queue.extend(sorted(tasks, key=_policy))
        for each in tasks:
            each.queued_at = at

    def ensure_thread(self) -> bool:
        """Starts a thread if the queue needs one. Returns False if Python refuses, as it does at exit."""
        if not self._queue:
            return True
        self._ready.set()
        workers = list(self._workers)
        at = now()
        if self.exhausted():
            self.cancel(at - LONGEST_DELAY)
        elif not _full(workers, at) and _responsive(workers, at) < self._width():
            return start_thread("execute", self._work) or _responsive(workers, at) > 0
        return True

    def cancel(self, before: float) -> None:
        """Gives back the tasks that were queued before a time and have not begun."""
        claim = Claim()
        with claim.running, suppress(IndexError):
            while (self._queue[0].queued_at or 0) < before:
                task = self._queue[0]
                if task.mutex.take(claim):
                    task.finish(Verdict.RETURNED)
                with suppress(ValueError):
                    self._queue.remove(task)

    def run_inline(self, tasks: Sequence[Task], inline: bool = True) -> None:
        """Runs tasks in the calling thread, except those that another thread is running."""
        queue = deque(sorted(tasks, key=_policy))
        while batch := _next_batch(queue):
            Run(self._session, batch, inline).execute()

    def run_beside(self, tasks: Sequence[Task]) -> None:
        """Runs tasks in a new thread, and waits for it."""
        done = Latch()
        blocked = coroutines.blocks_loop()

        def run() -> None:
            coroutines.loop_is_blocked.set(blocked)
            try:
                self.run_inline(tasks, inline=False)
            finally:
                done.set()

        if not tasks or not start_thread("execute", run):
            return self.run_inline(tasks)
        while not done.wait(IDLE_TIME):
            pass

    def _work(self) -> None:
        worker = _Worker()
        pid = os.getpid()
        self._workers[worker] = None
        try:
            while pid == os.getpid() and not self._redundant(worker):  # gevent's threads survive a fork
                batch = _next_batch(self._queue)
                if not batch:
                    if not self._ready.wait(IDLE_TIME):
                        return
                    continue
                if self._queue:
                    self._ready.set()

                worker.run = Run(self._session, batch, inline=False)
                worker.run.execute()
                worker.run = None
                batch = []
                if not self._queue:
                    self._on_idle()
        finally:
            del self._workers[worker]

    def _redundant(self, worker: _Worker) -> bool:
        if len(self._workers) == 1:
            return False
        workers = list(self._workers)
        at = now()
        older = workers[:workers.index(worker)]
        return _responsive(older, at) >= self._width()


def _responsive(workers: List[_Worker], at: float) -> int:
    return sum(not each.stalled(at) for each in workers)


def _full(workers: List[_Worker], at: float) -> bool:
    return len(workers) >= MAX_THREADS or sum(not each.abandoned(at) for each in workers) >= MAX_RUNNING


def _policy(task: Task) -> int:
    return 0 if task.handler is None or task.alone else id(task.handler.policy)


def _next_batch(queue: Deque[Task]) -> List[Task]:
    """Removes the first task, and those behind it that can share its batch."""
    batch: List[Task] = []
    with suppress(IndexError):
        first = queue.popleft()
        batch.append(first)
        policy = _policy(first)
        while policy and first.handler is not None and len(batch) < first.handler.policy.batch_size:
            task = queue.popleft()
            if _policy(task) != policy:
                queue.appendleft(task)
                break
            batch.append(task)
    return batch
