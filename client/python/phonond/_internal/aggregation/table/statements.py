"""The statement that reads one row of the application's table, and the settings that all statements on it need."""

from contextlib import contextmanager, suppress
from typing import Any, Iterator, List, Optional, Sequence, Tuple

from ....exceptions import ConfigError, EncodingError
from ...runtime.clock import now
from ..cells import Key
from ..drivers import MYSQL, POSTGRES
from ..errors import is_bad_data, lacks_table
from ..session import Session
from .batch import literal
from .columns import Type
from .layout import Layout
from .policies import require_visible

# After how many seconds the catalog is read again. A column that was altered may give wrong results without an error.
LAYOUT_TIME = 5.0

_GUARD = "(SELECT generation FROM phonond_aggregators WHERE db = ? AND name = ?)"


def is_stale(layout: Layout) -> bool:
    return now() - layout.read_at >= LAYOUT_TIME


@contextmanager
def mysql_settings(session: Session, layout: Layout, writes: bool) -> Iterator[None]:
    """Makes MySQL refuse what it would truncate, take a key of 0 as it is, and read and write TIMESTAMP in UTC."""
    settings = {}
    if session.dialect == MYSQL and writes:
        settings["sql_mode"] = "CONCAT_WS(',', NULLIF(@@sql_mode, ''), 'STRICT_ALL_TABLES,NO_AUTO_VALUE_ON_ZERO')"
        settings["sql_safe_updates"] = "0"  # these two would refuse joins
        settings["sql_big_selects"] = "1"
    if session.dialect == MYSQL and any(column.type is Type.INSTANT for column in layout.keys + layout.fields):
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


class Table:
    """A table as its catalog was last read. It may be used with any session of that database."""

    def __init__(self, layout: Layout) -> None:
        self.layout = layout
        self._name = layout.table
        self._dialect = layout.keys[0].dialect
        match = " AND ".join(column.equals(column.parameter()) for column in layout.keys)
        selected = ", ".join(
            f"{column.selected('t.' + column.quoted)} AS c{i}" for i, column in enumerate(layout.keys + layout.fields))
        secured = "row_security_active(?::text)" if self._dialect == POSTGRES else "0"
        row = f"{secured} AS secured, {selected} FROM (SELECT 1 AS one) AS one LEFT JOIN {self._name} AS t ON {match}"
        self._select, self._select_unguarded = f"SELECT {_GUARD} AS guard, {row}", f"SELECT 0 AS guard, {row}"

    def read(self, session: Session, guard: Tuple[int, str], key: Key) -> Tuple[int, Optional[Sequence[Any]]]:
        """Returns the guard's generation, and the fields of a key's row or None, from one snapshot."""
        keys = self.layout.keys
        try:
            parts = [column.write(part) for column, part in zip(keys, key if isinstance(key, tuple) else (key,))]
            parameters = [self._name, *map(literal, parts)] if self._dialect == POSTGRES else parts
            with mysql_settings(session, self.layout, writes=False):
                (generation, secured, *row), *others = self._select_rows(session, guard, parameters)
        except Exception as error:
            if is_bad_data(error, self._dialect):
                raise EncodingError(f"the table {self._name} cannot hold the key {key!r:.100}: {error}") from error
            raise
        if others:  # PostgreSQL's unique keys do not span child tables
            raise ConfigError(f"the table {self._name} has several rows with the key {key!r:.100}. The likely cause is "
                              "a table that inherits from it: merge the rows into one")
        if row[0] is None:
            if secured:
                require_visible(session, self.layout, parameters[1:])
            return generation or 0, None
        return generation or 0, row[len(keys):]

    def _select_rows(self, session: Session, guard: Tuple[int, str], key: Sequence[Any]) -> List[Tuple[Any, ...]]:
        """Without the guard's table, a row counts only if that is still missing afterwards."""
        rows = None
        while True:
            if self.layout.catalog.dirty_reads:
                session.execute("COMMIT")
                session.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED")
            try:
                return session.query(self._select, (*guard, *key))
            except Exception as error:
                if not lacks_table(error, self._dialect):
                    raise
            if rows is not None:
                return rows
            rows = session.query(self._select_unguarded, key)
