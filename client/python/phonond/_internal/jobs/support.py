"""Detects whether the cluster treats completions as jobs (feature level 6), and lets this user do so."""

import redis

from ..runtime.clock import now
from ..transport.link import unsupported
from ..transport.pool import Pool

# After the cluster has rejected a command, the older protocol is used for this many seconds.
PROBE_INTERVAL = 3.0

# Likewise for COALESCE (feature level 7), whose rejection costs a whole pipeline.
COALESCE_INTERVAL = 60.0


class JobSupport:
    def __init__(self, client: Pool) -> None:
        self._client = client
        self._confirmed = False
        self._probe_at = 0.0
        self._coalesce_at = 0.0
        self.coalesces = False  # whether the last REF.MERGE with COALESCE was accepted

    def may_coalesce(self) -> bool:
        return now() >= self._coalesce_at

    def rejects_coalescing(self, reply: object) -> bool:
        """Like rejects, for a REF.MERGE with COALESCE."""
        if not isinstance(reply, Exception):
            self.coalesces = True
        elif unsupported(reply) and not isinstance(reply, redis.exceptions.NoPermissionError):
            self.coalesces, self._coalesce_at = False, now() + COALESCE_INTERVAL
            return True
        return False

    def likely(self) -> bool:
        """Whether no command was rejected recently."""
        return now() >= self._probe_at

    def available(self, resource: str) -> bool:
        """Like likely, but asks the cluster if in doubt."""
        if not self._confirmed and self.likely():
            reply, = self._client.persist_all([("REF.INSPECT", resource, "COUNT", 0)])
            self._confirmed = not isinstance(reply, Exception)
            self.rejects(reply)
        return self._confirmed

    def rejects(self, reply: object) -> bool:
        """Returns whether the reply to a command of that level calls for the older protocol, and remembers it."""
        if not unsupported(reply) or _forbids_key(reply):
            return False
        self._confirmed, self._probe_at = False, now() + PROBE_INTERVAL
        return True


def _forbids_key(reply: object) -> bool:
    return isinstance(reply, redis.exceptions.NoPermissionError) and "to run" not in str(reply)
