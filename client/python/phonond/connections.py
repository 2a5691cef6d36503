"""The default Client, for processes that are created without one."""

import logging
from typing import Any, List, Mapping, Optional, Sequence, Union

from .client import Client
from .exceptions import ConfigError

# phonon uses this database rather than 0.
PHONON_DB = 1

Hosts = Union[str, Sequence[str], Mapping[str, Sequence[str]]]

connection: Optional[Client] = None  # set by configure


def configure(
    hosts: Optional[Hosts] = None, quorum_size: Optional[int] = None, shard_size: Optional[int] = None,
    shards: Optional[int] = None, log_level: Optional[int] = None, *, config: Optional[Hosts] = None,
    region: Optional[str] = None, db: int = PHONON_DB, **options: Any,
) -> Client:
    """Sets the default cluster: {"region": ["host:port", ...], ...}. Every host serves all keys.

    The options are those of Client, except that db defaults to 1, as in phonon. config is phonon's name for hosts.
    phonon's quorum_size, shard_size and shards are ignored, because the cluster replicates the keys.
    """
    global connection
    connection = Client(hosts or config or [], region=region, db=db, **options)
    if log_level is not None:
        logging.getLogger("phonond").setLevel(log_level)
    return connection


def client(**options: Any) -> Client:
    """Returns a new client if options are given, else the default client, which is localhost unless configured."""
    if options:
        if connection is not None and "host" not in options and "port" not in options:
            raise ConfigError(f"pass {', '.join(options)} to phonond.configure, or also pass a host")
        options.setdefault("db", PHONON_DB)
        return Client(options.pop("host", "localhost"), **options)
    return connection or configure("localhost")


def connect(hosts: Optional[List[str]] = None, port: int = 6379, db: int = PHONON_DB) -> Client:
    """Like configure, with the signature of phonon 2."""
    return configure(hosts or ["localhost"], port=port, db=db)
