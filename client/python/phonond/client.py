"""Client sends commands to any node of the cluster."""

import inspect
import threading
import time
from contextlib import contextmanager
from typing import Any, Callable, Dict, Iterator, List, Mapping, Optional, Sequence, Tuple, Union

import redis
from redis.backoff import NoBackoff
from redis.connection import Connection, SSLConnection
from redis.retry import Retry

from . import forks
from .clock import Backoff, jitter, now
from .commands import Commands
from .exceptions import ClosedError, ConfigError, EncodingError, NotAppliedError, TooLargeError, UnknownOutcomeError
from .link import TRANSIENT, Command, Link
from .nodes import DEFAULT_PORT, Address, Nodes

# The first and the longest pause between two attempts, in seconds. Each pause is twice as long as the one before.
FIRST_PAUSE, LONGEST_PAUSE = 0.05, 1.0

# The number of connections that are kept while nobody needs them.
SPARE_CONNECTIONS = 10

# Every node accepts arguments of this size, in bytes.
SMALLEST_ARGUMENT_LIMIT = 64 << 10


def _takes(kind: Any, option: str) -> bool:
    """Whether the constructor of a class, or of one that it inherits from, has an option."""
    return any(option in inspect.signature(each.__init__).parameters for each in kind.__mro__)


class Client:
    """Connections to a cluster, which threads can share. It also has the commands of redis-py, such as get and set.

    :param hosts: the nodes: one address such as "localhost:6379", a list of them, or a list for each region
    :param region: the region of this program. Its nodes are preferred.
    :param db: the number of the database
    :param ssl: whether the nodes use TLS
    :param connect_timeout: how long one node may take to accept a connection, in seconds
    :param reply_timeout: how long one node may take to reply, in seconds. Then another one is asked.
    :param timeout: how long a command may take with all attempts, in seconds
    :param options: username, password, ssl_ca_certs and other options of redis-py's connections
    """

    def __init__(
        self, hosts: Union[str, Sequence[str], Mapping[str, Sequence[str]]] = "localhost", *,
        region: Optional[str] = None, port: int = DEFAULT_PORT, db: int = 0, ssl: bool = False,
        connect_timeout: float = 2.0, reply_timeout: float = 3.0, timeout: float = 15.0, **options: Any,
    ) -> None:
        if isinstance(hosts, str):
            hosts = [hosts]
        self._nodes = Nodes(hosts if isinstance(hosts, Mapping) else {"": hosts}, region, port)
        if min(connect_timeout, reply_timeout, timeout) <= 0:
            raise ConfigError("a time limit has to be positive")
        self.timeout = timeout
        self.patience = reply_timeout
        self._class = SSLConnection if ssl else Connection
        self._options: Dict[str, Any] = {
            "db": db, "socket_connect_timeout": connect_timeout, "socket_timeout": connect_timeout,
            "socket_keepalive": True, "retry": Retry(NoBackoff(), 0), **options,
        }
        if _takes(self._class, "protocol"):  # older versions of redis-py know only this version of the protocol
            self._options["protocol"] = 2
        try:
            self._class(**self._options)  # does not connect
        except (TypeError, redis.RedisError) as error:
            raise ConfigError(f"invalid option: {error}") from error
        self.has_merge = False  # whether REF.MERGE has worked. A cluster never loses it.
        self._accepted_size = SMALLEST_ARGUMENT_LIMIT
        self._commands: Optional[Commands] = None
        self._mu = threading.RLock()
        self._spare: List[Link] = []
        self._closed = False
        forks.watch(self)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_") or not hasattr(Commands, name):
            raise AttributeError(f"'Client' object has no attribute {name!r}")
        if self._commands is None:
            host, port = self._nodes.order()[0]
            pool = redis.ConnectionPool(connection_class=self._class, host=host, port=port, **self._options)
            self._commands = Commands(self.execute, pool)
        return getattr(self._commands, name)

    @property
    def client(self) -> "Client":
        """Itself, because phonon's connect returns an object with this attribute."""
        return self

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections. Close the processes that use the client before."""
        with self._mu:
            self._closed = True
            spare, self._spare = self._spare, []
        for link in spare:
            link.close()
        if self._commands is not None:
            self._commands.connection_pool.disconnect()

    def _forked(self) -> None:
        self._mu = threading.RLock()
        self._nodes._forked()
        spare, self._spare = self._spare, []
        for link in spare:
            link.close()  # closes the copy of the socket. The parent's connection stays open.

    def execute(self, *args: Any) -> Any:
        """Sends a command once, and returns the reply.

        The exception says whether the command may have been applied: NotAppliedError or UnknownOutcomeError.
        """
        with self.link() as link:
            return link.call(*args)

    def persist(self, *args: Any, waits: float = 0.0, within: Optional[float] = None) -> Any:
        """Sends a command to one node after the other until the cluster answers.

        Use it only for commands that may be applied twice, and late.
        """
        return self.attempts(*args, waits=waits, within=within)[0]

    def attempts(self, *args: Any, waits: float = 0.0, within: Optional[float] = None) -> Tuple[Any, int]:
        """Does the same as persist, and also returns how many attempts may have reached a node."""
        end = now() + waits + (self.timeout if within is None else within)
        pause, sent = FIRST_PAUSE, 0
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
        """Does the same as persist for a pipeline. Error replies are returned as exceptions.

        :param on_unknown: is called when the outcome of an attempt is unknown
        """
        results: List[Any] = [None] * len(commands)
        todo, backoff, unknown = list(range(len(commands))), Backoff(self.timeout), False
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
        """Raises EncodingError if a key cannot be sent, which would fail every pipeline that contains it."""
        try:
            key.encode(self._options.get("encoding", "utf-8"), self._options.get("encoding_errors", "strict"))
        except UnicodeError as error:
            raise EncodingError(f"{key!r} cannot be a key: {error}") from error

    def check_size(self, key: str, size: int) -> None:
        """Raises TooLargeError if a node would disconnect at a value of this size, which would hide the outcome."""
        if size <= self._accepted_size:
            return
        try:
            limit = int(self.persist("CONFIG", "GET", "proto-max-bulk-len")[1])
        except redis.ResponseError:  # this user may not read it: try a command without an effect
            try:
                self.persist("PING", bytes(size), within=self.patience)
            except (redis.ResponseError, UnknownOutcomeError) as error:
                self.persist("PING")  # raises if the cluster is to blame
                raise TooLargeError(f"{key} has {size} bytes, which exceeds the nodes' resp.max_bulk") from error
            limit = size
        if size > limit:
            raise TooLargeError(f"{key} has {size} bytes, and the nodes' resp.max_bulk is {limit}")
        self._accepted_size = limit

    @contextmanager
    def link(self, within: Optional[float] = None) -> Iterator[Link]:
        """Lends a connection, for commands that have to use the same one."""
        link = self._take() or self.connect(within)
        try:
            yield link
        except redis.ResponseError:
            self._give(link)
            raise
        except BaseException as error:
            link.close()
            if isinstance(error, (UnknownOutcomeError, NotAppliedError)):
                self.leave(link.address)
            raise
        else:
            self._give(link)

    def connect(self, within: Optional[float] = None, each: Optional[float] = None) -> Link:
        """Opens a connection to the first node that answers in the time for each."""
        end = now() + (self.timeout if within is None else within)
        options = dict(self._options)
        if each is not None:  # redis-py waits for the replies to AUTH and SELECT as long as for others
            for name in "socket_connect_timeout", "socket_timeout":
                options[name] = min(options[name], max(each, 0.001))
        failures: List[str] = []
        cause: Optional[Exception] = None
        for address in self._nodes.order():
            if self._closed:
                raise ClosedError("the client is closed")
            if failures and now() >= end:
                break
            connection = self._class(host=address.host, port=address.port, **options)
            link = Link(address, connection, options["socket_connect_timeout"])
            try:
                connection.connect()
                link.call("PING")  # a node may accept connections and still hang, or refuse commands
            except (redis.RedisError, NotAppliedError, UnknownOutcomeError, OSError) as error:
                link.close()
                if isinstance(error, redis.AuthenticationError) or str(error).startswith(("WRONGPASS", "NOPERM")):
                    raise  # other nodes have the same users
                self._nodes.failed(address)
                failures.append(f"{address}: {error}")
                cause = error
                continue
            self._nodes.works(address)
            return Link(address, connection, self.patience)
        raise NotAppliedError("no node answered: " + "; ".join(failures)) from cause

    def _take(self) -> Optional[Link]:
        while True:
            with self._mu:
                if self._closed:
                    raise ClosedError("the client is closed")
                if not self._spare:
                    return None
                link = self._spare.pop()
            if link.fresh():
                return link
            link.close()

    def _give(self, link: Link) -> None:
        if link.closed:
            return self.leave(link.address)
        with self._mu:
            if not self._closed and len(self._spare) < SPARE_CONNECTIONS:
                self._spare.append(link)
                return
        link.close()

    def leave(self, address: Address) -> None:
        """Turns to other nodes, because this one has failed."""
        self._nodes.failed(address)
        with self._mu:
            left = [link for link in self._spare if link.address == address]
            self._spare = [link for link in self._spare if link.address != address]
        for link in left:
            link.close()
