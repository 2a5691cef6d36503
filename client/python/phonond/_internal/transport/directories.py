"""Reads the client directory that phonond init writes, by the same rules as phononctl."""

import codecs
import json
import os
import re
from pathlib import Path
from typing import Any, Dict, List, Mapping, Tuple

from ...exceptions import ConfigError
from .certificates import FILES, verifying

SETTINGS, HOSTS = "phononctl.conf", "hosts.json"

_CERTIFICATES = dict(zip(("cacert", "cert", "key"), FILES))
_NAMES = "addr", "user", "password-file", *_CERTIFICATES


def is_path(text: str) -> bool:
    """Whether text names a directory. A bare word is a host."""
    return "/" in text or os.sep in text or text in (".", "..")


def read(directory: Path, given: Mapping[str, Any]) -> Tuple[Mapping[str, List[str]], Dict[str, Any]]:
    """Returns the addresses by region, and Client's options, among which the given ones take precedence."""
    settings = _settings(directory / SETTINGS)
    options = {option: str(directory / settings[name]) for name, option in _CERTIFICATES.items() if name in settings}
    tls = given.get("ssl", bool(options) or any(name in given for name in FILES))
    if options and not tls:
        raise ConfigError(f"{directory} is for a cluster with TLS: remove the argument ssl")
    if "user" in settings:
        options["username"] = settings["user"]
    if "password-file" in settings and "password" not in given:
        options["password"] = _password(directory / settings["password-file"])
    options.update(given)
    return _hosts(directory, settings), verifying(options) if tls else options


def _text(path: Path) -> str:
    try:
        data = path.read_bytes()
    except OSError as error:
        raise ConfigError(f"cannot read {path}: {error.strerror}; name a client directory that phonond init has "
                          "written, or a redis:// URL") from None
    wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return data.decode("utf-16" if wide else "utf-8-sig", "replace")


def _lines(path: Path) -> List[Tuple[int, str]]:
    """Returns the numbered lines of a file, without blank ones and comments."""
    lines = (line.strip() for line in re.split("\r\n|\r|\n", _text(path)))
    return [(number, line) for number, line in enumerate(lines, 1) if line and not line.startswith("#")]


def _settings(path: Path) -> Dict[str, str]:
    settings: Dict[str, str] = {}
    for number, line in _lines(path):
        name, _, value = (part.strip() for part in line.partition("="))
        if name == "sni":
            raise ConfigError(f"{path}:{number}: redis-py cannot use sni: list the hosts by their certified names")
        if name not in _NAMES or not value:  # the line may contain a password
            raise ConfigError(f"{path}:{number}: write NAME=VALUE, where NAME is one of {', '.join(_NAMES)}")
        settings.setdefault(name, value)
    return settings


def _password(path: Path) -> str:
    lines = _lines(path)
    if not lines:
        raise ConfigError(f"{path} has no password; a line that begins with # is a comment")
    return lines[0][1]


def _hosts(directory: Path, settings: Mapping[str, str]) -> Mapping[str, List[str]]:
    path = directory / HOSTS
    if not path.exists():
        if "addr" not in settings:
            raise ConfigError(f"{directory} names no node: add addr=HOST:PORT to its {SETTINGS}")
        return {"": [host.strip() for host in settings["addr"].split(",")]}
    try:
        regions = json.loads(_text(path))
    except json.JSONDecodeError as error:
        raise ConfigError(f"{path} is not JSON: {error}") from None
    if not isinstance(regions, dict) or not all(
            isinstance(hosts, list) and all(isinstance(host, str) for host in hosts) for hosts in regions.values()):
        raise ConfigError(f'{path} must have the form {{"REGION": ["HOST:PORT"]}}')
    return regions
