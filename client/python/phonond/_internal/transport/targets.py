"""Tells apart the ways to name a cluster: a URL, a client directory, or addresses."""

import os
from pathlib import Path
from typing import Any, Dict, Mapping, Sequence, Tuple, Union, cast

from . import directories, urls
from .certificates import verifying

Hosts = Union[str, "os.PathLike[str]", Sequence[str], Mapping[str, Sequence[str]]]


def has_settings(hosts: object) -> bool:
    """Whether hosts is a URL or a directory, which also decide the database, the login and TLS."""
    if isinstance(hosts, str):
        return urls.resembles(hosts) or directories.is_path(hosts)
    return isinstance(hosts, os.PathLike)


def resolve(hosts: Hosts, given: Dict[str, Any]) -> Tuple[Mapping[str, Sequence[str]], Dict[str, Any]]:
    """Returns the addresses by region, and all of Client's options."""
    if not has_settings(hosts):
        addresses = [hosts] if isinstance(hosts, str) else hosts
        regions = addresses if isinstance(addresses, Mapping) else {"": cast(Sequence[str], addresses)}
        return regions, verifying(given) if given.get("ssl") else given
    trimmed = os.fspath(cast(str, hosts)).lstrip("\ufeff").strip()
    if urls.resembles(trimmed):
        listed, options = urls.read(trimmed, given)
        return {"": listed}, options
    return directories.read(Path(trimmed), given)
