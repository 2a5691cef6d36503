"""Asks the cluster whether the database's guard is where the cluster has left it."""

import logging
import shlex
from typing import NamedTuple, Optional

import redis

from ...exceptions import MismatchError
from .cluster import Cluster, is_reply

logger = logging.getLogger("phonond")


class Claim(NamedTuple):
    """A reply to AGG.CLAIM."""

    oldest: int  # the oldest and the newest unstored generation, or 0
    newest: int
    token: int = 0  # if it is not 0, this worker must store the oldest generation
    positions: Optional[bytes] = None  # None if the cluster needs those in the database
    fence: int = 0  # what the guard records for the generation
    delay: float = 0.0  # until the oldest generation is due, or 0 if that is unknown


class Guard:
    """One process's view of the guard. Its methods take the guard's generation, and need the guard to be locked.

    :param required: whether a missing guard is a mismatch, as it is for get
    """

    def __init__(self, cluster: Cluster, required: bool) -> None:
        self.checked = False  # whether the cluster has seen the guard since this process started
        self._cluster = cluster
        self._required = required
        self._warned_missing = False

    def covers(self, claim: Claim, generation: int, positions: bytes) -> bool:
        """Whether the database holds the claimed generation already. It raises MismatchError for the wrong database."""
        return self._check(generation, claim.token, positions) == b"stored"

    def check_at_start(self, generation: int) -> None:
        """If the guard is suspect, the cluster queues an empty generation, whose attempt gets the verdict."""
        self._check(generation)
        self.checked = True

    def note_stored(self) -> None:
        self.checked = True
        self._warned_missing = False

    def _check(self, generation: int, *claimed: object) -> bytes:
        guard = "NONE" if self._required and not generation else generation
        try:
            verdict: bytes = self._cluster.call("AGG.CHECK", guard, *claimed)
        except redis.ResponseError as error:
            if is_reply(error, "MISMATCH"):
                raise MismatchError(str(error)) from error
            raise

        if verdict == b"missing" and not self._warned_missing:
            self._warned_missing = True
            name = self._cluster.schema.name
            logger.warning(
                "the guard of the aggregator %s is missing, so the database is new or was emptied. Earlier events are "
                "not counted again. To rebuild the table, stop the workers, empty the table, delete the aggregator's "
                "row in phonond_aggregators, and run \"phononctl records resolve %s --replay\"",
                name, shlex.quote(name))
        return verdict
