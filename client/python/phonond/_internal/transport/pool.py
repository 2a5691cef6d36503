"""Pool holds a Client's connections, fails over, and retries the package's own commands."""

import threading
import time
import weakref
from contextlib import contextmanager
from typing import Any, Callable, Dict, Iterator, List, Optional, Sequence, Tuple

import redis
from redis.connection import Connection

from ...exceptions import ClosedError, ConfigError, EncodingError, NotAppliedError, TooLargeError, UnknownOutcomeError
from ..runtime import forks
from ..runtime.clock import Backoff, jitter, now
from .link import TRANSIENT, Command, Link
from .nodes import Address, Nodes
from .watchdog import Watchdog

# Initial and maximum retry delay, in seconds. The delay doubles after each attempt.
FIRST_PAUSE, LONGEST_PAUSE = 0.05, 1.0

# Every node accepts arguments of this size, in bytes.
SMALLEST_ARGUMENT_LIMIT = 64 << 10


class Pool:
    """The part of a Client that the package itself uses. It is thread-safe.

    :param dial: connects to a node with redis-py's connection options
    """

    def __init__(
        self, nodes: Nodes, dial: Callable[[Address, Dict[str, Any]], Connection], options: Dict[str, Any],
        timeout: float, reply_timeout: float, pipeline_timeout: float, max_idle: int,
    ) -> None:
        self.db: int = options["db"]
        self.for_phonon = False  # whether one of phonon's forms has made the client
        self.assumed_db = False  # whether that has also chosen the database
        self.timeout = timeout
        self.reply_timeout = reply_timeout
        self.pipeline_timeout = pipeline_timeout
        self.accepted_size = SMALLEST_ARGUMENT_LIMIT
        self._nodes = nodes
        self._dial = dial
        self._max_idle = max_idle
        self._options = options
        self._config_forbidden = False
        self._mu = threading.RLock()
        self._idle: List[Link] = []
        self._dedicated: List["weakref.ref[Link]"] = []
        probing = {**options, "socket_connect_timeout": reply_timeout, "socket_timeout": reply_timeout}
        self._watchdog = Watchdog(lambda address: Link(address, dial(address, probing), reply_timeout), reply_timeout)
        self._closed = False
        forks.watch(self)

    def require_database(self, feature: str) -> None:
        """Refuses a feature that phonon lacks, unless the program has chosen its database."""
        if self.assumed_db:
            raise ConfigError(
                f"{feature} needs a client with a URL or db, because phonon's forms select database 1, and other "
                "clients database 0. Call phonond.configure with redis://HOST:PORT in a new program, or pass db=1 in "
                "one that has run before")

    def close(self) -> None:
        with self._mu:
            self._closed = True
            idle, self._idle = self._idle, []
            dedicated, self._dedicated = self._dedicated, []
        for link in *idle, *(each() for each in dedicated):
            if link is not None:
                link.close()
        self._watchdog.close()

    def _forked(self) -> None:
        self._mu = threading.RLock()
        self._nodes._forked()
        idle, self._idle = self._idle, []
        for link in idle:
            link.close()  # closes only the child's copy of the socket

    def execute(self, *args: Any) -> Any:
        """Sends a command without retrying, and returns the reply."""
        with self.link() as link:
            return link.call(*args)

    def persist(self, *args: Any, waits: float = 0.0, within: Optional[float] = None) -> Any:
        """Sends a command, retrying on other nodes until one replies.

        Use it only for commands that are safe to apply twice, or late.
        """
        return self.attempts(*args, waits=waits, within=within)[0]

    def attempts(self, *args: Any, waits: float = 0.0, within: Optional[float] = None) -> Tuple[Any, int]:
        """Like persist, but also returns how many attempts may have reached a node."""
        end = now() + waits + (self.timeout if within is None else within)
        pause = FIRST_PAUSE
        sent = 0
        while True:
            try:
                with self.link(end - now()) as link:
                    return link.call(*args, waits=waits, within=end - now()), sent + 1
            except ClosedError:
                raise
            except (NotAppliedError, UnknownOutcomeError) as error:
                sent += isinstance(error, UnknownOutcomeError)
                if now() + pause >= end:
                    if sent and not isinstance(error, UnknownOutcomeError):
                        raise UnknownOutcomeError(f"an earlier attempt may have been applied: {error}") from error
                    raise
            time.sleep(jitter(pause))
            pause = min(2 * pause, LONGEST_PAUSE)

    def persist_all(self, commands: Sequence[Command], on_unknown: Callable[[], None] = lambda: None) -> List[Any]:
        """Like persist, for a pipeline. Error replies are returned as exceptions.

        :param on_unknown: called when the outcome of an attempt is unknown
        """
        results: List[Any] = [None] * len(commands)
        todo = list(range(len(commands)))
        backoff = Backoff(self.timeout)
        unknown = False
        while todo:
            try:
                with self.link() as link:
                    found = link.pipeline([commands[i] for i in todo])
            except NotAppliedError as error:
                found = [error] * len(todo)

            for i, reply in zip(todo, found):
                results[i] = reply
            if any(isinstance(reply, UnknownOutcomeError) for reply in found):
                unknown = True
                on_unknown()

            todo = [i for i in todo if isinstance(results[i], TRANSIENT)]
            if len(todo) < len(found):
                backoff.reset()

            if todo and not backoff.sleep():
                last = results[todo[0]]
                if unknown and not isinstance(last, UnknownOutcomeError):
                    raise UnknownOutcomeError(f"an earlier attempt may have been applied: {last}") from last
                raise last
        return results

    def check_key(self, key: str) -> None:
        """Raises EncodingError if a key cannot be encoded. Such a key would fail every pipeline that contains it."""
        try:
            key.encode(self._options.get("encoding", "utf-8"), self._options.get("encoding_errors", "strict"))
        except UnicodeError as error:
            raise EncodingError(f"{key!r} cannot be a key: {error}") from error

    def check_size(self, key: str, size: int) -> None:
        """Raises TooLargeError if a value exceeds the nodes' limit. A node would disconnect, hiding the outcome."""
        if size <= self.accepted_size:
            return
        limit = self._configured_size()
        if limit is None:  # probe the limit with PING
            try:
                self.persist("PING", bytes(size), within=self.reply_timeout)
            except (redis.ResponseError, UnknownOutcomeError) as error:
                self.persist("PING")  # raises if the cause is an outage rather than the size
                raise TooLargeError(f"{key} has {size} bytes, which exceeds the nodes' resp.max_bulk") from error
            limit = size

        if size > limit:
            raise TooLargeError(f"{key} has {size} bytes, and the nodes' resp.max_bulk is {limit}")
        self.accepted_size = limit

    def _configured_size(self) -> Optional[int]:
        """Returns the nodes' limit for a value, or None if this user may not read it."""
        if self._config_forbidden:  # each further attempt would add to ACL LOG
            return None
        try:
            return int(self.persist("CONFIG", "GET", "proto-max-bulk-len")[1])
        except redis.ResponseError as error:
            self._config_forbidden = isinstance(error, redis.exceptions.NoPermissionError)
            return None

    @contextmanager
    def link(self, within: Optional[float] = None) -> Iterator[Link]:
        """Borrows a pooled connection, for commands that must share one."""
        link = self.borrow(within)
        try:
            yield link
        except redis.ResponseError:
            self.give_back(link)
            raise
        except BaseException as error:
            link.close()
            if isinstance(error, (UnknownOutcomeError, NotAppliedError)):
                self.leave(link.address)
            raise
        else:
            self.give_back(link)

    def borrow(self, within: Optional[float] = None) -> Link:
        """Takes a connection from the pool, or opens one. Pass it to give_back, or close it."""
        forks.check()
        return self._get_idle() or self.connect(within)

    def dedicate(self) -> Link:
        """Opens a connection outside the pool, which close closes."""
        link = self.connect()
        with self._mu:
            if not self._closed:
                self._dedicated = [weakref.ref(link), *(each for each in self._dedicated if each() is not None)]
                return link
        link.close()
        raise ClosedError("the client is closed")

    def connect(self, within: Optional[float] = None, each: Optional[float] = None) -> Link:
        """Connects to the first node that responds. within is the total timeout, each the timeout per node."""
        forks.check()
        end = now() + (self.timeout if within is None else within)
        options = dict(self._options)
        if each is not None:  # redis-py applies socket_timeout to its AUTH and SELECT too
            for name in "socket_connect_timeout", "socket_timeout":
                options[name] = min(options[name], max(each, 0.001))

        failures: List[str] = []
        cause: Optional[Exception] = None
        for address in self._nodes.order():
            if self._closed:
                raise ClosedError("the client is closed")
            if failures and now() >= end:
                break

            link = None
            try:
                connection = self._dial(address, options)
                link = Link(address, connection, options["socket_connect_timeout"])
                link.greet()
            except (redis.RedisError, NotAppliedError, UnknownOutcomeError, OSError) as error:
                if link is not None:
                    link.close()
                if isinstance(error, redis.AuthenticationError) or str(error).startswith(("WRONGPASS", "NOPERM")):
                    raise  # all nodes have the same users, so failing over would not help
                self._nodes.failed(address)
                failures.append(f"{address}: {error}")
                cause = error
                continue
            self._nodes.works(address)
            return Link(address, connection, self.reply_timeout, self._watchdog)
        raise NotAppliedError("no node answered: " + "; ".join(failures)) from cause

    def _get_idle(self) -> Optional[Link]:
        while True:
            with self._mu:
                if self._closed:
                    raise ClosedError("the client is closed")
                if not self._idle:
                    return None
                link = self._idle.pop()
            if link.reusable():
                return link
            link.close()

    def give_back(self, link: Link) -> None:
        """Returns a connection to the pool. If it is closed, its node counts as failed."""
        if link.closed:
            return self.leave(link.address)
        with self._mu:
            if not self._closed and len(self._idle) < self._max_idle:
                self._idle.append(link)
                return
        link.close()

    def leave(self, address: Address) -> None:
        """Marks a node as failed, and closes the idle connections to it."""
        self._nodes.failed(address)
        with self._mu:
            left = [link for link in self._idle if link.address == address]
            self._idle = [link for link in self._idle if link.address != address]
        for link in left:
            link.close()
