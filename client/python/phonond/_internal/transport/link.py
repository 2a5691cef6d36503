"""Link is a connection to one node."""

import asyncio
import os
import socket
from contextlib import contextmanager, suppress
from typing import Any, Container, Iterator, List, Optional, Protocol, Sequence

import redis
from redis.connection import Connection

from ...exceptions import NotAppliedError, UnknownOutcomeError
from ..runtime import cancellation
from ..runtime.clock import now
from . import blocking, packing
from .names import NameWatch
from .nodes import Address

Command = Sequence[Any]

# Maximum age of a pooled connection, in seconds. It bounds how long a client stays on a remote region after its own has
# recovered.
CONNECTION_LIFETIME = 300.0

# Error prefixes that mean that the command was not applied. redis-py strips some of them and raises its own exception
# classes instead; versions before 4.1 lack the last two classes.
_NOT_APPLIED_PREFIXES = ("CLUSTERDOWN", "TRYAGAIN", "LOADING", "READONLY", "MISCONF")
_NOT_APPLIED_ERRORS = tuple(
    getattr(redis.exceptions, name)
    for name in ("BusyLoadingError", "ReadOnlyError", "ClusterDownError", "TryAgainError")
    if hasattr(redis.exceptions, name))

# Errors after which another attempt may succeed.
TRANSIENT = (NotAppliedError, UnknownOutcomeError)


class FailureDetector(Protocol):
    """Tells a node that has nothing to send from one that hangs. Watchdog implements it."""

    interval: float  # how long a connection may be silent before its node is checked, in seconds

    def responds(self, address: Address) -> bool: ...


class Link:
    """A connection to one node, for one thread at a time. One thread may send while another receives.

    :param timeout: how long to wait for a reply, in seconds, beyond the time for which its command asks to block
    :param watchdog: detects a hung node during longer waits
    """

    def __init__(
        self, address: Address, connection: Connection, timeout: float, watchdog: Optional[FailureDetector] = None,
    ) -> None:
        self.address = address
        self.created = now()
        self.closed = False
        self._connection = connection
        self._timeout = timeout
        self._watchdog = watchdog
        self._heard = self.created  # when the current silence began, or the watchdog last vouched for the node
        self._pid = os.getpid()
        self._hung_up = False
        self._name = NameWatch(address.host, getattr(connection, "_sock", None))

    def greet(self) -> None:
        """Checks that the node serves, since it may accept connections but hang or reject commands.

        The library's name makes a node with resp.close_on_outage send errors, which tell whether a command was applied.
        """
        pong, named = self.pipeline([("PING",), ("CLIENT", "SETINFO", "LIB-NAME", "phonond-python")])
        checked([pong, named] if self.closed else [pong])  # the user may lack the permission for CLIENT SETINFO

    def call(self, *args: Any, waits: float = 0.0, within: Optional[float] = None) -> Any:
        """Sends a command and returns the reply. waits is how long it may block, if its arguments do not say.

        Error replies raise redis-py's exceptions. After any other exception the connection is closed.
        """
        limit = self._timeout if within is None else min(self._timeout, max(within, 0.001))
        return checked(self.pipeline([args], limit, waits=waits))[0]

    def pipeline(
        self, commands: Sequence[Command], timeout: Optional[float] = None, *, waits: float = 0.0,
        binary: Container[int] = (),
    ) -> List[Any]:
        """Pipelines commands and returns a reply or an exception for each.

        :param binary: the indexes of the replies that decode_responses does not apply to
        """
        timeout = timeout or self._timeout
        packed = packing.pack(self._connection, commands)
        found: List[Any] = []
        try:
            self._check()
            self._connection.send_packed_command(packed, check_health=False)
            for i, command in enumerate(commands):
                blocks = max(waits, blocking.duration(command))
                if blocks and blocking.is_pop(command):
                    with cancellation.reacting(self._hang_up):
                        self._await_reply(blocks, timeout)
                else:
                    self._await_reply(blocks, timeout)
                try:
                    read = self._connection.read_response
                    found.append(read(disable_decoding=True) if i in binary else read())
                except redis.ResponseError as error:
                    found.append(_classified(error))
        except (redis.RedisError, OSError) as error:
            self.close()
            if self._hung_up:
                raise asyncio.CancelledError from error
            if isinstance(error, (redis.AuthenticationError, *_NOT_APPLIED_ERRORS)):  # redis-py disconnects on these
                found.append(_classified(error))
            return found + [self._broken(error)] * (len(commands) - len(found))
        except BaseException:  # such as KeyboardInterrupt: an unread reply may still arrive
            self.close()
            raise

        if self._hung_up or any(isinstance(each, TRANSIENT) for each in found):
            self.close()  # fail over to another node
        return found

    def send(self, commands: Sequence[Command]) -> None:
        """Sends commands whose replies receive returns."""
        packed = self._connection.pack_commands(commands)
        with self._streaming():
            self._check()
            self._connection.send_packed_command(packed, check_health=False)

    def receive(self, seconds: float) -> Any:
        """Returns the next message or reply, or None if none arrives in time. seconds may be infinite."""
        with self._streaming():
            self._check_name()
            if not self._readable_watched(seconds):
                return None
            self._heard = now()
            return self._connection.read_response()

    def poll(self, seconds: float) -> bool:
        """Waits for a Pub/Sub message and discards it. Returns whether one arrived."""
        with self._streaming():
            if not self._readable(seconds):
                return False
            self._connection.read_response()
            return True

    def idle(self) -> bool:
        """Whether the connection is open and has no unread data."""
        try:
            return not self._readable(0)
        except (redis.RedisError, OSError):
            return False

    def reusable(self) -> bool:
        """Whether the connection can be reused."""
        return now() - self.created < CONNECTION_LIFETIME and self.idle()

    def follow_name(self) -> None:
        """Closes the connection and raises UnknownOutcomeError if its host name has moved. Call it regularly."""
        with self._streaming():
            self._check_name()

    def close(self) -> None:
        self.closed = True
        with suppress(AttributeError):  # from redis-py, if another thread is disconnecting too
            self._connection.disconnect()

    def _hang_up(self) -> None:
        """Ends a wait, which would take an element for nobody. The node then undoes a pop that it has not answered."""
        self._hung_up = True
        with suppress(OSError, TypeError):  # it is closed already
            socket.socket.shutdown(self._connection._sock, socket.SHUT_WR)  # that of SSLSocket would end the reading

    def _check(self) -> None:
        if self.closed:  # redis-py would reconnect silently, losing the WATCH
            raise redis.ConnectionError("connection is closed")
        if self._pid != os.getpid():  # gevent's threads survive a fork
            raise redis.ConnectionError("connection belongs to the parent process")

    def _check_name(self) -> None:
        if self._name.moved():
            raise redis.ConnectionError("the host name has moved to another address")

    def _readable(self, seconds: float) -> bool:
        self._check()
        return bool(self._connection.can_read(timeout=seconds))

    def _await_reply(self, blocks: float, timeout: float) -> None:
        if blocks > timeout:
            self._heard = now()
            arrived = self._readable_watched(blocks + timeout)
        else:  # pings would not detect a hung node much sooner
            arrived = self._readable(blocks + timeout)
        if not arrived:
            raise redis.TimeoutError(f"{self.address} has not answered for {blocks + timeout:.1f} s")

    def _readable_watched(self, seconds: float) -> bool:
        """Like _readable, but raises redis.TimeoutError if the node hangs. The silence may span several calls."""
        end = now() + seconds
        interval = self._timeout if self._watchdog is None else self._watchdog.interval
        while not self._readable(max(min(end, self._heard + interval) - now(), 0)):
            self._check_name()
            if now() >= self._heard + interval:
                hangs = self._watchdog is not None and not self._watchdog.responds(self.address)
                if hangs and not self._readable(0):
                    raise redis.TimeoutError(f"{self.address} does not answer a PING")
                self._heard = now()
            if now() >= end:
                return self._readable(0)
        return True

    @contextmanager
    def _streaming(self) -> Iterator[None]:
        """Closes the connection after any failure other than an error reply."""
        try:
            yield
        except redis.ResponseError:
            raise
        except BaseException as error:
            # If another thread closes the connection, redis-py fails with arbitrary exceptions.
            broke = isinstance(error, (redis.RedisError, OSError)) or self.closed and isinstance(error, Exception)
            self.close()
            if broke:
                raise self._broken(error)
            raise

    def _broken(self, cause: BaseException) -> UnknownOutcomeError:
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


def is_reply(error: Exception) -> bool:
    """Whether a NotAppliedError or UnknownOutcomeError stands for an error reply rather than a failed connection."""
    return isinstance(error.__cause__, redis.ResponseError)


class _NotSentError(NotAppliedError, redis.ConnectionError, redis.TimeoutError):  # type: ignore[misc]
    pass


class _NoReplyError(UnknownOutcomeError, redis.ConnectionError, redis.TimeoutError):  # type: ignore[misc]
    pass


class _NotAppliedReplyError(NotAppliedError, redis.ResponseError):  # type: ignore[misc]
    pass


class _UnknownOutcomeReplyError(UnknownOutcomeError, redis.ResponseError):  # type: ignore[misc]
    pass


def for_redis_py(error: Exception) -> Exception:
    """Returns an error that is also redis-py's exception for the failure, which users of its objects catch."""
    if not isinstance(error, TRANSIENT) or isinstance(error, redis.RedisError):
        return error
    both: Exception
    if isinstance(error, NotAppliedError):
        both = (_NotAppliedReplyError if is_reply(error) else _NotSentError)(str(error))
    else:
        both = (_UnknownOutcomeReplyError if is_reply(error) else _NoReplyError)(str(error))
    both.__cause__ = error.__cause__
    return both
