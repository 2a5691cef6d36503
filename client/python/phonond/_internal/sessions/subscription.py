"""The subscription through which a session learns at once that it has lost a grant."""

import logging
import math

import redis

from ..runtime.clock import jitter, now
from ..transport.link import Link

logger = logging.getLogger("phonond")

# How long to wait after a failed SUBSCRIBE, in seconds.
RETRY_INTERVAL = 1.0


class Subscription:
    """Decides when to subscribe to a session's channel. Without the subscription, the next keepalive finds a loss."""

    def __init__(self, session: str) -> None:
        self._channel = "__session__:" + session
        self._due = 0.0
        self._forbidden = False

    def reset(self) -> None:
        """Call this for a new connection."""
        if self._due == math.inf:
            self._due = 0.0

    def attempt(self, link: Link, within: float) -> bool:
        """Sends SUBSCRIBE if that is due, and returns whether it did."""
        if self._forbidden or now() < self._due:
            return False
        self._due = now() + jitter(RETRY_INTERVAL)  # attempts that keep failing must leave time for keepalives
        try:
            link.call("SUBSCRIBE", self._channel, within=within)
            self._due = math.inf
        except redis.ResponseError as error:
            logger.info("cannot subscribe to %s: %s", self._channel, error)
            # Releases up to 0.5.0 need a rule for the channel. Each further attempt would only add to ACL LOG.
            self._forbidden = isinstance(error, redis.exceptions.NoPermissionError)
        return True
