"""The types that a database parses from text, such as enums, JSON and times of day.

A parser may cut, round or guess without an error. So text must come back as it was written, unless its type is known
to change only the spelling.
"""

import enum
import json
import math
import re
from decimal import Decimal
from typing import Any, Optional, Sequence, Tuple

from ..drivers import MYSQL, POSTGRES


class Syntax(enum.Enum):
    UNKNOWN = enum.auto()  # only reading it back shows what the database has made of a text
    VERBATIM = enum.auto()  # the database keeps a text as it is, or refuses it
    RESPELLED = enum.auto()  # the database keeps the meaning in its own spelling, or refuses it
    JSON = enum.auto()  # MySQL's, which rounds long numbers
    ENUM = enum.auto()  # MySQL's, which takes a number for a position
    SET = enum.auto()  # likewise
    YEAR = enum.auto()
    CLOCK = enum.auto()  # a time of day


_SYNTAXES = {
    POSTGRES: {
        "enum": Syntax.VERBATIM, "json": Syntax.VERBATIM, "time": Syntax.CLOCK,
        **dict.fromkeys(("bool", "inet", "cidr", "macaddr", "macaddr8", "interval", "timetz", "jsonb", "hstore",
                         "int4range", "int8range", "numrange", "tstzrange"), Syntax.RESPELLED)},
    MYSQL: {
        "json": Syntax.JSON, "enum": Syntax.ENUM, "set": Syntax.SET, "year": Syntax.YEAR, "time": Syntax.CLOCK,
        "inet4": Syntax.RESPELLED, "inet6": Syntax.RESPELLED},
}

_LABEL = re.compile(r"'((?:[^']|'')*)'")
_ESCAPE = re.compile(r"''|\\[\\0nr]")
_ESCAPED = {"''": "'", "\\\\": "\\", "\\0": "\0", "\\n": "\n", "\\r": "\r"}
_SUPPLEMENTARY = re.compile("[\U00010000-\U0010ffff]")
_YEAR = re.compile(r"[0-9]{4}")
_CLOCK = re.compile(r"(-?)([0-9]{1,3}):([0-5][0-9])(?::([0-5][0-9])(?:\.([0-9]+))?)?")

# MySQL's parser may take a float in JSON for one of its closest neighbors.
_FLOAT_TOLERANCE = 1e-15


def syntax_of(dialect: str, base: str, limited: bool = False) -> Syntax:
    """:param limited: whether PostgreSQL's type has a modifier, such as interval(0), to which it rounds"""
    syntax = _SYNTAXES[dialect].get(base, Syntax.UNKNOWN)
    return Syntax.UNKNOWN if limited and syntax is Syntax.RESPELLED else syntax


def labels_of(declared: str) -> Tuple[str, ...]:
    """Returns those of MySQL's ENUM or SET."""
    return tuple(_ESCAPE.sub(lambda match: _ESCAPED[match[0]], label) for label in _LABEL.findall(declared))


def _listed(label: str) -> str:
    """Returns a label as MySQL's catalog shows it, whose characters have at most three bytes."""
    return label if label.isascii() else _SUPPLEMENTARY.sub("?", label)


def is_label(text: str, labels: Sequence[str]) -> bool:
    return _listed(text) in labels


def is_year(text: str) -> bool:
    return bool(_YEAR.fullmatch(text))


def spell_set(text: str, labels: Sequence[str]) -> Optional[str]:
    """Returns the members once each and in the column's order, or None if one is no label."""
    members = dict.fromkeys(text.split(",") if text else ())
    if not all(is_label(member, labels) for member in members):
        return None
    return ",".join(sorted(members, key=lambda member: labels.index(_listed(member))))


def spell_clock(text: str, dialect: str, scale: Optional[int], is_key: bool) -> Optional[str]:
    """Returns a time of day as the column spells it, or None. As with other times, only a key must keep all digits."""
    match = _CLOCK.fullmatch(text)
    if not match:
        return None
    sign, hours, minutes, seconds, fraction = match.groups("")
    scale = 6 if scale is None else scale
    if is_key and fraction[scale:].strip("0"):
        return None
    fraction = fraction[:scale].ljust(scale, "0") if dialect == MYSQL else fraction[:scale].rstrip("0")
    return f"{sign}{int(hours):02}:{minutes}:{seconds or '00'}.{fraction}".rstrip(".")


def is_same_json(written: str, found: str) -> bool:
    try:
        return _is_same_value(*(json.loads(text, parse_int=Decimal) for text in (written, found)))
    except ValueError:
        return False


def _is_same_value(written: Any, found: Any) -> bool:
    """An integer, which is a Decimal here, must keep all digits. Any other number is a float."""
    if type(written) is not type(found):
        return False
    if type(written) is dict:
        return written.keys() == found.keys() and all(_is_same_value(written[name], found[name]) for name in written)
    if type(written) is list:
        return len(written) == len(found) and all(map(_is_same_value, written, found))
    if type(written) is float:
        return math.isclose(written, found, rel_tol=_FLOAT_TOLERANCE)
    return bool(written == found)
