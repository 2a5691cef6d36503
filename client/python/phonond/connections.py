"""The connections that processes use if none are given to them."""

import logging
from typing import Any, List, Mapping, Optional, Sequence, Union

from .client import Client
from .exceptions import ConfigError

# phonon keeps its keys in this database, and not in 0.
PHONON_DB = 1

Hosts = Union[str, Sequence[str], Mapping[str, Sequence[str]]]

connection: Optional[Client] = None  # that of configure


def configure(
    hosts: Optional[Hosts] = None, quorum_size: Optional[int] = None, shard_size: Optional[int] = None,
    shards: Optional[int] = None, log_level: Optional[int] = None, *, config: Optional[Hosts] = None,
    region: Optional[str] = None, db: int = PHONON_DB, **options: Any,
) -> Client:
    """Says which cluster processes use: {"region": ["host:port", ...], ...}. All hosts lead to the same keys.

    The options are those of Client. But the database is 1 by default, as in phonon. config is phonon's name for hosts.
    Its quorum_size, shard_size and shards have no effect, because the cluster replicates the keys.
    """
    global connection
    connection = Client(hosts or config or [], region=region, db=db, **options)
    if log_level is not None:
        logging.getLogger("phonond").setLevel(log_level)
    return connection


def client(**options: Any) -> Client:
    """Returns the client of configure, or a new one for the given options. The default is a node on localhost."""
    if options:
        if connection is not None and "host" not in options and "port" not in options:
            raise ConfigError(f"give {', '.join(options)} to phonond.configure, or name a host as well")
        options.setdefault("db", PHONON_DB)
        return Client(options.pop("host", "localhost"), **options)
    return connection or configure("localhost")


def connect(hosts: Optional[List[str]] = None, port: int = 6379, db: int = PHONON_DB) -> Client:
    """Does the same as configure, in the words of phonon 2."""
    return configure(hosts or ["localhost"], port=port, db=db)
