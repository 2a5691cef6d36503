"""What a completion handler receives, and how it declines."""

from typing import Callable, NamedTuple, Optional

from .exceptions import PhononError


class Completion(NamedTuple):
    """The work to do after the last reference of a generation was released.

    One process at a time executes a completion, and those of a resource run in generation order. Execution is at least
    once: if the process dies after storing the result but before acknowledging it, another process executes the
    completion again. To count each result exactly once in PostgreSQL or SQLite, use phonond.sqlguard. In another
    database, keep one generation per resource and database number, apart from your own rows, which several resources
    may write. Store it in the transaction of the result, and skip completions whose generation is not greater.
    """

    resource: str
    generation: int
    times_modified: int
    payload: Optional[bytes]  # the value of the key named after the resource; the key is deleted
    token: Optional[int]  # the fencing token of this execution; later executions have greater ones


Complete = Callable[[Completion], object]


class NotMineError(PhononError):
    """Raised by a completion handler to leave the completion to other processes."""
