"""The default Client, for processes and aggregators that are created without one."""

import logging
import os
import warnings
from typing import Any, List, Optional, Union

from ._internal.transport import targets
from ._internal.transport.targets import Hosts
from .client import Client
from .exceptions import ConfigError

logger = logging.getLogger("phonond")

# phonon uses this database rather than 0.
_PHONON_DB = 1

_DATABASE_WARNING = (
    "phonond uses database 1 by default here, as phonon does, but other clients use database 0, and locks in different "
    "databases do not exclude each other. Pass db=1 to keep this database; in a new program, give phonond.configure a "
    "URL such as redis://HOST:6379/0.")

# A Client, the URL or directory for a new one, or None for the default one.
ClientLike = Union[Client, str, "os.PathLike[str]", None]

connection: Optional[Client] = None  # set by configure
_warned = False


def configure(
    hosts: Optional[Hosts] = None, quorum_size: Optional[int] = None, shard_size: Optional[int] = None,
    shards: Optional[int] = None, log_level: Optional[int] = None, *, config: Optional[Hosts] = None,
    region: Optional[str] = None, **options: Any,
) -> Client:
    """Creates the default client, which processes and aggregators use. The arguments are those of Client.

        phonond.configure("rediss://worker:secret@a.example.org,b.example.org?ssl_ca_certs=ca.crt")
        phonond.configure("phonond-cluster/clients/client")  # as written by phonond init

    With plain addresses in place of a URL or a directory, db defaults to 1 rather than 0, with a warning.

    The other named arguments are phonon's: config stands for hosts, log_level sets the level of the logger "phonond",
    and quorum_size, shard_size and shards are ignored.
    """
    global connection
    if log_level is not None:
        logger.setLevel(log_level)
    connection = _new_client(hosts or config or [], region=region, **options)
    return connection


def _new_client(hosts: Hosts, **options: Any) -> Client:
    """Like Client, but plain addresses default to phonon's database."""
    global _warned
    if "db" in options or targets.has_settings(hosts):
        return Client(hosts, **options)
    created = Client(hosts, db=_PHONON_DB, **options)
    if not _warned:
        _warned = True
        try:
            warnings.warn(_DATABASE_WARNING, stacklevel=3)
        except UserWarning:  # a program that runs with -W error must keep working
            logger.warning(_DATABASE_WARNING)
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
        return _new_client(options.pop("host", "localhost"), **options)
    return connection or configure("localhost")


def connect(hosts: Optional[List[str]] = None, port: Optional[int] = None, db: Any = ...) -> Client:
    """Like configure, with the signature of phonon 2."""
    options: Any = {} if db is ... else {"db": db}
    return configure(hosts or ["localhost"], port=port, **options)
