"""Remembers for which log this process has last yielded lines of each source of an aggregator.

Until those lines are counted, the cluster cannot tell that log's file from another one with the same header.
"""

import threading
from typing import Dict, NamedTuple

from .recognition import Source


class Reserved(Exception):
    """Another log has yielded lines of a source since the pass began."""


class Reservation(NamedTuple):
    log: str  # an absolute path
    start: int  # the position before the log's lines
    yielded: Source  # a copy, which never changes


class Reservations:
    def __init__(self) -> None:
        self._by_source: Dict[str, Reservation] = {}
        self._mu = threading.Lock()

    def inherit(self) -> None:
        """After a fork: a child may add the lines that its parent has collected, so it only needs another lock."""
        self._mu = threading.Lock()

    def of_others(self, log: str) -> Dict[str, Reservation]:
        """Returns the reservations of all logs but one, by source."""
        return {name: each for name, each in self._by_source.copy().items() if each.log != log}

    def reserve(self, new: Reservation, seen: Dict[str, Reservation]) -> None:
        """Raises Reserved if another log has a reservation of the source that is not among the seen ones."""
        name = new.yielded.name
        with self._mu:
            current = self._by_source.get(name)
            if current is not None and current.log != new.log and current is not seen.get(name):
                raise Reserved
            self._by_source[name] = new
