"""redis-py's subscriptions and monitors, over a Client's connections."""

import logging
import math
import os
import threading
import time
from typing import Any, List, Optional

from redis.client import Monitor as RedisMonitor, PubSub as RedisPubSub

from ...exceptions import NotAppliedError, UnknownOutcomeError
from ..runtime.clock import Backoff, jitter, now
from .link import TRANSIENT, Command, Link, for_redis_py
from .pool import Pool

logger = logging.getLogger("phonond")

# The delay before a subscription moves to another node, in seconds. It paces a node that keeps disconnecting it.
RECONNECT_PAUSE = 0.05

# The prefixes of the commands, and the attributes in which redis-py keeps their subscriptions.
_KINDS = {"": "channels", "P": "patterns", "S": "shard_channels"}


class PubSub(RedisPubSub):  # type: ignore[misc]
    """A subscription that moves to another node when its own fails. Messages that are published meanwhile are lost."""

    def __init__(self, client: Pool, *args: Any, **options: Any) -> None:
        self._client = client
        self._link: Optional[Link] = None  # None until the first command; closed while no node is connected
        self._mu = threading.RLock()
        self._pid = os.getpid()
        super().__init__(*args, **options)

    # redis-py records a subscription after sending it. The lock keeps another thread from reconnecting in between.

    def subscribe(self, *args: Any, **handlers: Any) -> None:
        with self._locked():
            super().subscribe(*args, **handlers)

    def psubscribe(self, *args: Any, **handlers: Any) -> None:
        with self._locked():
            super().psubscribe(*args, **handlers)

    def ssubscribe(self, *args: Any, **handlers: Any) -> None:
        with self._locked():
            super().ssubscribe(*args, **handlers)

    def reset(self) -> None:
        with self._locked():
            link, self._link = self._link, None
            super().reset()
        if link is not None:
            link.close()

    def execute_command(self, *args: Any) -> None:
        backoff = Backoff(self._client.timeout)
        while True:
            try:
                with self._locked():
                    return self._connected().send([args])
            except TRANSIENT as error:
                _pause(backoff, error)

    def parse_response(self, block: bool = True, timeout: Optional[float] = 0) -> Any:
        if self._link is None:
            raise RuntimeError("not subscribed: call subscribe or psubscribe first")
        end = math.inf if block or timeout is None else now() + timeout
        backoff = Backoff(self._client.timeout)
        while True:
            try:
                with self._locked():
                    if self._link is None:  # another thread has closed the subscription
                        return None
                    link = self._connected()
            except TRANSIENT as error:
                _pause(backoff, error)
                continue

            backoff.reset()
            try:
                return link.receive(max(end - now(), 0))
            except TRANSIENT as error:
                if self._link is link:
                    logger.warning("subscription interrupted, messages may be lost: %s", error)
                    time.sleep(jitter(RECONNECT_PAUSE))

    def _locked(self) -> "threading.RLock":
        if self._pid != os.getpid():  # a thread of the parent may have held the lock
            self._mu, self._pid = threading.RLock(), os.getpid()
        return self._mu

    def _connected(self) -> Link:
        """Returns the connection, after replacing it if it is closed. The caller holds the lock."""
        if self._link is None or self._link.closed:
            if self._link is not None:
                self._client.leave(self._link.address)
            self._link = self._client.dedicate()
            self._link.send(self._restoring_commands())
        return self._link

    def _restoring_commands(self) -> List[Command]:
        """Returns one command per channel, so that a channel that the user may not read does not affect others."""
        commands: List[Command] = []
        for prefix, attribute in _KINDS.items():
            leaving = getattr(self, "pending_unsubscribe_" + attribute, ())
            for channel in list(getattr(self, attribute, ())):  # redis-py forgets a channel only once that is confirmed
                commands.append((prefix + ("UNSUBSCRIBE" if channel in leaving else "SUBSCRIBE"), channel))
        return commands


def _pause(backoff: Backoff, error: Exception) -> None:
    """Sleeps before the next attempt to connect, or raises error if the time is over."""
    if not backoff.sleep():
        raise for_redis_py(error)


class Monitor(RedisMonitor):  # type: ignore[misc]
    """Reports the commands of one node that responds. It does not move, because other nodes see other commands."""

    def __init__(self, client: Pool, encoder: Any) -> None:
        try:
            self.connection = _Feed(client.dedicate(), encoder)
        except NotAppliedError as error:
            raise for_redis_py(error)

    def __exit__(self, *exc: object) -> None:
        self.connection.link.close()


class _Feed:
    """The part of redis-py's connection that its Monitor uses."""

    def __init__(self, link: Link, encoder: Any) -> None:
        self.link = link
        self.encoder = encoder

    def send_command(self, *args: Any) -> None:
        try:
            self.link.send([args])
        except UnknownOutcomeError as error:
            raise for_redis_py(error)

    def read_response(self) -> Any:
        try:
            return self.link.receive(math.inf)
        except TRANSIENT as error:
            raise for_redis_py(error)
