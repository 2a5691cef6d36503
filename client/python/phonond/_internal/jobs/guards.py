"""Asks the cluster which records sqlguard must store, and tells a run which ones it has refused."""

import copy
from typing import Any, Dict, List, NamedTuple, NoReturn, Optional, Sequence, Tuple

from ...completion import Completion
from ...exceptions import MismatchError, PendingError, PermanentError, PhononError
from ..transport import replies
from ..transport.pool import Pool

# The first words of the errors for which the cluster refuses a record. The cluster and phononctl recognize them.
MISMATCH, POSSIBLY_STORED = "MISMATCH ", "possibly stored"


class Row(NamedTuple):
    """A record, and the generation that its row had when it was locked."""

    pool: Pool
    resource: str
    generation: int
    guard: int
    token: int  # that of the claim, or 0 if it is unknown


class UncheckedError(PendingError):
    """The cluster has not judged a guard, which is not the record's fault."""


class RefusedRecords(Exception):
    """The cause of a refusal. It holds the error of each refused record, by resource and generation."""

    def __init__(self, errors: Dict[Tuple[str, int], PhononError]) -> None:
        super().__init__(errors)
        self.errors = errors

    def __str__(self) -> str:
        return f"the guard has refused {len(self.errors)} of the batch's records"


def check(rows: Sequence[Row], marks: Sequence[str]) -> Tuple[List[bool], Dict[str, int]]:
    """Returns for each row whether its record must be written, and the marks that must be written with them.

    :param marks: those in the table, each as its name, a space and its value
    """
    verdicts = []
    due: Dict[str, int] = {}
    refused = {}
    for row, reply in zip(rows, _ask(rows, " ".join(marks))):
        if isinstance(reply, Exception):
            refused[row.resource, row.generation] = _refusal(reply)
            continue
        verdicts.append(replies.text(reply[0]) == "store")
        for name, value in zip(map(replies.text, reply[1][::2]), reply[1][1::2]):
            due[name] = max(due.get(name, 0), value)

    if refused:
        _refuse(refused)
    return verdicts, due


def refuse_ended(row: Row) -> NoReturn:
    """Makes a dead letter of a record whose write has ended the guard's transaction. A retry might repeat it."""
    error = PermanentError(f"{POSSIBLY_STORED}: write has committed or rolled back, which only sqlguard may do")
    _refuse({(row.resource, row.generation): error})


def _refuse(errors: Dict[Tuple[str, int], PhononError]) -> NoReturn:
    first = next(iter(errors.values()))
    raise copy.copy(first) from RefusedRecords(errors)  # a record's own error must not refer to the batch


def _ask(rows: Sequence[Row], marks: str) -> List[Any]:
    """Returns the replies of REF.GUARD. It sends one pipeline for each client."""
    found: Dict[int, Any] = {}
    for pool in {row.pool for row in rows}:
        commands = {i: ("REF.GUARD", row.resource, row.generation, row.guard, marks, row.token)
                    for i, row in enumerate(rows) if row.pool is pool}
        try:
            found.update(zip(commands, pool.persist_all(list(commands.values()))))
        except PhononError as error:  # from a flush, NotAppliedError would say that the update is not merged
            raise _unchecked(error) from error
    return [found[i] for i in range(len(rows))]


def _refusal(reply: Exception) -> PhononError:
    """Returns the error for a refused record. It raises any other error reply."""
    prefix, _, text = str(reply).partition(" ")
    if prefix == "MISMATCH":
        return MismatchError(str(reply))
    if prefix == "UNCERTAIN":
        return PermanentError(text)
    raise _unchecked(reply) from reply


def _unchecked(error: Exception) -> UncheckedError:
    advice = "finish the upgrade of the nodes first: " if replies.is_too_old(error) else ""
    return UncheckedError(f"the record is safe in the cluster, but its guard could not be checked: {advice}{error}")


def refusal_in(error: Optional[BaseException], done: Completion) -> Optional[PhononError]:
    """Returns a record's own error if error, that of its batch, says that the cluster has refused it."""
    seen = set()
    while error is not None and id(error) not in seen:
        if isinstance(error, RefusedRecords):
            return error.errors.get((done.resource, done.generation))
        seen.add(id(error))
        error = error.__cause__ or error.__context__
    return None


def is_refusal(error: BaseException) -> bool:
    return type(error) in (MismatchError, PermanentError) and str(error).startswith((MISMATCH, POSSIBLY_STORED))
