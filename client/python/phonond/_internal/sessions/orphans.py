"""Releases orphans: grants that a session holds although its process does not know of them.

A recovery can leave one. So can a request whose outcome is unknown, even much later if a node was paused. The search
reads all grants of the session, which takes seconds with a large cache. So it has a thread of its own, and never
delays a keepalive.
"""

import logging
import time
from typing import Any, Dict, List, Optional, Set

import redis

from ...exceptions import PhononError
from ..runtime.background import Background
from ..runtime.clock import now
from ..transport import replies
from ..transport.pool import Pool
from .lease import Lease

logger = logging.getLogger("phonond")

# How long to search after such an event, in seconds.
SEARCH_TIME = 600.0

# The share of the CPU time that searching may take.
SHARE = 0.1


class Orphans:
    """:param owners: the owner names that the process uses"""

    def __init__(self, client: Pool, owners: Set[str]) -> None:
        self._client = client
        self._owners = owners
        self._until = 0.0
        self._lease: Optional[Lease] = None
        self._thread = Background("orphans", self._work)

    def suspect(self) -> None:
        self._until = now() + SEARCH_TIME

    def search(self, lease: Lease) -> None:
        """Starts a search, if orphans are suspected."""
        if now() < self._until:
            self._lease = lease
            self._thread.start()

    def _work(self) -> None:
        lease = self._lease
        if lease is None or lease.error() is not None:
            return
        began = time.thread_time()
        try:
            self._release_all(lease)
        except (PhononError, redis.RedisError) as error:
            if lease.error() is None:  # otherwise they have ended with it
                logger.log(replies.log_level(error), "failed to release the orphans of session %s: %s", lease.id, error)
        lease.over.wait((time.thread_time() - began) * (1 / SHARE - 1))

    def _release_all(self, lease: Lease) -> None:
        earlier = self._owners.copy()  # the reply may list what these release meanwhile
        for grant in grants(self._client.persist("SESSION.INFO", lease.id, waits=lease.left())):
            owner = replies.text(grant["owner"])
            if owner not in earlier and owner not in self._owners and lease.error() is None:
                self._release(grant)

    def _release(self, orphan: Dict[str, Any]) -> None:
        call = self._client.persist
        key = replies.text(orphan["key"])
        token = int(orphan["token"])
        kind = replies.text(orphan["mode"])
        if kind == "semaphore":
            call("SEM.RELEASE", key, token)
        elif kind == "references":
            resource = _resource(key, ".nodelist")
            reply = call("REF.RELEASE", resource, replies.text(orphan["owner"]))
            if reply is not None and reply[4] is not None:
                call("REF.YIELD", resource, reply[4])
        elif kind == "completions":
            call("REF.YIELD", _resource(key, ".completions"), token)
        else:
            call("LOCK.RELEASE", key, token)


def grants(info: Any) -> List[Dict[str, Any]]:
    """Returns the grants in a reply of SESSION.INFO."""
    return [replies.mapping(each) for each in replies.mapping(info).get("owns") or []]


def _resource(key: str, suffix: str) -> str:
    """Extracts the resource name from a key of the form phonon_<resource><suffix>."""
    return key[len("phonon_"):-len(suffix)]
