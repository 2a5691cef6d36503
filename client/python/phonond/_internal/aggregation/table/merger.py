"""Merges rows into the application's table, and has the table prove the result: see ADR 60.

It locks the rows that exist, and asks what their totals should become. It updates those rows, inserts only the others,
and reads all of them back.
"""

import itertools
import json
from contextlib import suppress
from operator import itemgetter
from typing import Any, Dict, List, Sequence, Tuple

from ....exceptions import ConfigError, PermanentError
from ..drivers import MYSQL, POSTGRES, SQLITE
from ..errors import TableError, UnfitError, is_duplicate, is_id_overflow
from ..rows import Page
from ..session import Session
from . import batch, catalog, proof
from .batch import Rows
from .columns import Column, Type
from .layout import Layout
from .statements import mysql_settings

# Once so many rows of a transaction are proved, a page of at least as many is not read back if the table treats all
# rows alike. That halves its cost. Pages are in the order of their keys' hashes, so the first is a fair sample.
SAMPLE_ROWS = 1000


class Merger:
    def __init__(self, session: Session, layout: Layout) -> None:
        self._session = session
        self._dialect = session.dialect
        self._layout = layout
        self._columns = layout.keys + layout.fields
        self._match = batch.match(layout.keys)
        self._merged = [
            _merged(column, batch.value_of(column, i)) for i, column in enumerate(layout.fields, len(layout.keys))]
        self._foreseen = ["t." + column.quoted for column in layout.keys]
        self._foreseen += map(proof.foreseen, layout.fields, self._merged)
        self._stored = [proof.read_back(column, batch.value_of(column, i)) for i, column in enumerate(self._columns)]
        self._proved = 0
        self._is_uniform = False  # whether is_uniform_in_mysql has held in this transaction

    def write(self, page: Page) -> None:
        """It fails with a duplicate if two new keys are one to the table, or another writer has just inserted one."""
        _, keys, *fields = zip(*page)
        columns = [column.write_all(values) for column, values in zip(self._columns, [*self._split(keys), *fields])]
        rows = list(zip(*columns))
        complete = all(column.nullable or None not in values for column, values in zip(self._columns, columns))
        reliable = complete and not any(map(proof.is_unreliable, self._columns))
        sampled = reliable and min(self._proved, len(rows)) >= SAMPLE_ROWS
        if sampled and self._layout.catalog.uniform:
            return self._write_unproved(rows)
        if self._dialect == POSTGRES and any(column.type is Type.FLOAT for column in self._columns):
            self._session.execute("SET LOCAL extra_float_digits = 3")  # a session may be set to round what it reads
        try:
            with mysql_settings(self._session, self._layout, writes=True):
                if sampled and self._dialect == MYSQL and self._try_upsert(rows):
                    return
                for some in batch.batches(self._dialect, rows):
                    while some:
                        some = self._write_proved(some)
        except Exception as error:
            if self._dialect == SQLITE and str(error) == "integer overflow":
                sums = [column.quoted for column in self._layout.fields if column.operator == "sum"]
                raise PermanentError(f"the sum in {' or '.join(sums)} exceeds 64 bits: use a larger unit") from error
            raise
        self._proved += len(rows)

    def _split(self, keys: Sequence[Any]) -> List[Sequence[Any]]:
        """Returns the values of each of the key's columns."""
        count = len(self._layout.keys)
        types = set(map(type, keys))
        if type(None) not in types and tuple not in types and count == 1:
            return [keys]
        for key in keys:
            if type(key) is not tuple or len(key) != count or None in key:
                raise UnfitError(f"the key {key!r:.100} does not have the parts ({_names(self._layout.keys)}): give "
                                 "all workers one key")
        return list(zip(*keys))

    def _write_unproved(self, rows: Rows) -> None:
        u, parameters = batch.derived_table(self._columns, rows)
        self._session.execute(
            f"WITH phonond_rows AS {u}, phonond_updated AS ({self._update_from('phonond_rows')} RETURNING u.i) "
            f"{self._insert_from('phonond_rows', self._columns)} WHERE u.i NOT IN (SELECT i FROM phonond_updated)",
            parameters)

    def _try_upsert(self, rows: Rows) -> bool:
        """Like _write_unproved, for MySQL.

        A failure may be harmless: MySQL checks each row as a new one even if it then updates another, and a server that
        only speaks its protocol may lack parts of the catalog. This then undoes its writes, and returns False.
        """
        alias, added = ("", "VALUES({})") if self._layout.catalog.mariadb else (" AS phonond_new", "phonond_new.{}")
        table = self._layout.table
        changes = [f"{column.quoted} = {_merged(column, added.format(column.quoted), table)}"
                   for column in self._layout.fields]
        changes += [f"{key.quoted} = {table}.{key.quoted}" for key in self._layout.keys if key.moves]
        self._session.execute("SAVEPOINT phonond_upsert")
        try:
            self._is_uniform = self._is_uniform or catalog.is_uniform_in_mysql(self._session, self._layout.name)
            if not self._is_uniform:
                return False
            for some in batch.batches(self._dialect, rows):
                self._insert_into(self._columns, some, f"{alias} ON DUPLICATE KEY UPDATE {', '.join(changes)}")
        except Exception:
            with suppress(Exception):  # the transaction has ended
                self._session.execute("ROLLBACK TO SAVEPOINT phonond_upsert")
                return False
            raise
        return True

    def _write_proved(self, rows: Rows) -> Rows:
        """Returns the rows that it has left, because an earlier one has the same row of the table."""
        width = len(self._layout.keys)
        old: Dict[Tuple[Any, ...], Tuple[Any, ...]] = {}  # by the key as the table spells it
        new, written, before, left = [], [], [], []
        for row, found in zip(rows, self._select(self._columns, rows, self._foreseen, lock=True)):
            if found[0] is None:
                new.append(row)
            elif old.setdefault(found[:width], row) is not row:
                left.append(row)
                continue
            written.append(row)
            before.append(found)

        if old:
            self._update(list(old.values()))
        if new:
            self._insert(new)
        after = self._select(self._layout.keys, [row[:width] for row in written], self._stored, lock=False)
        proof.prove(self._layout, written, before, after)
        return left

    def _select(self, given: List[Column], rows: Rows, expressions: List[str], lock: bool) -> Rows:
        """For each row, it returns an expression for each column. Those of the key are NULL if the table has no row."""
        u, parameters = batch.derived_table(given, rows)
        table = self._layout.table
        selected = ["u.i", *map(proof.selected, self._columns, expressions)]
        if self._dialect == POSTGRES:  # LATERAL locks in the rows' order, and drivers read JSON faster than many rows
            arrays = ", ".join(f"json_agg({each})::text AS c{i}" for i, each in enumerate(selected))
            [texts] = self._session.query(
                f"SELECT {arrays} FROM {u} AS u LEFT JOIN LATERAL (SELECT {_names(self._columns)} FROM {table} AS t "
                f"WHERE {self._match} {'FOR NO KEY UPDATE' if lock else 'OFFSET 0'}) AS t ON true", parameters)
            found = list(zip(*map(json.loads, texts)))
        else:  # in MySQL, only a locking read is current at every isolation level, and a session may have a limit
            ending = f" LIMIT {len(rows) + 1} FOR UPDATE" if self._dialect == MYSQL else ""
            found = self._session.query(
                f"SELECT {', '.join(f'{each} AS c{i}' for i, each in enumerate(selected))} FROM {u} AS u LEFT JOIN "
                f"{table} AS t ON {self._match}{ending}", parameters)
            if self._session.driver == "mysql":
                found = [tuple(bytes(each) if type(each) is bytearray else each for each in row) for row in found]
        found.sort(key=itemgetter(0))
        if len(found) < len(rows):
            raise ConfigError(f"the database has returned only {len(found)} results for {len(rows)} keys")
        if len(found) > len(rows):
            twice = next(i for i, row in enumerate(found) if row[0] == found[i + 1][0])
            raise proof.difference(self._layout, rows[twice], "has several rows", "a table that inherits from it")
        return [row[1:] for row in found]

    def _update(self, rows: Rows) -> None:
        if self._dialect != SQLITE:
            u, parameters = batch.derived_table(self._columns, rows)
            return self._session.execute(self._update_from(u), parameters)
        width = len(self._layout.keys)
        values = ", ".join(f"? AS c{i}" for i in range(width, len(self._columns)))
        self._session.execute_many(
            f"UPDATE{self._on_conflict()} {self._layout.table} AS t SET ({_names(self._layout.fields)}) = "
            f"(SELECT {', '.join(self._merged)} FROM (SELECT {values}) AS u) "
            f"WHERE {' AND '.join(column.equals('?') for column in self._layout.keys)}",
            [row[width:] + row[:width] for row in rows])

    def _update_from(self, u: str) -> str:
        table = self._layout.table
        changes = [f"{column.quoted} = {merged}" for column, merged in zip(self._layout.fields, self._merged)]
        if self._dialect == POSTGRES:
            return f"UPDATE {table} AS t SET {', '.join(changes)} FROM {u} AS u WHERE {self._match}"
        # ON UPDATE CURRENT_TIMESTAMP moves a column unless that is assigned.
        changes += [f"{key.quoted} = t.{key.quoted}" for key in self._layout.keys if key.moves]
        return f"UPDATE {u} AS u STRAIGHT_JOIN {table} AS t ON {self._match} SET t.{', t.'.join(changes)}"

    def _on_conflict(self) -> str:
        """Keeps SQLite from replacing another key's row. It overrides the statements of triggers too."""
        return " OR ABORT" if self._layout.catalog.replaces else ""

    def _insert(self, rows: Rows) -> None:
        """A row that lacks the field of a NOT NULL column gets the default."""
        required = [i for i, column in enumerate(self._columns) if not column.nullable and not column.is_key]
        try:
            for absent, group in itertools.groupby(rows, lambda row: [i for i in required if row[i] is None]):
                given = [i not in absent for i in range(len(self._columns))]
                some = [tuple(itertools.compress(row, given)) for row in group] if absent else list(group)
                self._insert_into(list(itertools.compress(self._columns, given)), some)
        except Exception as error:
            # MySQL reports an exhausted id as a duplicate.
            rivalled = self._layout.has_rival_key and self._dialect != MYSQL
            overflow = is_id_overflow(error, self._dialect, (column.name for column in self._columns))
            if is_duplicate(error, self._dialect) and not rivalled or overflow:
                key = proof.key_text(self._layout, rows[0])
                raise TableError(
                    f"the table {self._layout.table} takes no new row for the key {key}: {error}. The likely cause is "
                    "another unique key, an automatic id that has run out, a trigger that changes the key, or a "
                    "policy that hides its row") from error
            raise

    def _insert_into(self, columns: List[Column], rows: Rows, ending: str = "") -> None:
        if self._dialect == POSTGRES:
            u, parameters = batch.derived_table(columns, rows)
            return self._session.execute(self._insert_from(u, columns), parameters)
        values = ", ".join([f"({', '.join('?' * len(columns))})"] * len(rows))
        self._session.execute(
            f"INSERT{self._on_conflict()} INTO {self._layout.table} ({_names(columns)}) VALUES {values}{ending}",
            list(itertools.chain.from_iterable(rows)))

    def _insert_from(self, u: str, columns: List[Column]) -> str:
        values = ", ".join(batch.value_of(column, i) for i, column in enumerate(columns))
        return f"INSERT INTO {self._layout.table} ({_names(columns)}) SELECT {values} FROM {u} AS u"


def _names(columns: Sequence[Column]) -> str:
    return ", ".join(column.quoted for column in columns)


def _merged(column: Column, new: str, table: str = "t") -> str:
    """Returns the new value of a column. An absent value is NULL, or 0 for a sum, and changes nothing."""
    operator, old = column.operator, f"{table}.{column.quoted}"
    if operator == "last":
        return f"COALESCE({new}, {old})"
    if operator != "sum":
        function = operator if column.dialect == SQLITE else "LEAST" if operator == "min" else "GREATEST"
        merged = f"COALESCE({function}({old}, {new}), {old}, {new})"
        if column.dialect != SQLITE:
            return merged
        # Another program may have spelled the time with a T or an offset. julianday has only milliseconds.
        return (f"CASE WHEN typeof({old}) <> 'text' OR typeof({new}) <> 'text' THEN {merged} "
                f"WHEN (ifnull(julianday({new}) - julianday({old}), 0), {new}) {'<' if operator == 'min' else '>'} "
                f"(0, replace(replace({old}, 'T', ' '), 'Z', '')) THEN {new} ELSE {old} END")

    overflow = ""
    if column.dialect == SQLITE:  # it would go on with a float. abs fails for the lowest integer
        overflow = (f"WHEN typeof({old} + {new}) = 'real' AND typeof({old}) = 'integer' AND typeof({new}) = "
                    f"'integer' THEN abs(-9223372036854775807 - ({new} <> 0)) ")
    return f"CASE WHEN {new} = 0 THEN {old} {overflow}ELSE COALESCE({old}, 0) + {new} END"
