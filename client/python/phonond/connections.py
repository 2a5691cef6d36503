"""The default Client, for processes and aggregators that are created without one."""

import logging
import os
from typing import Any, List, Mapping, Optional, Union

from ._internal.sessions import exits
from ._internal.transport import targets
from ._internal.transport.targets import Hosts
from .client import Client
from .exceptions import ConfigError

logger = logging.getLogger("phonond")

# phonon uses this database rather than 0.
_PHONON_DB = 1

# A Client, the URL or directory for a new one, or None for the default one.
ClientLike = Union[Client, str, "os.PathLike[str]", None]

connection: Optional[Client] = None  # set by configure


def configure(
    hosts: Optional[Hosts] = None, quorum_size: Optional[int] = None, shard_size: Optional[int] = None,
    shards: Optional[int] = None, log_level: Optional[int] = None, *, config: Optional[Hosts] = None,
    region: Optional[str] = None, **options: Any,
) -> Client:
    """Creates the default client, which processes and aggregators use. The arguments are those of Client.

        phonond.configure("rediss://worker:secret@a.example.org,b.example.org?ssl_ca_certs=ca.crt")
        phonond.configure("phonond-cluster/clients/client")  # as written by phonond init

    Plain addresses need db. The other forms are phonon's: a dictionary of regions selects database 1 unless db is
    given, config stands for hosts, log_level sets the level of the logger "phonond", and quorum_size, shard_size and
    shards are ignored.
    """
    hosts = hosts or config or []
    if hosts and not (isinstance(hosts, Mapping) or targets.has_settings(hosts) or "db" in options):
        raise ConfigError("plain addresses do not say which database to use. Write redis://HOST:PORT in a new program. "
                          "One that has run like this has used database 1: write redis://HOST:PORT/1, or pass db=1")
    if log_level is not None:
        logger.setLevel(log_level)
    options["region"] = region
    return _set_default(_phonon_client(hosts, **options) if isinstance(hosts, Mapping) else Client(hosts, **options))


def _set_default(client: Client) -> Client:
    global connection
    connection = client
    exits.termination.install()  # the program may create its processes in other threads, which cannot
    return client


def _phonon_client(hosts: Hosts, **options: Any) -> Client:
    """Like Client, for phonon's forms."""
    if targets.has_settings(hosts):
        return Client(hosts, **options)
    assumed = "db" not in options
    options.setdefault("db", _PHONON_DB)
    created = Client(hosts, **options)
    created._pool.for_phonon, created._pool.assumed_db = True, assumed
    return created


def _resolve(given: ClientLike, **options: Any) -> Client:
    """Returns the client that a Process or an Aggregator is to use."""
    if given is None:
        return _default_client(**options)
    if isinstance(given, (str, os.PathLike)):
        if not targets.has_settings(given):
            raise ConfigError("client must be a Client, a URL such as redis://HOST:6379, or a client directory's path")
        if "host" in options:
            raise ConfigError("host cannot be given together with a URL or a directory")
        return Client(given, **options)
    if options:
        raise TypeError(f"{', '.join(options)} cannot be given together with a client")
    return given


def _default_client(**options: Any) -> Client:
    """Returns a new client if options are given, else the default client, which is localhost unless configured."""
    if options:
        if connection is not None and "host" not in options and "port" not in options:
            raise ConfigError(f"pass {', '.join(options)} to phonond.configure, or also pass a host")
        return _phonon_client(options.pop("host", "localhost"), **options)
    return connection or connect()


def connect(hosts: Optional[List[str]] = None, port: Optional[int] = None, db: Any = ...) -> Client:
    """Like configure, with the signature of phonon 2."""
    options: Any = {} if db is ... else {"db": db}
    return _set_default(_phonon_client(hosts or ["localhost"], port=port, **options))
