"""Passes many rows to one statement, as the derived table u. Its columns are the row's number i, then c0, c1, ..."""

import itertools
from typing import Any, Iterator, List, Sequence, Tuple

from ..drivers import MYSQL, POSTGRES, SQLITE
from .columns import Column, Type
from .syntax import Syntax

# The most parameters in one statement, and about the most characters. MySQL's packets may be limited to 4 MB.
PARAMETERS, CHARACTERS = 999, 250_000

Rows = Sequence[Tuple[Any, ...]]  # each has a result of Column.write for each column


def literal(value: Any) -> Any:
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
    texts = map(literal, values)
    return "{" + ",".join(
        "NULL" if text is None else '"' + text.replace("\\", "\\\\").replace('"', '\\"') + '"' for text in texts) + "}"


def batches(dialect: str, rows: Rows) -> Iterator[Rows]:
    """Splits rows into parts that fit one statement."""
    step = len(rows) if dialect == POSTGRES else PARAMETERS // len(rows[0])
    if dialect == MYSQL:
        widest = sum(max(len(each) if type(each) in (str, bytes) else 20 for each in values) for values in zip(*rows))
        step = max(min(step, CHARACTERS // (widest + 1)), 1)
    return (rows[start:start + step] for start in range(0, len(rows), step))


def derived_table(columns: Sequence[Column], rows: Rows) -> Tuple[str, List[Any]]:
    """Returns the query of u, in parentheses, and its parameters."""
    dialect = columns[0].dialect
    if dialect == POSTGRES:  # the number in the text gives even a prepared statement a plan for that many rows
        types = ("text" if column.type is Type.OTHER else column.cast for column in columns)
        arrays = ", ".join(f"unnest(?::text::{each}[]) AS c{i}" for i, each in enumerate(types))
        return f"(SELECT generate_series(1, {len(rows)}) AS i, {arrays})", list(map(_array, zip(*rows)))

    values = itertools.chain.from_iterable(rows)
    marks = ", ?" * len(columns)
    if dialect == SQLITE:
        names = "".join(f", column{i + 2} AS c{i}" for i in range(len(columns)))
        listed = ", ".join(f"({i}{marks})" for i in range(len(rows)))
        return f"(SELECT column1 AS i{names} FROM (VALUES {listed}))", list(values)

    first = "".join(f", ? AS c{i}" for i in range(len(columns)))
    others = "".join(f" UNION ALL SELECT {i}{marks}" for i in range(1, len(rows)))
    return f"(SELECT 0 AS i{first}{others})", [
        each.hex() if type(each) is bytes else repr(each) if type(each) is float else each for each in values]


def value_of(column: Column, index: int) -> str:
    """Returns the expression for a column of u. In MySQL, that may be text, with which it would compute as floats."""
    value = f"u.c{index}"
    if column.dialect == POSTGRES and column.type is Type.OTHER:  # the proof shows whether its limits have cut it
        return f"{value}::{column.declared}"
    if column.dialect != MYSQL:
        return value
    if column.collation:  # the index serves only its own collation, and a field's text must reach its column unchanged
        charset, collation = (column.charset, column.collation) if column.is_key else ("utf8mb4", "utf8mb4_bin")
        return f"CONVERT({value} USING {charset}) COLLATE {collation}"
    if column.syntax is Syntax.CLOCK:
        return f"CAST({value} AS TIME(6))"
    if column.syntax is Syntax.JSON:  # a column of u that has only NULL is binary, which JSON refuses
        return f"CAST(CONVERT({value} USING utf8mb4) AS JSON)"
    if column.syntax is Syntax.RESPELLED:
        return f"CAST(CONVERT({value} USING utf8mb4) AS {column.declared})"
    number, time = f"CAST({value} AS DECIMAL(65, {column.scale or 0}))", f"CAST({value} AS DATETIME(6))"
    return {
        Type.INTEGER: number, Type.DECIMAL: number, Type.FLOAT: f"({value} + 0e0)", Type.BYTES: f"UNHEX({value})",
        Type.DATE: f"CAST({value} AS DATE)", Type.TIME: time, Type.INSTANT: time,
    }.get(column.type, value)


def match(keys: Sequence[Column]) -> str:
    """Returns the condition that a row of t has the key of a row of u."""
    conditions = [column.equals(value_of(column, i)) for i, column in enumerate(keys)]
    # MySQL converts a character that the column lacks to a question mark, which would find another key's row.
    conditions += [
        f"HEX(CONVERT({value_of(column, i)} USING utf8mb4)) = HEX(CONVERT(u.c{i} USING utf8mb4))"
        for i, column in enumerate(keys) if column.charset not in ("", "utf8mb4")]
    return " AND ".join(conditions)
