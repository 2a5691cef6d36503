"""Link is a connection to one node."""

import os
from typing import Any, List, Optional, Sequence

import redis
from redis.connection import Connection

from .clock import now
from .exceptions import NotAppliedError, UnknownOutcomeError
from .nodes import Address

Command = Sequence[Any]

# Maximum age of a pooled connection, in seconds. It bounds how long a client stays on a remote region after its own has
# recovered.
CONNECTION_LIFETIME = 300.0

# Error prefixes that mean that the command was not applied. redis-py strips some of them and raises its own exception
# classes instead; version 4.0 lacks the last two classes.
_NOT_APPLIED_PREFIXES = ("CLUSTERDOWN", "TRYAGAIN", "LOADING", "READONLY", "MISCONF")
_NOT_APPLIED_ERRORS = tuple(
    getattr(redis.exceptions, name)
    for name in ("BusyLoadingError", "ReadOnlyError", "ClusterDownError", "TryAgainError")
    if hasattr(redis.exceptions, name))

# Errors after which another attempt may succeed.
TRANSIENT = (NotAppliedError, UnknownOutcomeError)


class Link:
    """A connection to one node, for one thread at a time."""

    def __init__(self, address: Address, connection: Connection, timeout: float) -> None:
        self.address = address
        self.created = now()
        self.closed = False
        self._connection = connection
        self._timeout = timeout
        self._pid = os.getpid()

    def call(self, *args: Any, waits: float = 0.0, within: Optional[float] = None) -> Any:
        """Sends a command and returns the reply. waits is how long the command may block on the server.

        Error replies raise redis-py's exceptions. After any other exception the connection is closed.
        """
        limit = self._timeout if within is None else min(self._timeout, max(within, 0.001))
        return checked(self.pipeline([args], waits + limit))[0]

    def calls(self, *commands: Command) -> List[Any]:
        """Pipelines commands and returns their replies, or raises the first error."""
        return checked(self.pipeline(commands))

    def pipeline(self, commands: Sequence[Command], timeout: Optional[float] = None) -> List[Any]:
        """Pipelines commands and returns a reply or an exception for each."""
        timeout = timeout or self._timeout
        packed = self._connection.pack_commands(commands)
        found: List[Any] = []
        try:
            self._check()
            self._connection.send_packed_command(packed, check_health=False)
            for _ in commands:
                if not self._readable(timeout):
                    raise redis.TimeoutError(f"{self.address} has not answered for {timeout:.1f} s")
                try:
                    found.append(self._connection.read_response())
                except redis.ResponseError as error:
                    found.append(_classified(error))
        except (redis.RedisError, OSError) as error:
            self.close()
            if isinstance(error, (redis.AuthenticationError, *_NOT_APPLIED_ERRORS)):  # redis-py disconnects on these
                found.append(_classified(error))
            return found + [self._broken(error)] * (len(commands) - len(found))
        except BaseException:  # such as KeyboardInterrupt: an unread reply may still arrive
            self.close()
            raise
        if any(isinstance(each, TRANSIENT) for each in found):
            self.close()  # fail over to another node
        return found

    def poll(self, seconds: float) -> bool:
        """Waits for a Pub/Sub message and discards it. Returns whether one arrived."""
        try:
            if not self._readable(seconds):
                return False
            self._connection.read_response()
            return True
        except (redis.RedisError, OSError) as error:
            self.close()
            raise self._broken(error)

    def reusable(self) -> bool:
        """Whether the connection can be reused."""
        try:
            return now() - self.created < CONNECTION_LIFETIME and not self._readable(0)
        except (redis.RedisError, OSError):
            return False

    def close(self) -> None:
        self.closed = True
        self._connection.disconnect()

    def _check(self) -> None:
        if self.closed:  # redis-py would reconnect silently, losing the WATCH
            raise redis.ConnectionError("connection is closed")
        if self._pid != os.getpid():  # gevent's threads survive a fork
            raise redis.ConnectionError("connection belongs to the parent process")

    def _readable(self, seconds: float) -> bool:
        self._check()
        return bool(self._connection.can_read(timeout=seconds))

    def _broken(self, cause: Exception) -> UnknownOutcomeError:
        error = UnknownOutcomeError(f"the connection to {self.address} broke: {cause}")
        error.__cause__ = cause
        return error


def checked(replies: List[Any]) -> List[Any]:
    """Returns the replies of a pipeline, or raises its first error."""
    for reply in replies:
        if isinstance(reply, Exception):
            raise reply
    return replies


def _classified(error: Exception) -> Exception:
    """Maps an error reply to NotAppliedError or UnknownOutcomeError. Other errors are returned unchanged."""
    known: Exception
    if isinstance(error, _NOT_APPLIED_ERRORS) or str(error).startswith(_NOT_APPLIED_PREFIXES):
        known = NotAppliedError(str(error))
    elif str(error).startswith("TIMEOUT"):
        known = UnknownOutcomeError(str(error))
    else:
        return error
    known.__cause__ = error
    return known


def unsupported(error: object) -> bool:
    """Whether an error reply means that a command or option is unsupported, or forbidden to this user."""
    return isinstance(error, redis.exceptions.NoPermissionError) or isinstance(error, redis.ResponseError) and (
        str(error).startswith(("unknown command", "this command can be used when", "syntax error")))
