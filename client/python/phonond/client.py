"""Client sends commands to any node of the cluster."""

import functools
import inspect
import socket
from typing import Any, Dict, Optional

import redis
from redis.backoff import NoBackoff
from redis.connection import Connection, SSLConnection
from redis.retry import Retry

from ._internal.runtime import forks
from ._internal.transport import targets
from ._internal.transport.commands import Settings
from ._internal.transport.methods import RedisMethods
from ._internal.transport.names import RESOLVE_TIME
from ._internal.transport.nodes import DEFAULT_PORT, Address, Nodes
from ._internal.transport.pool import Pool
from ._internal.transport.targets import Hosts
from .exceptions import ConfigError

# Maximum number of idle connections in the pool.
_MAX_IDLE_CONNECTIONS = 10

# TCP keepalive detects within a minute that a silent connection was dropped although its node responds, as by a
# firewall or a reboot. The usual default is two hours. Platforms have different subsets of these options.
_KEEPALIVE = {
    getattr(socket, name): value for name, value in (("TCP_KEEPIDLE", 15), ("TCP_KEEPINTVL", 5), ("TCP_KEEPCNT", 9))
    if hasattr(socket, name)}


def _accepts_option(kind: Any, option: str) -> bool:
    """Whether the constructor of a class or of one of its bases accepts an option."""
    return any(option in inspect.signature(each.__init__).parameters for each in kind.__mro__)


def _dial(kind: Any, address: Address, options: Dict[str, Any]) -> Connection:
    connection: Connection = kind(host=address.host, port=address.port, **options)
    with forks.postponed(RESOLVE_TIME):
        connection.connect()
    return connection


class Client(RedisMethods):
    """A thread-safe connection pool for a cluster. It also has redis-py's command methods, such as get and set.

        Client("rediss://worker:secret@a.example.org,b.example.org/0?ssl_ca_certs=ca.crt")
        Client("phonond-cluster/clients/client", region="us-east-1")

    help(client.get) describes a command, and dir(client) lists them all.

    Arguments may add to a URL, but not contradict it. They override a directory.

    Commands, pipelines and transactions are not retried. After a pipeline's NotAppliedError, none of its commands was
    applied. A connection that breaks between watch and sending EXEC raises WatchError, and one that breaks later raises
    UnknownOutcomeError.

    When its node fails, pubsub() subscribes again on another, so the confirmations repeat, and messages in between are
    lost. If no node answers for timeout, the call raises NotAppliedError, and the next call tries again.

    The errors of pipelines and subscriptions are also instances of redis-py's ConnectionError or ResponseError.

    :param hosts: a URL, redis://USER:PASSWORD@HOST:PORT,HOST:PORT/DB, or rediss:// for TLS. Or the path, with a slash,
        of a client directory that phonond init has written. Or an address, a list of them, or a list per region
    :param region: the local region, whose nodes are preferred. A URL has no regions
    :param port: the port of hosts that have none. Default: 6379
    :param db: the database number. Default: 0
    :param ssl: whether to use TLS with plain addresses
    :param connect_timeout: the connect timeout per node, in seconds
    :param reply_timeout: how long to wait for a reply before failing over to another node, in seconds. A
        blocking command also gets the time that it asks for, while its node answers pings
    :param timeout: the total timeout of a command including retries, in seconds
    :param options: other connection options of redis-py, such as ssl_ca_certs, ssl_certfile and ssl_keyfile
    """

    def __init__(
        self, hosts: Hosts = "localhost", *, region: Optional[str] = None, port: Optional[int] = None,
        db: Optional[int] = None, username: Optional[str] = None, password: Optional[str] = None,
        ssl: Optional[bool] = None, connect_timeout: float = 2.0, reply_timeout: float = 3.0, timeout: float = 15.0,
        **options: Any,
    ) -> None:
        named = {"port": port, "db": db, "username": username, "password": password, "ssl": ssl}
        options.update((name, value) for name, value in named.items() if value is not None)
        regions, options = targets.resolve(hosts, options)
        nodes = Nodes(regions, region, options.pop("port", DEFAULT_PORT))
        if min(connect_timeout, reply_timeout, timeout) <= 0:
            raise ConfigError("timeouts must be positive")
        if options.get("socket_timeout") is None:  # an unlimited handshake would never fail over
            options.pop("socket_timeout", None)

        kind = SSLConnection if options.pop("ssl", False) else Connection
        settings: Dict[str, Any] = {
            "db": 0,
            "socket_connect_timeout": connect_timeout,
            "socket_timeout": connect_timeout,
            "socket_keepalive": True,
            "socket_keepalive_options": _KEEPALIVE,
            "retry": Retry(NoBackoff(), 0),
            **options,
        }
        if _accepts_option(kind, "protocol"):  # older redis-py versions lack the option and always use RESP2
            settings["protocol"] = 2

        try:
            kind(**settings)  # validates the options without connecting
        except (TypeError, redis.RedisError) as error:
            raise ConfigError(f"invalid option: {error}") from error

        pool = Pool(
            nodes=nodes, dial=functools.partial(_dial, kind), options=settings, timeout=timeout,
            reply_timeout=reply_timeout, pipeline_timeout=max(reply_timeout, options.get("socket_timeout", 0)),
            max_idle=_MAX_IDLE_CONNECTIONS)
        super().__init__(pool, Settings(connection_class=kind, **settings))

    @classmethod
    def from_url(cls, url: str, **options: Any) -> "Client":
        """redis-py's spelling of Client(url)."""
        return cls(url, **options)

    def __repr__(self) -> str:
        return f"<phonond.Client {','.join(sorted(map(str, self._pool._nodes.order())))} db={self.db}>"

    @property
    def db(self) -> int:
        """The database number."""
        return self._pool.db

    @property
    def timeout(self) -> float:
        """The total timeout of a command including retries, in seconds."""
        return self._pool.timeout

    @timeout.setter
    def timeout(self, seconds: float) -> None:
        self._pool.timeout = seconds

    @property
    def client(self) -> "Client":
        """This client, as phonon's connect returns it. redis-py's client(), a single connection, cannot fail over."""
        return self

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def close(self) -> None:
        """Closes the connections. Close every Process that uses the client first."""
        self._pool.close()
