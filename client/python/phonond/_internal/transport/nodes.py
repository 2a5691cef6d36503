"""Node addresses and their failover order. Any node can serve any command."""

import random
import threading
from typing import Dict, Iterable, List, Mapping, NamedTuple, Optional, Sequence, Union

from ...exceptions import ConfigError
from ..runtime.clock import now

DEFAULT_PORT = 6379

# A failed node is tried last for this many seconds, so that a region outage costs one timeout, not one per connection.
AVOID_TIME = 5.0


class Address(NamedTuple):
    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def parse(text: str, port: int = DEFAULT_PORT) -> Address:
    """Parses HOST, HOST:PORT or [IPV6]:PORT."""
    if "://" in text or "@" in text:
        raise ConfigError("an address must be host:port: pass a URL by itself, as redis://HOST:PORT,HOST:PORT")
    host, colon, digits = text.rpartition(":")
    only_ipv6 = text.endswith("]") or ":" in host and not host.endswith("]")
    if not colon or only_ipv6:
        host = text
        digits = str(port)
    if not host or not digits.isdigit():
        raise ConfigError(f"invalid address {text!r}: must be host:port")
    return Address(host.strip("[]"), int(digits))


def _addresses(hosts: Union[str, Sequence[str]], port: int) -> List[Address]:
    return [parse(host, port) for host in ([hosts] if isinstance(hosts, str) else hosts)]


class Nodes:
    """The nodes in order of preference, local region first."""

    def __init__(self, regions: Mapping[str, Sequence[str]], region: Optional[str], port: int = DEFAULT_PORT) -> None:
        if region is not None and region not in regions:
            raise ConfigError(f"the region {region!r} has no hosts; only a client directory or a dict has regions")
        self._all: List[Address] = []
        self._failed: Dict[Address, float] = {}
        self._mu = threading.RLock()
        if region is not None:
            self._add(_addresses(regions[region], port))

        everywhere: List[Address] = []
        for hosts in regions.values():
            everywhere += _addresses(hosts, port)
        self._add(everywhere)
        if not self._all:
            raise ConfigError("no hosts given")

    def _add(self, addresses: Iterable[Address]) -> None:
        new = [a for a in dict.fromkeys(addresses) if a not in self._all]
        random.shuffle(new)  # spread clients across the nodes
        self._all += new

    def order(self) -> List[Address]:
        """Returns the addresses to try, with those that failed recently at the end."""
        with self._mu:
            avoided = {a for a, at in self._failed.items() if now() - at < AVOID_TIME}
        return [a for a in self._all if a not in avoided] + [a for a in self._all if a in avoided]

    def failed(self, address: Address) -> None:
        with self._mu:
            self._failed[address] = now()

    def works(self, address: Address) -> None:
        with self._mu:
            self._failed.pop(address, None)

    def _forked(self) -> None:
        self._mu = threading.RLock()
