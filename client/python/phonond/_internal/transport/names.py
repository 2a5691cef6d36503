"""Notices that the host name of a connection has moved.

Pooled connections follow a name because their lifetime is bounded. A session, a subscription or a blocked command would
stay with the old node, which may belong to a cluster that no other client uses any more.
"""

import math
import socket
import threading
from contextlib import suppress
from typing import Optional

from ..runtime import forks
from ..runtime.clock import now

# For how long a lookup postpones a fork, in seconds. A child that is forked during getaddrinfo inherits the C library's
# locks in a held state, and hangs in its own first connection.
RESOLVE_TIME = 0.5

# The time between lookups, in seconds.
LOOKUP_INTERVAL = 30.0

# How many consecutive answers must lack the node's IP address. Some name servers rotate through subsets of addresses.
MOVED_AFTER = 12


class NameWatch:
    """Compares a socket's peer with the addresses of a host. Lookups run in a thread, so they delay no caller."""

    def __init__(self, host: str, connected: Optional[socket.socket]) -> None:
        self._host = host
        self._peer = host
        if connected is not None:
            with suppress(OSError):  # the connection has broken already
                self._peer = connected.getpeername()[0]
        self._misses = 0
        self._due = math.inf if self._peer == host else now() + LOOKUP_INTERVAL

    def moved(self) -> bool:
        """Whether the name has left the peer. It starts a lookup if one is due, so call it regularly."""
        if now() >= self._due:
            self._due = math.inf
            try:
                threading.Thread(target=self._look_up, name="phonond-lookup", daemon=True).start()
            except RuntimeError:  # the process is exiting, or has too many threads
                self._due = now() + LOOKUP_INTERVAL
        return self._misses >= MOVED_AFTER

    def _look_up(self) -> None:
        with suppress(OSError), forks.postponed(RESOLVE_TIME):  # a failed lookup proves nothing
            found = {each[4][0] for each in socket.getaddrinfo(self._host, None, 0, socket.SOCK_STREAM)}
            here = found & {self._peer, "0.0.0.0", "::"}  # an unspecified address leads to the loopback address
            self._misses = 0 if here else self._misses + 1
        self._due = now() + LOOKUP_INTERVAL
