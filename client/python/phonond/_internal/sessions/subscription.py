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

    def reset(self) -> None:
        """Call this for a new connection."""
        if self._due == math.inf:
            self._due = 0.0

    def attempt(self, link: Link, within: float) -> bool:
        """Sends SUBSCRIBE if that is due, and returns whether it did."""
        if now() < self._due:
            return False
        self._due = now() + jitter(RETRY_INTERVAL)
        try:
            link.call("SUBSCRIBE", self._channel, within=within)
            self._due = math.inf
        except redis.ResponseError as error:
            logger.info("cannot subscribe to %s: %s", self._channel, error)
        return True
