"""Merges a key's row in the table with its unstored rows in the cluster.

The cluster is asked first. A generation that is stored between the two reads then appears in both, and the guard tells
so. In the other order, it would appear in neither. But meanwhile the key's row may have been deferred or set aside
rather than stored, or its dead letter retried and stored, so the cluster is then asked whether any row has moved.
"""

import math
import shlex
import time
from decimal import Decimal
from operator import itemgetter
from typing import Any, Callable, List, NamedTuple, Optional, Sequence, Tuple

import redis

from ....exceptions import ConfigError, EncodingError, MismatchError, NotAppliedError
from ...runtime.clock import now
from ...runtime.coroutines import Loop
from ..cells import EXACT, Key, encode
from ..cluster import Cluster, is_reply
from ..errors import UnfitError
from ..rows import Row
from ..session import Session
from ..verdicts import Verdicts
from .catalog import Name, resolved_name
from .columns import Column
from .layout import read_layout
from .readers import Readers
from .spellings import Spellings
from .statements import Table, is_stale

# How often get asks while it waits for the storer's first verdict, in seconds.
_VERDICT_INTERVAL = 0.2

_Rows = List[List[Any]]  # oldest first: a generation, then the cell of each field


class _Unstored(NamedTuple):
    """A reply to AGG.GET."""

    lowest: int
    open_generation: int
    tags: bytes
    rows: _Rows
    uncompared: int
    moved: int  # changes whenever a row is deferred, set aside or retried
    letters: _Rows
    fold: Optional[bytes]  # None if the cluster's index is incomplete
    similar: Optional[List[List[Any]]]  # other keys, each with its rows and letters, or None if they are too many
    destination: bytes  # the table that the workers store in, or empty if that is unknown

    def of(self, cell: bytes, spellings: Sequence[bytes]) -> Tuple[_Rows, _Rows]:
        """Returns the rows and the letters of the key and of some similar ones."""
        if not spellings:
            return self.rows, self.letters
        counted = sorted([[cell, self.rows, self.letters], *(key for key in self.similar or () if key[0] in spellings)])
        return (sorted((row for _, rows, _ in counted for row in rows), key=itemgetter(0)),
                sorted((letter for _, _, letters in counted for letter in letters), key=itemgetter(0)))


class _Answer(NamedTuple):
    """What the database says about a key."""

    table: Table
    guard: int
    stored: Optional[Sequence[Any]]
    fold: bytes  # the one that the table needs
    spellings: List[bytes]  # those of the similar keys that the table takes for the key


class Totals:
    """After a fork, create a new one."""

    def __init__(self, cluster: Cluster, connect: Callable[[], Any], name: Name, verdicts: Verdicts) -> None:
        self._cluster = cluster
        self._verdicts = verdicts
        self._schema = cluster.schema
        self._name = name
        self._readers = Readers(connect, cluster.client.timeout)
        self._known: Optional[Tuple[Table, Spellings, Name]] = None  # None after a failure: the table may be altered

    def close(self) -> None:
        self._readers.close()

    def get(self, key: Key, loop: Loop) -> Optional[Row]:
        try:
            return self._get(key, loop)
        except MismatchError:
            if not self._verdicts.stores:
                raise
        self._verdicts.hurry()  # after a resolution, the guard matches once the storer has run
        return self._get(key, loop)

    def _get(self, key: Key, loop: Loop) -> Optional[Row]:
        cell = encode(key)
        end = now() + self._cluster.client.timeout
        reply = self._ask(cell)
        while True:
            try:
                answer = self._read(key, cell, reply, loop)
            except (UnfitError, EncodingError) as error:
                raise _with_letters(error, reply.letters)
            if answer.fold != reply.fold:
                self._index(answer.fold, end)
                reply = self._ask(cell)
                continue
            if reply.similar is None:
                raise ConfigError(
                    f"{self._schema.name} has too many unstored keys that the table {answer.table.layout.table} may "
                    f"take for {key!r:.100}. Give the key's columns a text type with a binary collation, or one that "
                    "is not for a particular language, or store more often")

            guard = answer.guard
            rows, letters = reply.of(cell, answer.spellings)
            covered = any(row[0] <= guard for row in rows)
            later = self._ask(cell) if covered or guard >= reply.open_generation else reply
            if guard >= later.open_generation:
                raise self._mismatch(f"was written by another cluster: this one has not stored its guard's {guard}")
            if refusal := self._verdicts.refused():
                raise refusal
            # While the cluster has stored nothing, only the binding tells whose guard this is. A storer reads that.
            if guard and not reply.lowest and self._verdicts.awaited:
                self._await_verdict(end)
                reply = self._ask(cell)
                continue
            if later.moved == reply.moved:
                return self._total(answer, [row for row in rows if row[0] > guard], letters, reply.tags.decode())
            if now() >= end:
                raise NotAppliedError(f"rows of {self._schema.name} were deferred, set aside or retried during each "
                                      "attempt to read a total")
            reply = later

    def _await_verdict(self, end: float) -> None:
        """Waits a little for the storer's first verdict. From the end on, it raises if there is none."""
        self._verdicts.hurry()
        if refusal := self._verdicts.refused():
            raise refusal
        if self._verdicts.awaited:
            late = now() >= end
            if late or self._verdicts.suspected:  # other workers may win every claim, and get the verdict
                error = self._verdicts.explain("the totals are")
                if late or isinstance(error, MismatchError):
                    raise error
            time.sleep(_VERDICT_INTERVAL)

    def _read(self, key: Key, cell: bytes, reply: _Unstored, loop: Loop) -> _Answer:
        def read(session: Session) -> _Answer:
            try:
                known = self._known
                if known is None or is_stale(known[0].layout):
                    layout = read_layout(session, self._name, self._schema)
                    name = resolved_name(session, self._name)
                    known = self._known = Table(layout), Spellings(session, layout.keys), name
                table, spellings, name = known
                self._check_destination(".".join(name), reply.destination.decode().partition(":")[2])
                guard, stored = table.read(session, (self._cluster.client.db, self._schema.name), key)
                self._check_behind(guard, reply.lowest)  # in here, so that a connection to a former primary is replaced
                fold = spellings.fold(cell)
                similar = [other[0] for other in reply.similar or ()] if fold == reply.fold else []
                return _Answer(table, guard, stored, fold, spellings.among(session, cell, similar) if similar else [])
            except BaseException:
                self._known = None
                raise

        answer = self._readers.run(read, loop)
        if 0 < answer.guard < reply.uncompared:
            raise MismatchError(f"the database was written before {self._schema.name} was created, so its sources may "
                                "count twice. Start a worker that stores it, which compares their positions")
        return answer

    def _index(self, fold: bytes, end: float) -> None:
        """Has the cluster index its keys by a fold. If that takes until the end, the next call continues it."""
        while now() < end:
            if self._cluster.call("AGG.INDEX", fold):
                return
        raise NotAppliedError(f"the cluster is still indexing the keys of {self._schema.name}: try again")

    def _total(self, answer: _Answer, rows: _Rows, letters: _Rows, tags: str) -> Optional[Row]:
        """The letters come last, because they have the newest values of the operator last."""
        try:
            return self._merge(answer.table, answer.stored, [row[1:] for row in rows + letters], tags)
        except (ConfigError, EncodingError) as error:
            self._known = None
            raise _with_letters(error, letters)

    def _check_destination(self, own: str, theirs: str) -> None:
        """The guard would match all the same, because the tables of a database share phonond_aggregators."""
        if theirs and own.lower() != theirs.lower():
            name = self._schema.name
            raise MismatchError(f"{name} is stored in the table {theirs}, but this process reads {own}. Name the right "
                                f'table, or see "phononctl records resolve {shlex.quote(name)}"')

    def _check_behind(self, guard: int, lowest: int) -> None:
        if guard < 0:
            raise self._mismatch(f"holds a part of generation {-guard}, because a store has committed too early")
        if guard < lowest:
            raise self._mismatch(f"is behind the cluster: its guard is at {guard}, but {lowest} was stored, so it may "
                                 "be a replica that lags")

    def _ask(self, cell: bytes) -> _Unstored:
        try:
            reply: List[Any] = self._cluster.call("AGG.GET", cell, *self._schema.columns)
        except redis.ResponseError as error:
            if is_reply(error, "KEYTYPE"):
                raise ConfigError(str(error)) from error
            raise
        if len(reply) < len(_Unstored._fields):
            raise ConfigError("the cluster does not report dead letters to get: finish the upgrade of the nodes first")
        return _Unstored(*reply[:len(_Unstored._fields)])

    def _mismatch(self, problem: str) -> MismatchError:
        name = self._schema.name
        return MismatchError(f"the database of {name} {problem}. Connect to the right one, or see "
                             f'"phononctl records resolve {shlex.quote(name)}"')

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


def _with_letters(error: Exception, letters: _Rows) -> Exception:
    """Adds to the error of a value that it may be in a dead letter."""
    if letters:
        error.args = (f'{error}. The total includes the dead letter {letters[-1][0]}: see "phononctl records", and '
                      "retry or drop it",)
    return error


def _merged(column: Column, operator: str, values: List[Any]) -> Any:
    if len(values) < 2 or operator == "last":
        return values[-1] if values else None
    try:
        if operator != "sum":
            return min(values) if operator == "min" else max(values)
        total = values[0]
        for value in values[1:]:
            total = EXACT.add(total, value) if isinstance(total, Decimal) else total + value
        if type(total) is float and math.isinf(total) and not any(map(math.isinf, values)):
            raise EncodingError(f"the total of {column.quoted} overflows")
        return total
    except TypeError as error:
        raise ConfigError(f"the column {column.quoted} and the events hold different kinds: {error}") from None
