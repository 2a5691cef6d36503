"""Merges a key's row in the table with its unstored rows in the cluster.

The cluster is asked first. A generation that is stored between the two reads then appears in both, and the guard tells
so. In the other order, it would appear in neither. But the key's row may have been deferred to a later generation
rather than stored, so the cluster is then asked whether any row was.
"""

import shlex
from decimal import Decimal
from typing import Any, Callable, List, NamedTuple, Optional, Sequence, Tuple

import redis

from ....exceptions import ConfigError, MismatchError, NotAppliedError
from ...runtime.clock import now
from ...runtime.coroutines import Loop
from ..cells import EXACT, Key, encode
from ..cluster import Cluster, is_reply
from ..rows import Row
from ..session import Session
from .catalog import Name
from .columns import Column
from .layout import read_layout
from .readers import Readers
from .statements import Table, is_stale


class _Unstored(NamedTuple):
    """A reply to AGG.GET."""

    lowest: int
    open_generation: int
    tags: bytes
    rows: List[List[Any]]
    uncompared: int
    deferral: int = 0


class Totals:
    """After a fork, create a new one."""

    def __init__(self, cluster: Cluster, connect: Callable[[], Any], name: Name) -> None:
        self._cluster = cluster
        self._schema = cluster.schema
        self._name = name
        self._readers = Readers(connect, cluster.client.timeout)
        self._table: Optional[Table] = None  # None after any failure, since the table may have been altered

    def close(self) -> None:
        self._readers.close()

    def get(self, key: Key, loop: Loop) -> Optional[Row]:
        cell = encode(key)
        end = now() + self._cluster.client.timeout
        reply = self._ask(cell)
        while True:
            guard, total = self._read(key, reply, loop)
            covered = any(row[0] <= guard for row in reply.rows)
            later = self._ask(cell) if covered or guard >= reply.open_generation else reply
            if guard >= later.open_generation:
                raise self._mismatch(f"was written by another cluster: this one has not stored its guard's {guard}")
            if not covered or later.deferral == reply.deferral:
                return total
            if now() >= end:
                raise NotAppliedError(f"rows of {self._schema.name} were deferred during each attempt to read a total")
            reply = later

    def _read(self, key: Key, reply: _Unstored, loop: Loop) -> Tuple[int, Optional[Row]]:
        """Returns the guard's generation, and the total."""
        lowest, _, tags, unstored, uncompared, _ = reply

        def read(session: Session) -> Tuple[int, Optional[Row]]:
            try:
                table = self._table
                if table is None or is_stale(table.layout):
                    table = self._table = Table(read_layout(session, self._name, self._schema))
                guard, stored = table.read(session, (self._cluster.client.db, self._schema.name), key)
                self._check_behind(guard, lowest)  # in here, so that a connection to a former primary is replaced
                return guard, self._merge(table, stored, [row[1:] for row in unstored if row[0] > guard], tags.decode())
            except BaseException:
                self._table = None
                raise

        guard, total = self._readers.run(read, loop)
        if 0 < guard < uncompared:
            raise MismatchError(f"the database was written before {self._schema.name} was created, so its sources may "
                                "count twice. Start a worker that stores it, which compares their positions")
        return guard, total

    def _check_behind(self, guard: int, lowest: int) -> None:
        if guard < 0:
            raise self._mismatch(f"holds a part of generation {-guard}, because a store has committed too early")
        if guard < lowest:
            raise self._mismatch(f"is behind the cluster: its guard is at {guard}, but {lowest} was stored")

    def _ask(self, cell: bytes) -> _Unstored:
        try:
            reply: List[Any] = self._cluster.call("AGG.GET", cell, *self._schema.columns)
        except redis.ResponseError as error:
            if is_reply(error, "KEYTYPE"):
                raise ConfigError(str(error)) from error
            raise
        return _Unstored(*reply[:len(_Unstored._fields)])

    def _mismatch(self, problem: str) -> MismatchError:
        name = self._schema.name
        return MismatchError(f"the database of {name} {problem}. Connect to the right one, not to a replica that "
                             f'lags, or see "phononctl records resolve {shlex.quote(name)}"')

    def _merge(
        self, table: Table, stored: Optional[Sequence[Any]], unstored: List[List[bytes]], tags: str,
    ) -> Optional[Row]:
        """Unstored values take the way through their column, so that storing them does not change the result."""
        if stored is None and not unstored:
            return None
        total = {}
        for i, ((field, operator), column) in enumerate(zip(self._schema.fields.items(), table.layout.fields)):
            raw = [column.write(0)] if operator == "sum" and (stored is None or stored[i] is None) else []
            if stored is not None:
                raw.append(stored[i])
            if unstored:
                raw.extend(map(column.write, self._schema.decode(i, [row[i] for row in unstored])))
            total[field] = _merged(column, operator, [column.read(each, tags[i]) for each in raw if each is not None])
        return total


def _merged(column: Column, operator: str, values: List[Any]) -> Any:
    if len(values) < 2 or operator == "last":
        return values[-1] if values else None
    try:
        if operator != "sum":
            return min(values) if operator == "min" else max(values)
        total = values[0]
        for value in values[1:]:
            total = EXACT.add(total, value) if isinstance(total, Decimal) else total + value
        return total
    except TypeError as error:
        raise ConfigError(f"the column {column.quoted} and the events hold different kinds: {error}") from None
