"""Tells which spellings a table takes for one key, such as "a" and "A".

The cluster finds the candidates by a fold, which has a letter for each part of the key, and the database decides which
of them are equal. The Go client must choose the same letters, because an aggregator has one fold.
"""

import re
from decimal import Decimal
from typing import Any, List, Optional, Sequence, Tuple

from ..cells import decode
from ..drivers import MYSQL, POSTGRES, SQLITE
from ..errors import is_bad_data
from ..session import Session
from .columns import Column, Type

# The letters of a fold: see AGG.INDEX.
_EXACT, _UNICODE, _BMP, _NUMBER, _ADDRESS, _ANY = "=", "u", "b", "n", "a", "*"

# The collations that the cluster's folds cover.
_MYSQL_EXACT = re.compile(r"_(0900|nopad)_bin$")
_MYSQL_BMP = re.compile(r"^(utf|ucs)[^_]+_(general|unicode)(_nopad)?_ci$")
_MYSQL_UNICODE = re.compile(r"_bin$|_(0900|uca1400)(_nopad)?_a[is]_c[is]$|"
                            r"(_unicode_520|^latin1_swedish|^latin1_general|^ascii_general)(_nopad)?_ci$")
_ICU_ROOT = re.compile(r"(?i)^(und|root|en([-_](us|gb))?)?"
                       r"(-u(-k[bcfs](-\w{3,})?)+|@(col(strength|caselevel|casefirst|backwards)=\w+;?)+)?$")

# These take the comparison of a unique key, and the name of a type. The catalog's columns differ by version.
_POSTGRES_LOCALE = """
    SELECT concat(c->>'collcollate', c->>'colliculocale', c->>'colllocale', c->>'collicurules')
    FROM pg_collation, to_jsonb(pg_collation) c WHERE c->>'collisdeterministic' = 'false'
        AND strpos(?::text, concat('COLLATE ', collnamespace::regnamespace, '.', quote_ident(collname), ' ')) = 1"""
_POSTGRES_IS_ENUM = "SELECT typtype = 'e' FROM pg_type WHERE oid = ?::text::regtype"

_NUMBERS = Type.INTEGER, Type.DECIMAL, Type.NUMERIC
_LIKE_NUMBER = re.compile(r"\s*[-+]?(\d+\.?\d*|\.\d+)(e[-+]?\d{1,6})?\s*", re.ASCII | re.IGNORECASE)

# How many keys one statement compares.
_BATCH = 100

_Pair = Tuple[Column, str, str]


class Spellings:
    """It may be used with any session of the table's database."""

    def __init__(self, session: Session, columns: List[Column]) -> None:
        self._columns = columns
        self._letters = [_letter(session, column) for column in columns]

    def fold(self, cell: bytes) -> bytes:
        """Returns the fold that the cluster needs for keys like this one. It is empty if they have one spelling."""
        letters = (letter if type(part) is str else _EXACT for letter, part in zip(self._letters, _parts(cell)))
        return "".join(letters).rstrip(_EXACT).encode()

    def among(self, session: Session, cell: bytes, others: Sequence[bytes]) -> List[bytes]:
        """Returns those of the other keys that the table takes for a key."""
        same, undecided, key = [], [], _parts(cell)
        for other in others:
            pairs = self._undecided(key, _parts(other))
            if pairs:
                undecided.append((other, pairs))
            elif pairs is not None:
                same.append(other)
        for start in range(0, len(undecided), _BATCH):
            same += _compare(session, undecided[start:start + _BATCH])
        return same

    def _undecided(self, key: Sequence[Any], other: Sequence[Any]) -> Optional[List[_Pair]]:
        """Returns the parts that only the database can compare, or None if the keys certainly differ."""
        if len(other) != len(key):
            return None
        pairs = []
        for column, letter, a, b in zip(self._columns, self._letters, key, other):
            if a == b:
                continue
            if type(a) is not str or type(b) is not str or letter == _EXACT or _is_too_long(column, b):
                return None
            if column.type not in _NUMBERS or not _LIKE_NUMBER.fullmatch(a):
                pairs.append((column, a, b))
            elif not _LIKE_NUMBER.fullmatch(b) or Decimal(a) != Decimal(b):
                return None
        return pairs


def _parts(cell: bytes) -> Tuple[Any, ...]:
    key = decode(cell)
    return key if type(key) is tuple else (key,)


def _is_too_long(column: Column, text: str) -> bool:
    return column.type is Type.TEXT and column.length is not None and len(text.rstrip(" ")) > column.length


def _compare(session: Session, keys: List[Tuple[bytes, List[_Pair]]]) -> List[bytes]:
    """Returns the keys whose pairs are all equal. One that the table cannot hold is not among them."""
    results, parameters = [], []
    for i, (_, pairs) in enumerate(keys):
        equal = " AND ".join(f"{_operand(column)} {column.comparison} {_operand(column)}" for column, _, _ in pairs)
        results.append(f"CASE WHEN {equal} THEN 1 ELSE 0 END AS c{i}")
        parameters += [text.rstrip(" ") if _drops_spaces(column) else text for column, *both in pairs for text in both]
    try:
        [row] = session.query("SELECT " + ", ".join(results), parameters)
    except Exception as error:
        if not is_bad_data(error, session.dialect):
            raise
        half = len(keys) // 2
        return _compare(session, keys[:half]) + _compare(session, keys[half:]) if half else []
    return [cell for (cell, _), equal in zip(keys, row) if equal]


def _operand(column: Column) -> str:
    """Returns an expression that converts a text as the column does."""
    if column.dialect != MYSQL:
        return column.parameter()
    if column.collation:
        return f"CONVERT(? USING {column.charset}) COLLATE {column.collation}"
    return f"CAST(? AS {column.declared})"


def _base_type(column: Column) -> str:
    name = column.cast.rpartition(".")[2] if column.dialect == POSTGRES else column.declared
    return name.partition("(")[0].lower()


def _drops_spaces(column: Column) -> bool:
    """Whether MySQL stores a text without its trailing spaces, whatever the collation."""
    return column.dialect == MYSQL and _base_type(column) in ("char", "enum")


def _letter(session: Session, column: Column) -> str:
    """Returns the letter of the fold for texts in a column. A time is never given as text."""
    if column.type is Type.BYTES:
        return _EXACT
    if column.dialect == SQLITE:
        return _sqlite_letter(column)
    if column.type in (Type.TIME, Type.INSTANT):
        return _EXACT
    if column.type in _NUMBERS or column.type is Type.UUID:
        return _NUMBER
    if _base_type(column).startswith("inet"):
        return _ADDRESS
    return _mysql_letter(column) if column.dialect == MYSQL else _postgres_letter(session, column)


def _sqlite_letter(column: Column) -> str:
    collation = column.comparison.upper().replace("COLLATE", "", 1).strip(' "=')
    if collation not in ("", "BINARY", "NOCASE", "RTRIM"):
        return _ANY
    if column.type in _NUMBERS:
        return _NUMBER
    return _EXACT if collation == "BINARY" else _UNICODE


def _mysql_letter(column: Column) -> str:
    if _base_type(column) in ("date", "time"):
        return _ANY
    if not column.collation or _MYSQL_EXACT.search(column.collation) and not _drops_spaces(column):
        return _EXACT
    if _MYSQL_BMP.search(column.collation):
        return _BMP
    return _UNICODE if _MYSQL_UNICODE.search(column.collation) else _ANY


def _postgres_letter(session: Session, column: Column) -> str:
    base = _base_type(column)
    if base not in ("text", "character varying", "bpchar", "citext", "name", "ltree"):
        return _EXACT if column.type is Type.OTHER and session.query(_POSTGRES_IS_ENUM, [column.cast])[0][0] else _ANY
    if not column.comparison.startswith('COLLATE pg_catalog."default" '):  # which is always deterministic
        for locale, in session.query(_POSTGRES_LOCALE, [column.comparison]):
            return _UNICODE if _ICU_ROOT.search(locale) else _ANY
    return _UNICODE if base in ("bpchar", "citext") else _EXACT
