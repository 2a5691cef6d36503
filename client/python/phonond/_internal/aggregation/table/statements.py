"""The statements that merge rows into the application's table, and that read one."""

import itertools
from contextlib import contextmanager, suppress
from typing import Any, Iterator, List, Optional, Sequence, Tuple

from ....exceptions import ConfigError, EncodingError, PermanentError
from ...runtime.clock import now
from ..cells import Key
from ..drivers import MYSQL, POSTGRES, SQLITE
from ..errors import UnfitError, is_bad_data, lacks_table
from ..rows import Page
from ..session import Session
from .columns import Column, Type, exact_collation, quote
from .layout import Layout

# The most parameters in one statement of MySQL, and about the most characters. Its packets may be limited to 4 MB.
MYSQL_PARAMETERS, MYSQL_CHARACTERS = 10_000, 500_000

# After how many seconds the catalog is read again. A column that was altered may give wrong results without an error.
LAYOUT_TIME = 5.0

_GUARD = "(SELECT generation FROM phonond_aggregators WHERE db = ? AND name = ?)"


def _literal(value: Any) -> Any:
    """Returns a value as PostgreSQL parses it from text."""
    if value is None or type(value) is str:
        return value
    return "\\x" + value.hex() if type(value) is bytes else repr(value)


def _array(values: Sequence[Any]) -> str:
    """Returns the text of PostgreSQL's array. Drivers take longer to adapt a list, and each does it differently."""
    types = set(map(type, values))
    if types <= {int, float}:
        return "{" + repr(list(values))[1:-1] + "}"
    if types == {str}:
        text = '","'.join(values)
        if "\\" not in text and text.count('"') == 2 * (len(values) - 1):
            return '{"' + text + '"}'
    texts = map(_literal, values)
    return "{" + ",".join(
        "NULL" if text is None else '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"' for text in texts) + "}"


class Table:
    """A table as its catalog was last read. It may be used with any session of that database."""

    def __init__(self, layout: Layout) -> None:
        self.keys = layout.keys
        self.fields = layout.fields
        self._read_at = now()
        self._name = layout.table
        self._columns = self.keys + self.fields
        self._dialect = self.keys[0].dialect
        self._has_instants = any(column.type is Type.INSTANT for column in self._columns)
        self._match = " AND ".join(
            f"t.{column.quoted} = {self._parameter(column)}"
            + (column.collation and " COLLATE " + quote(column.collation, SQLITE)) for column in self.keys)

        selected = ", ".join(f"{column.selected()} AS c{i}" for i, column in enumerate(self._columns))
        row = f"{selected} FROM (SELECT 1 AS one) AS one LEFT JOIN {self._name} AS t ON {self._match}"
        self._select, self._select_unguarded = f"SELECT {_GUARD} AS guard, {row}", f"SELECT 0 AS guard, {row}"

    def is_stale(self) -> bool:
        return now() - self._read_at >= LAYOUT_TIME

    def _parameter(self, column: Column) -> str:
        return f"?::text::{column.cast}" if self._dialect == POSTGRES else "?"

    def _bound(self, values: Sequence[Any]) -> Sequence[Any]:
        return list(map(_literal, values)) if self._dialect == POSTGRES else values

    @contextmanager
    def _mysql_settings(self, session: Session, writes: bool) -> Iterator[None]:
        """Makes MySQL refuse what it would truncate, take a key of 0 as it is, and read and write TIMESTAMP in UTC."""
        settings = {}
        if self._dialect == MYSQL and writes:
            settings["sql_mode"] = "CONCAT_WS(',', NULLIF(@@sql_mode, ''), 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO')"
        if self._dialect == MYSQL and self._has_instants:
            settings["time_zone"] = "'+00:00'"
        if settings:
            session.execute("SET " + ", ".join(
                f"@phonond_{name} = @@{name}, {name} = {value}" for name, value in settings.items()))
        try:
            yield
        finally:
            if settings:
                with suppress(Exception):  # the connection is broken
                    session.execute("SET " + ", ".join(f"{name} = @phonond_{name}" for name in settings))

    def write(self, session: Session, page: Page) -> None:
        """Merges rows into the table, in their order."""
        _, keys, *fields = zip(*page)
        given = [*self._split(keys), *fields]
        columns = [column.write_all(values) for column, values in zip(self._columns, given)]
        required = [i for i, column in enumerate(self._columns) if not column.nullable and None in columns[i]]
        try:
            with self._mysql_settings(session, writes=True):
                if not required:
                    return self._upsert(session, columns)
                for lacks, rows in itertools.groupby(zip(*columns), lambda row: any(row[i] is None for i in required)):
                    if lacks:
                        for row in rows:
                            self._write_partial(session, row)
                    else:
                        self._upsert(session, list(zip(*rows)))
        except Exception as error:
            if self._dialect == SQLITE and str(error) == "integer overflow":
                sums = [column.quoted for column in self.fields if column.operator == "sum"]
                raise PermanentError(f"the sum in {' or '.join(sums)} exceeds 64 bits: use a larger unit") from error
            raise

    def _split(self, keys: Sequence[Any]) -> List[Sequence[Any]]:
        """Returns the values of each of the key's columns."""
        count = len(self.keys)
        types = set(map(type, keys))
        if type(None) not in types and tuple not in types and count == 1:
            return [keys]
        for key in keys:
            if type(key) is not tuple or len(key) != count or None in key:
                names = ", ".join(column.quoted for column in self.keys)
                raise UnfitError(f"the key {key!r:.100} does not have the parts ({names}): give all workers one key")
        return list(zip(*keys))

    def _merged(self, column: Column, old: str, new: str) -> str:
        """Returns the column's new value. An absent value is NULL, or 0 for a sum, and changes nothing."""
        operator = column.operator
        if operator == "last":
            return f"COALESCE({new}, {old})"
        if operator != "sum":
            function = operator if self._dialect == SQLITE else "LEAST" if operator == "min" else "GREATEST"
            merged = f"COALESCE({function}({old}, {new}), {old}, {new})"
            if self._dialect != SQLITE:
                return merged
            # Another program may have spelled the time with a T or an offset. julianday has only milliseconds.
            return (f"CASE WHEN typeof({old}) <> 'text' OR typeof({new}) <> 'text' THEN {merged} "
                    f"WHEN (ifnull(julianday({new}) - julianday({old}), 0), {new}) {'<' if operator == 'min' else '>'} "
                    f"(0, replace(replace({old}, 'T', ' '), 'Z', '')) THEN {new} ELSE {old} END")

        overflow = ""
        if self._dialect == SQLITE:  # it would go on with a float. abs fails for the lowest integer
            overflow = (f"WHEN typeof({old} + {new}) = 'real' AND typeof({old}) = 'integer' AND typeof({new}) = "
                        f"'integer' THEN abs(-9223372036854775807 - ({new} <> 0)) ")
        return f"CASE WHEN {new} = 0 THEN {old} {overflow}ELSE COALESCE({old}, 0) + {new} END"

    def _upsert(self, session: Session, columns: Sequence[Sequence[Any]]) -> None:
        names = ", ".join(column.quoted for column in self._columns)
        old, new = ("{}", "VALUES({})") if self._dialect == MYSQL else ("t.{}", "excluded.{}")
        updates = ", ".join(
            f"{column.quoted} = {self._merged(column, old.format(column.quoted), new.format(column.quoted))}"
            for column in self.fields)
        conflict = f"ON CONFLICT ({', '.join(column.quoted for column in self.keys)}) DO UPDATE SET {updates}"
        row = f"({', '.join('?' * len(columns))})"

        if self._dialect == POSTGRES:
            arrays = ", ".join(f"unnest({self._parameter(column)}[])" for column in self._columns)
            session.execute(
                f"INSERT INTO {self._name} AS t ({names}) SELECT {arrays} {conflict}", list(map(_array, columns)))
        elif self._dialect == SQLITE:
            statement = f"INSERT INTO {self._name} AS t ({names}) VALUES {row} {conflict}"
            session.execute_many(statement, list(zip(*columns)))
        else:
            widest = sum(max(len(each) if type(each) in (str, bytes) else 20 for each in values) for values in columns)
            step = max(min(MYSQL_PARAMETERS // len(columns), MYSQL_CHARACTERS // (widest + 1)), 1)
            rows = list(zip(*columns))
            for start in range(0, len(rows), step):
                some = rows[start:start + step]
                session.execute(
                    f"INSERT INTO {self._name} ({names}) VALUES {', '.join([row] * len(some))} "
                    f"ON DUPLICATE KEY UPDATE {updates}", list(itertools.chain.from_iterable(some)))

    def _write_partial(self, session: Session, row: Sequence[Any]) -> None:
        """Writes a row that lacks a NOT NULL column, which an upsert would refuse even if the table has the key."""
        key = self._bound(row[:len(self.keys)])
        lock = "" if self._dialect == SQLITE else " FOR UPDATE"
        if not session.query(f"SELECT 1 FROM {self._name} AS t WHERE {self._match}{lock}", key):
            given = [(each, value) for each, value in zip(self._columns, row) if value is not None or each.nullable]
            return session.execute(
                f"INSERT INTO {self._name} ({', '.join(column.quoted for column, _ in given)}) VALUES "
                f"({', '.join(self._parameter(column) for column, _ in given)})",
                self._bound([value for _, value in given]))

        updates = []
        parameters: List[Any] = []
        for column, value in zip(self.fields, row[len(self.keys):]):
            new = self._parameter(column)
            if self._dialect == MYSQL and column.type is Type.DECIMAL:  # it would compute with text as a float
                new = f"CAST(? AS DECIMAL(65, {column.scale}))"
            merged = self._merged(column, "t." + column.quoted, new)
            updates.append(f"{column.quoted} = {merged}")
            parameters += [value] * (merged.count("?") - merged.count(column.quoted) * column.quoted.count("?"))
        session.execute(
            f"UPDATE {self._name} AS t SET {', '.join(updates)} WHERE {self._match}", [*self._bound(parameters), *key])

    def read(self, session: Session, guard: Tuple[int, str], key: Key) -> Tuple[int, Optional[Sequence[Any]]]:
        """Returns the guard's generation, and the fields of a key's row or None, from one snapshot."""
        try:
            parts = [column.write(part) for column, part in zip(self.keys, key if isinstance(key, tuple) else (key,))]
            if self._dialect == MYSQL and self._has_instants:
                with self._mysql_settings(session, writes=False):
                    generation, *row = self._select_row(session, guard, parts)
            else:
                generation, *row = self._select_row(session, guard, self._bound(parts))
        except Exception as error:
            if is_bad_data(error, self._dialect):
                raise EncodingError(f"the table {self._name} cannot hold the key {key!r:.100}: {error}") from error
            raise
        if row[0] is None:
            return generation or 0, None

        for column, wanted, found in zip(self.keys, parts, row):
            if column.type in (Type.TEXT, Type.UUID, Type.ANY, Type.NUMERIC) and found != wanted:
                example = f", such as {exact_collation(column.mariadb)}" if self._dialect == MYSQL else ""
                raise ConfigError(
                    f"the table {self._name} has {found!r:.100} in place of the key {wanted!r:.100}, because the "
                    f"collation of {column.quoted} takes them as equal. A total would miss the unstored events of the "
                    f"other spelling: normalize the keys, or use a binary collation{example}")
        return generation or 0, row[len(self.keys):]

    def _select_row(self, session: Session, guard: Tuple[int, str], key: Sequence[Any]) -> Tuple[Any, ...]:
        """Without the guard's table, a row counts only if that is still missing afterwards."""
        row = None
        while True:
            try:
                return session.query(self._select, (*guard, *key))[0]
            except Exception as error:
                if not lacks_table(error, self._dialect):
                    raise
            if row is not None:
                return row
            row = session.query(self._select_unguarded, key)[0]
