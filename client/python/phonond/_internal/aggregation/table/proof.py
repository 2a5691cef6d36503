"""Compares the rows that are read back with what the worker meant to write: see ADR 60.

The expected value is the worker's own, so that a cut or a conversion on the way to the database shows. It comes from
the database only where that has to compute it.
"""

from decimal import Decimal
from typing import Any, Sequence

from ....exceptions import ConfigError
from ..drivers import MYSQL, POSTGRES
from .batch import Rows
from .columns import Column, Type
from .layout import Layout
from .syntax import Syntax, is_same_json

# The types of keys for which the table may have another spelling, which its collation takes as equal.
_COLLATED = Type.TEXT, Type.BYTES, Type.ANY, Type.NUMERIC


def foreseen(column: Column, merged: str) -> str:
    """Returns what the locking read selects: a field's new value if the database computes it, or else its old one."""
    return merged if column.operator != "last" or column.syntax is Syntax.RESPELLED else "t." + column.quoted


def read_back(column: Column, given: str) -> str:
    """Returns what the proof selects. If the table may spell a key differently, it is the one that has found a row."""
    stored = "t." + column.quoted
    return f"CASE WHEN {stored} IS NOT NULL THEN {given} END" if column.is_key and column.type in _COLLATED else stored


def selected(column: Column, value: str) -> str:
    """Like Column.selected, but for PostgreSQL's JSON, in which bytes would depend on bytea_output."""
    if column.dialect == POSTGRES and column.type is Type.BYTES:
        return f"encode({value}, 'hex')"
    return column.selected(value)


def is_unreliable(column: Column) -> bool:
    """Whether some values of a column prove nothing about the others."""
    if column.dialect == MYSQL:  # even in its strict mode, it changes some texts that it parses or converts
        return column.syntax is not None or column.charset not in ("", "utf8mb4")
    return column.syntax is Syntax.UNKNOWN


def prove(layout: Layout, rows: Rows, before: Rows, after: Rows) -> None:
    """Raises unless the table has what was written.

    :param before: the results of the locking read
    :param after: the rows that were read back
    """
    for row, old, got in zip(rows, before, after):
        if got[0] is None:
            raise _missing(layout, row, old)
    for i, column in enumerate(layout.keys + layout.fields):
        for row, old, got in zip(rows, before, after):
            if got[i] == row[i] and old[0] is None:  # the usual case of a new row
                continue
            wanted = _expected(column, row[i], old[i], old[0] is None)
            if got[i] == wanted or _is_same(column, wanted, got[i]):
                continue
            if wanted is None and (old[0] is None or column.is_key):  # a default, or a key in the table's spelling
                continue
            if _may_change(column, row[i]):
                raise column.changes(row[i], got[i])
            raise difference(layout, row, f"should have {column.quoted} = {wanted!s:.100}, but has {got[i]!s:.100}",
                             "a trigger or rule that changes the column or skips the row")


def _expected(column: Column, own: Any, before: Any, is_new: bool) -> Any:
    if column.syntax is Syntax.RESPELLED:
        return None if column.is_key else before
    if is_new or column.operator is None or column.operator == "last" and own is not None:
        return own
    return before


def _may_change(column: Column, own: Any) -> bool:
    """Whether the column itself may have changed a value, which is then the row's fault."""
    if type(own) is not str:
        return False
    converts_characters = column.charset and not column.charset.startswith("utf8")
    if converts_characters or column.labels:
        return not own.isascii()
    return column.syntax in (Syntax.UNKNOWN, Syntax.JSON, Syntax.CLOCK)


def _missing(layout: Layout, row: Sequence[Any], old: Sequence[Any]) -> ConfigError:
    for column, part in zip(layout.keys, row):
        if column.syntax is Syntax.UNKNOWN:
            return column.changes(part, None)
    totals = ", ".join(
        f"{column.quoted} = {_expected(column, row[i], old[i], old[0] is None)!s:.100}"
        for i, column in enumerate(layout.fields, len(layout.keys)))
    return difference(layout, row, f"should have {totals}, but has no row",
                      "a trigger that changes the key or skips the row, or a policy that hides it")


def difference(layout: Layout, row: Sequence[Any], problem: str, cause: str) -> ConfigError:
    return ConfigError(f"the table {layout.table} does not keep what is written: the key {key_text(layout, row)} "
                       f"{problem}. The likely cause is {cause}. The rows wait until the table is mended")


def key_text(layout: Layout, row: Sequence[Any]) -> str:
    return "(" + ", ".join(f"{part!r:.100}" for part in row[:len(layout.keys)]) + ")"


def _is_same(column: Column, wanted: Any, found: Any) -> bool:
    """Whether two values differ only in their spelling."""
    if wanted is None or found is None:
        return False
    if type(wanted) is bytes and type(found) is str:
        return wanted.hex() == found if column.dialect == POSTGRES else wanted == found.encode()
    if type(found) is bytes:  # a connection may be set to return text as bytes
        found = found.decode(errors="surrogateescape")
    if column.type is Type.DECIMAL or column.type is Type.INTEGER and column.dialect == MYSQL:
        return _number(wanted) == _number(found)
    if type(wanted) is not str or type(found) is not str:
        return False

    if column.type in (Type.TIME, Type.INSTANT):
        return _time(wanted) == _time(found)
    if column.type is Type.UUID:
        return wanted.strip("{}").replace("-", "").lower() == found.replace("-", "")
    if column.syntax is Syntax.JSON:
        return is_same_json(wanted, found)
    return wanted.rstrip(" ") == found.rstrip(" ") if column.trims else wanted == found


def _number(value: Any) -> Decimal:
    return Decimal(value.decode() if type(value) is bytes else value)


def _time(text: str) -> str:
    """Returns a time without its zone, which is UTC, and without a fraction that is zero."""
    return text.partition("+")[0].replace(".000000", "")
