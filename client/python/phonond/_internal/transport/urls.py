"""Reads a cluster's URL. Errors name the part at fault, but do not quote it: it may be a misplaced password."""

import ipaddress
import re
from os.path import isdir
from typing import Any, Dict, List, Mapping, Optional, Tuple
from urllib.parse import unquote

from ...exceptions import ConfigError
from .certificates import FILES, verifying
from .nodes import DEFAULT_PORT

DATABASES = 16

# Parameters that other libraries need in a URL, with the values that state what rediss:// does anyway.
_VERIFYING = {"ssl_cert_reqs": ("required", "cert_required"), "ssl_check_hostname": ("true", "yes", "on", "1")}

_URL = re.compile(r"(?P<scheme>rediss?)://(?P<authority>[^/?#]*)(?P<rest>.*)", re.IGNORECASE | re.DOTALL)
_HOST = re.compile(r"(?:(?P<name>[\w.-]+)|\[(?P<ipv6>[^\]]+)\])(?::(?P<port>[^:]*))?", re.ASCII)


def resembles(text: str) -> bool:
    """Whether text is meant as a URL, even if it is mistyped."""
    return bool(re.search(r"://|^\s*rediss?(:/|//)", text, re.I) or re.search("[@=]", text) and not isdir(text))


def read(url: str, given: Mapping[str, Any]) -> Tuple[List[str], Dict[str, Any]]:
    """Returns a URL's addresses, and Client's options: the URL's and the given ones, which must agree."""
    parts = _URL.fullmatch(url)
    if parts is None:
        raise _invalid("the scheme must be redis:// or rediss://")
    if "://" in parts["authority"] + parts["rest"][:2]:
        raise _invalid("it may have only one scheme: write redis://HOST:PORT,HOST:PORT")
    if "@" in parts["rest"]:
        raise _invalid("percent-encode any /, ? or # in the password, and any @ in a parameter")
    if "#" in parts["rest"]:
        raise _invalid("it cannot have a fragment: write # as %23")

    login, _, hosts = parts["authority"].rpartition("@")
    user, _, password = login.partition(":")
    path, _, query = parts["rest"].partition("?")
    addresses = [_address(n, host.strip(), given.get("port")) for n, host in enumerate(hosts.split(","), 1)]
    named = _parameters(query)
    named["db"] = _database(path[1:].removesuffix("/"), named.get("db", ""))
    named["username"] = _decode(user, "the user")
    named["password"] = _decode(password, "the password")
    return addresses, _combine(parts["scheme"].lower() == "rediss", named, given)


def _invalid(problem: str) -> ConfigError:
    return ConfigError(f"invalid URL: {problem}")


def _disagreement(part: str, argument: str) -> ConfigError:
    return ConfigError(f"the URL's {part} disagrees with the argument {argument}: remove one of them")


def _decode(text: str, part: str) -> str:
    decoded = unquote(text, errors="surrogateescape")
    if re.search("%(?![0-9A-Fa-f]{2})", text) or re.search("[\ud800-\udfff]", decoded):
        raise _invalid(f"{part} is not percent-encoded UTF-8: write % as %25")
    return decoded


def _is_number(text: str, lowest: int, highest: int) -> bool:
    return re.fullmatch("[0-9]{1,9}", text) is not None and lowest <= int(text) <= highest


def _is_ipv6(text: str) -> bool:
    try:
        ipaddress.IPv6Address(text)
    except ValueError:
        return False
    return True


def _address(number: int, text: str, given_port: Optional[int]) -> str:
    host = _HOST.fullmatch(text.replace("%25", "%"))
    if host is None or host["ipv6"] and not _is_ipv6(host["ipv6"]):
        raise _invalid(f"host {number} must be a name, an IPv4 address, or an IPv6 address in brackets")
    if host["port"] is None:
        return f"{host[0]}:{given_port or DEFAULT_PORT}"
    if not _is_number(host["port"], 1, 65535):
        raise _invalid(f"the port of host {number} must be a number from 1 to 65535")
    if given_port and int(given_port) != int(host["port"]):
        raise _disagreement(f"port of host {number}", "port")
    return host[0]


def _database(*mentions: str) -> str:
    if not all(_is_number(each, 0, DATABASES - 1) for each in mentions if each):
        raise _invalid(f"the database must be a number from 0 to {DATABASES - 1}")
    numbers = {str(int(each)) for each in mentions if each}
    if len(numbers) > 1:
        raise _invalid("its path and its parameter db name different databases")
    return "".join(numbers)


def _parameters(query: str) -> Dict[str, str]:
    found: Dict[str, str] = {}
    for pair in filter(None, query.split("&")):
        name, equals, value = pair.partition("=")
        if not equals or ";" in pair:
            raise _invalid("each parameter must be NAME=VALUE, with & between them")
        if name not in ("db", *FILES, *_VERIFYING):
            raise _invalid(f"unknown parameter {name[:40]}: a URL takes {', '.join(FILES)}; pass others as arguments")
        if name in found or not value:
            raise _invalid(f"the parameter {name} needs exactly one value")
        found[name] = _decode(value.replace("+", " "), f"the parameter {name}")
        if name in _VERIFYING and found[name].lower() not in _VERIFYING[name]:
            raise _invalid(f"{name} cannot turn verification off: name the cluster's CA in ssl_ca_certs")
    return found


def _combine(tls: bool, named: Mapping[str, str], given: Mapping[str, Any]) -> Dict[str, Any]:
    if bool(given.get("ssl", tls)) != tls:
        raise ConfigError("the URL's scheme disagrees with the argument ssl: rediss:// uses TLS, and redis:// does not")
    options = dict(given)
    for name in *named, *given:
        if name.startswith("ssl_") and not tls:
            raise ConfigError(f"{name} needs TLS: begin the URL with rediss://")
    for name, value in named.items():
        other = given.get(name, "")
        other = other.decode(errors="replace") if isinstance(other, bytes) else str(getattr(other, "_name_", other))
        if name in _VERIFYING:
            if other and other.lower() not in _VERIFYING[name]:
                raise _disagreement(name, name)
        elif value:
            if other not in ("", value):
                raise _disagreement({"db": "database", "username": "user"}.get(name, name), name)
            options[name] = int(value) if name == "db" else value
    return verifying(options) if tls else options
