"""Decides when a failing record becomes a dead letter."""

from collections import OrderedDict
from contextlib import suppress
from typing import Any, Dict, FrozenSet, Tuple

from ...exceptions import MismatchError, PendingError, PermanentError
from ..runtime.clock import now
from .guards import UncheckedError
from .job import Execution, Policy, Task
from .journals import JournalError

# The defaults of max_attempts. The higher one lasts about a day, so that an outage makes no dead letters.
ATTEMPTS_WHILE_WORKING, ATTEMPTS_IN_OUTAGE = 10, 2880

# The limit for a record whose guard table does not match. It waits for an operator, however long that takes.
UNLIMITED_ATTEMPTS = 2**63 - 1

# A stored record proves for this many seconds that the database works.
WORKING_TIME = 60.0

# How often a record must fail alone, each time after another was stored, before the lower limit applies. An outage
# leaves every record with many attempts, so one failure after it proves nothing.
MIN_STRIKES = 3

# How many records a process remembers strikes for, and likewise timeouts.
MAX_REMEMBERED = 10000

# How many overdue calls one resource may have. Each occupies a thread, but a new call may get a working connection.
MAX_OVERDUE = 3

_Record = Tuple[str, int]  # a resource and a generation


class UnknownFieldError(PendingError):
    """A record has a field that this version of the program would not store."""


# Errors that are not the record's fault.
_NOT_THE_RECORDS = UnknownFieldError, UncheckedError


class Retries:
    def __init__(self) -> None:
        self._strikes: "OrderedDict[_Record, Tuple[int, float]]" = OrderedDict()  # the count, and the latest
        self._timed_out: "OrderedDict[_Record, None]" = OrderedDict()
        self._overdue: Dict[Execution, FrozenSet[str]] = {}  # the calls that cannot be stopped, with their resources

    def note_overdue(self, task: Task, run: Execution) -> None:
        """Records that a task's call has passed its deadline."""
        _remember(self._timed_out, task, None)
        task.inconclusive = len(run.tasks) > 1 or not run.cancellable
        if not run.cancellable and run not in self._overdue:
            self._overdue[run] = frozenset(each.done.resource for each in run.tasks)

    def timed_out(self, task: Task) -> bool:
        """Whether an earlier call with the record has passed its deadline, so that it must not be part of a batch."""
        return bool(self._timed_out) and _record(task) in self._timed_out

    def overdue(self, resource: str) -> int:
        """Returns how many overdue calls for a resource are still running."""
        count = 0
        for run, resources in list(self._overdue.items()):
            if run.active():
                count += resource in resources
            else:
                self._overdue.pop(run, None)
        return count

    def limit(self, task: Task) -> int:
        """Returns the MAXATTEMPTS for a task that has failed. It is idempotent."""
        assert task.handler is not None
        policy = task.handler.policy
        _, error, at = task.results[0]
        if isinstance(error, (MismatchError, JournalError)):
            return UNLIMITED_ATTEMPTS
        # An overdue call may yet store the record, and the retry of a dead letter would store it again.
        if task.inconclusive or isinstance(error, _NOT_THE_RECORDS) or self.overdue(task.done.resource):
            return max(policy.max_attempts or 0, ATTEMPTS_IN_OUTAGE)
        if isinstance(error, PermanentError):
            return 1
        if policy.max_attempts is not None:
            return policy.max_attempts
        return ATTEMPTS_WHILE_WORKING if self._strike(task, policy, at) >= MIN_STRIKES else ATTEMPTS_IN_OUTAGE

    def _strike(self, task: Task, policy: Policy, at: float) -> int:
        """Counts a failure if the database has worked since the last one that counted. Returns the count, or else 0."""
        count, latest = self._strikes.get(_record(task), (0, float("-inf")))
        if latest == at:
            return count
        if policy.stored_at <= max(latest, at - WORKING_TIME):
            return 0
        _remember(self._strikes, task, (count + 1, at))
        return count + 1


def _record(task: Task) -> _Record:
    return task.done.resource, task.done.generation


def _remember(table: "OrderedDict[_Record, Any]", task: Task, value: Any) -> None:
    table[_record(task)] = value
    if len(table) > MAX_REMEMBERED:
        with suppress(KeyError):
            table.popitem(last=False)


def may_be_last(task: Task, policy: Policy) -> bool:
    """Whether the task's failure may count towards a dead letter, so that it must not fail because of other records."""
    working = now() - policy.stored_at < WORKING_TIME
    default = ATTEMPTS_WHILE_WORKING if working else ATTEMPTS_IN_OUTAGE
    return task.attempts + 1 >= (policy.max_attempts or default)
