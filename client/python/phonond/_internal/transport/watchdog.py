"""Tells a node that has nothing to send from one that hangs.

The kernel of a stopped process still acknowledges packets, so a silent connection reveals nothing. The node is pinged
over another connection instead.
"""

import errno
import math
import socket
from typing import Callable, Dict

import redis

from ...exceptions import NotAppliedError, UnknownOutcomeError
from ..runtime.clock import now
from .link import Link
from .nodes import Address

# Pings per reply timeout while a node's connections are silent.
PINGS_PER_TIMEOUT = 3


class Watchdog:
    """Pings nodes on behalf of all connections of a client that wait for a blocked command or a message.

    It has no lock, so that a hung ping delays no other thread. Threads that ping at once each use a connection.

    :param dial: connects to a node
    :param timeout: how long a node may take to answer, in seconds
    """

    def __init__(self, dial: Callable[[Address], Link], timeout: float) -> None:
        self.interval = timeout / PINGS_PER_TIMEOUT
        self._dial = dial
        self._links: Dict[Address, Link] = {}
        self._answered: Dict[Address, float] = {}
        self._closed = False

    def responds(self, address: Address) -> bool:
        """Whether a node has answered within the last interval, or answers a ping."""
        if self._closed:
            return False
        if now() - self._answered.get(address, -math.inf) >= self.interval:
            try:
                self._ping(address)
            except (redis.RedisError, NotAppliedError, UnknownOutcomeError, OSError) as error:
                if not _may_be_alive(error):
                    return False
            self._answered[address] = now()
        return True

    def close(self) -> None:
        """Closes the connections, and makes every wait fail."""
        self._closed = True
        for link in self._links.copy().values():
            link.close()

    def _ping(self, address: Address) -> None:
        link = self._links.pop(address, None)
        if link is not None and not link.reusable():
            link.close()
            link = None
        link = link or self._dial(address)
        try:
            link.call("PING")
        finally:
            if self._links.setdefault(address, link) is not link or self._closed:
                link.close()


def _may_be_alive(error: BaseException) -> bool:
    """Whether a ping failed with an error reply, or for lack of a file descriptor or a working resolver."""
    if isinstance(error, (redis.ResponseError, redis.AuthenticationError, redis.BusyLoadingError)):
        return True
    if isinstance(error, socket.gaierror):
        return error.errno == socket.EAI_AGAIN
    if isinstance(error, OSError):
        return error.errno in (errno.EMFILE, errno.ENFILE)
    cause = error.__cause__ or (error.__context__ if isinstance(error, redis.ConnectionError) else None)
    return "max number of clients" in str(error) or cause is not None and _may_be_alive(cause)
