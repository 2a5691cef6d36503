"""A Run calls the application's handler for one task or one batch, and finds the records that make a batch fail."""

import concurrent.futures
import contextvars
import inspect
import random
from typing import Any, Dict, List, Optional, Set, Tuple

from ...completion import NotMineError
from ...exceptions import PermanentError, ReentrantCallError
from ..runtime.claims import Claim
from ..runtime.clock import now
from ..runtime.coroutines import resolve
from ..sessions.session import Session
from .guards import refusal_in
from .job import Task, Verdict
from .retries import may_be_last

# After a batch has failed, this many of its records are tried singly. If all fail, the database is down.
PROBES = 3

_Item = Tuple[Task, Any]

# asyncio copies the context into the task of a coroutine handler.
_current: "contextvars.ContextVar[Optional[Run]]" = contextvars.ContextVar("run", default=None)

# The runs whose handlers have called a flush.
_flushing: Dict["Run", None] = {}


def current() -> Optional["Run"]:
    """Returns the run whose handler has made this call, if any."""
    run = _current.get()
    return run if run is not None and run.active() else None


def flushing() -> Set[str]:
    """Returns the resources whose handlers flush. A handler that waited for one of them could deadlock."""
    return {task.done.resource for run in list(_flushing) if run.active() for task in run.tasks}


class Run:
    """Executes tasks that have the same policy.

    :param inline: whether it runs in the application's thread, to which interrupts must propagate
    """

    def __init__(self, session: Session, tasks: List[Task], inline: bool) -> None:
        assert tasks[0].handler is not None
        self.session = session
        self.tasks = list(dict.fromkeys(tasks))  # two threads may have queued one, and a claim takes a mutex twice
        self.policy = tasks[0].handler.policy
        self.created = self.began = now()  # began is the start of the current call of the handler
        self.cancellable = False  # whether the handler is a coroutine, which ends at its deadline
        self._inline = inline
        self._claim = Claim()

    def active(self) -> bool:
        return self._claim.running.locked()

    def overdue(self, at: float) -> bool:
        return self.policy.timeout is not None and at - self.began > self.policy.timeout

    def note_flush(self) -> None:
        _flushing[self] = None

    def execute(self) -> None:
        """Gives a result to each task that has none, unless another thread is running it."""
        claim = self._claim
        with claim.running:
            self.tasks = [each for each in self.tasks if each.mutex.take(claim) and not each.results]
            try:
                contextvars.copy_context().run(self._execute)
            finally:
                _flushing.pop(self, None)
                self.tasks = []  # they refer to this run

    def _execute(self) -> None:
        _current.set(self)
        for task in self.tasks:
            task.run = self

        items = [item for item in map(self._load, self.tasks) if item is not None]
        error = self._attempt(items)
        if error is None:
            return
        items = _open(items)
        if len(items) > 1 and not isinstance(error, PermanentError) and not _cancelled(error):
            random.shuffle(items)  # the same bad records must not pass for an outage every time
            if not any(self._probe(item) for item in items[:PROBES]):
                return self._fail_together(items, error)
        self._bisect(items, error)

    def _load(self, task: Task) -> Optional[_Item]:
        assert task.handler is not None
        if task.lease.error() is not None:  # another process may be executing it
            task.finish(Verdict.RETURNED)
            return None

        try:
            loaded = task.handler.load(task.done)
        except BaseException as error:
            self._check(error)
            self._fail([(task, None)], error)
            return None

        if loaded is None:
            task.finish(Verdict.STORED)
            return None
        return task, loaded

    def _attempt(self, items: List[_Item]) -> Optional[BaseException]:
        """Stores the items that have no result yet, except those that the guard refuses. Returns any other error."""
        error = self._call(items)
        while error is not None and self._fail_refused(items, error):
            error = self._call(self._reload(items))
        return error

    def _fail_refused(self, items: List[_Item], error: BaseException) -> bool:
        """Fails the items that the guard has refused, and returns whether there were any."""
        refused = [(item, own) for item in _open(items) if (own := refusal_in(error, item[0].done)) is not None]
        for item, own in refused:
            self._fail([item], own)
        return bool(refused)

    def _call(self, items: List[_Item]) -> Optional[BaseException]:
        """Calls the handler with the items that have no result yet. Returns its exception, if any."""
        items = _open(items)
        if not items:
            return None

        self.began = now()
        try:
            result = self.policy.store([loaded for _, loaded in items])
            self.cancellable = inspect.isawaitable(result)
            resolve(result, self.session.loop, lambda: not _open(items))
        except BaseException as error:
            self._check(error)
            return error

        self.policy.stored_at = now()
        for task, _ in items:
            task.finish(Verdict.STORED)
        return None

    def _check(self, error: BaseException) -> None:
        if self._inline and (isinstance(error, ReentrantCallError) or not isinstance(error, Exception)):
            raise error

    def _probe(self, item: _Item) -> bool:
        """Stores one item, and returns whether the database answered."""
        error = self._attempt(self._reload([item]))
        if error is not None:
            self._fail([item], error)
        return error is None or isinstance(error, PermanentError)

    def _fail_together(self, items: List[_Item], error: BaseException) -> None:
        """Fails a batch, except that a record gets its last attempts alone."""
        last = []
        for item in _open(items):
            if may_be_last(item[0], self.policy):
                last.append(item)
            else:
                item[0].inconclusive = True
                self._fail([item], error)
        for item in last:
            self._probe(item)

    def _bisect(self, failed: List[_Item], error: BaseException) -> None:
        if len(failed) == 1 or _cancelled(error):
            return self._fail(failed, error)
        items = _open(failed)
        for half in items[:len(items) // 2], items[len(items) // 2:]:
            again = self._attempt(self._reload(half))
            if again is not None:
                self._bisect(half, again)

    def _reload(self, items: List[_Item]) -> List[_Item]:
        """Returns new copies, because the failed call may have modified the items."""
        return [item for item in (self._load(task) for task, _ in _open(items)) if item is not None]

    def _fail(self, items: List[_Item], error: BaseException) -> None:
        verdict = Verdict.RETURNED if _cancelled(error) else Verdict.FAILED
        for task, _ in _open(items):
            task.finish(Verdict.DECLINED if isinstance(error, NotMineError) else verdict, error)


def _open(items: List[_Item]) -> List[_Item]:
    return [item for item in items if not item[0].results]


def _cancelled(error: BaseException) -> bool:
    return isinstance(error, concurrent.futures.CancelledError)
