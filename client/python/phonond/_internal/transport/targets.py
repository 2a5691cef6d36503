"""Tells apart the ways to name a cluster: a URL, a client directory, or addresses."""

import os
from pathlib import Path
from typing import Any, Dict, Mapping, Sequence, Tuple, Union

from . import directories, urls

Hosts = Union[str, "os.PathLike[str]", Sequence[str], Mapping[str, Sequence[str]]]


def has_settings(hosts: object) -> bool:
    """Whether hosts is a URL or a directory, which also decide the database, the login and TLS."""
    if isinstance(hosts, str):
        return urls.resembles(hosts) or directories.is_path(hosts)
    return isinstance(hosts, os.PathLike)


def resolve(hosts: Hosts, given: Dict[str, Any]) -> Tuple[Mapping[str, Sequence[str]], Dict[str, Any]]:
    """Returns the addresses by region, and all of Client's options."""
    if not isinstance(hosts, (str, os.PathLike)):
        return hosts if isinstance(hosts, Mapping) else {"": hosts}, given
    text = os.fspath(hosts)
    trimmed = text.lstrip("\ufeff").strip()
    if urls.resembles(trimmed):
        addresses, options = urls.read(trimmed, given)
        return {"": addresses}, options
    return directories.read(Path(trimmed), given) if has_settings(hosts) else ({"": [text]}, given)
