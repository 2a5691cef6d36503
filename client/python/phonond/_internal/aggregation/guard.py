"""Asks the cluster whether the database's guard is its own, and where it has left it."""

from typing import List, NamedTuple, Optional

from .cluster import Cluster


class Claim(NamedTuple):
    """A reply to AGG.CLAIM."""

    oldest: int  # the oldest and the newest unstored generation, or 0
    newest: int
    token: int = 0  # if it is not 0, this worker must store the oldest generation
    positions: Optional[bytes] = None  # None if the cluster needs those in the database
    fence: int = 0  # what the guard records for the generation
    delay: float = 0.0  # until the oldest generation is due, or 0 if that is unknown


class GuardRows(NamedTuple):
    """What the database says, while the guard is locked."""

    destination: str  # as AGG.GUARD takes it
    generation: int  # 0 in a new row, and negative while a transaction writes that generation
    positions: bytes
    bindings: List[bytes]  # those of this aggregator, and of others with its name or its destination


class Permit(NamedTuple):
    """What the transaction that stores a generation must write besides its rows."""

    positions: bytes
    binding: bytes


class Guard:
    """One process's view of the guard. Its methods need the guard to be locked."""

    def __init__(self, cluster: Cluster) -> None:
        self.checked = False  # whether the cluster has seen the guard since this process started
        self._cluster = cluster

    def permit(self, claim: Claim, rows: GuardRows) -> Optional[Permit]:
        """Returns None if the database holds the claimed generation. It raises MismatchError for the wrong database."""
        verdict, positions, binding = self._ask(claim.token, rows)
        return None if verdict == b"stored" else Permit(positions, binding)

    def check_at_start(self, rows: GuardRows) -> bool:
        """Returns whether the guard matches. If not, the attempt at a queued generation gets the verdict."""
        verdict = self._ask(0, rows)[0]
        self.checked = True
        return verdict == b"store"

    def note_stored(self) -> None:
        self.checked = True

    def _ask(self, token: int, rows: GuardRows) -> List[bytes]:
        reply: List[bytes] = self._cluster.call(
            "AGG.GUARD", token, rows.destination, abs(rows.generation), rows.positions, *rows.bindings)
        return reply
