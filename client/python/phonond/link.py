"""Link is a connection to one node."""

import os
from typing import Any, List, Optional, Sequence

import redis
from redis.connection import Connection

from .clock import now
from .exceptions import NotAppliedError, UnknownOutcomeError
from .nodes import Address

Command = Sequence[Any]

# A connection is used for this time, in seconds. A program that uses another region because its own was down returns
# after this time at the latest.
CONNECTION_LIFETIME = 300.0

# The first words of errors by which a node says that it has not applied a command. redis-py removes some of them, and
# has classes of its own for these; version 4.0 lacks the last two.
_REFUSALS = ("CLUSTERDOWN", "TRYAGAIN", "LOADING", "READONLY", "MISCONF")
_REFUSED = tuple(getattr(redis.exceptions, name)
                 for name in ("BusyLoadingError", "ReadOnlyError", "ClusterDownError", "TryAgainError")
                 if hasattr(redis.exceptions, name))

# Errors after which another attempt may succeed.
TRANSIENT = (NotAppliedError, UnknownOutcomeError)


class Link:
    """A connection to one node, for one thread at a time."""

    def __init__(self, address: Address, connection: Connection, timeout: float) -> None:
        self.address = address
        self.made = now()
        self.closed = False
        self._connection = connection
        self._timeout = timeout
        self._pid = os.getpid()

    def call(self, *args: Any, waits: float = 0.0, within: Optional[float] = None) -> Any:
        """Sends a command, and returns the reply. The command itself may wait for the given time.

        Errors of the server are redis-py's. After any other exception the connection is closed.
        """
        limit = self._timeout if within is None else min(self._timeout, max(within, 0.001))
        return checked(self.pipeline([args], waits + limit))[0]

    def calls(self, *commands: Command) -> List[Any]:
        """Sends several commands together, and returns their replies, or raises the first error."""
        return checked(self.pipeline(commands))

    def pipeline(self, commands: Sequence[Command], timeout: Optional[float] = None) -> List[Any]:
        """Sends several commands together, and returns a reply or an exception for each."""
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
            if isinstance(error, (redis.AuthenticationError, *_REFUSED)):  # replies after which redis-py disconnects
                found.append(_classified(error))
            return found + [self._broken(error)] * (len(commands) - len(found))
        except BaseException:  # such as KeyboardInterrupt: the reply may still come
            self.close()
            raise
        if any(isinstance(each, TRANSIENT) for each in found):
            self.close()  # another node may do better
        return found

    def hears(self, seconds: float) -> bool:
        """Waits for something that the node sends by itself, and reads it."""
        try:
            if not self._readable(seconds):
                return False
            self._connection.read_response()
            return True
        except (redis.RedisError, OSError) as error:
            self.close()
            raise self._broken(error)

    def fresh(self) -> bool:
        """Reports whether the connection can be used again."""
        try:
            return now() - self.made < CONNECTION_LIFETIME and not self._readable(0)
        except (redis.RedisError, OSError):
            return False

    def close(self) -> None:
        self.closed = True
        self._connection.disconnect()

    def _check(self) -> None:
        if self.closed:  # redis-py would reconnect, without the connection's WATCH
            raise redis.ConnectionError("it is closed")
        if self._pid != os.getpid():  # gevent's threads survive a fork
            raise redis.ConnectionError("it belongs to the parent process")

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
    """Returns the exception for an error reply: that of redis-py, unless it says something about the outcome."""
    known: Exception
    if isinstance(error, _REFUSED) or str(error).startswith(_REFUSALS):
        known = NotAppliedError(str(error))
    elif str(error).startswith("TIMEOUT"):
        known = UnknownOutcomeError(str(error))
    else:
        return error
    known.__cause__ = error
    return known


def unsupported(error: object) -> bool:
    """Whether an error reply says that the cluster, or this user, lacks a command or an option."""
    return isinstance(error, redis.exceptions.NoPermissionError) or isinstance(error, redis.ResponseError) and (
        str(error).startswith(("unknown command", "this command can be used when", "syntax error")))
