"""Converts values to and from a column, and refuses those that the database would change."""

import enum
import re
from dataclasses import dataclass
from datetime import date, datetime, timezone
from decimal import Decimal
from typing import Any, Optional, Sequence, Tuple
from uuid import UUID

from ..cells import EXACT
from ..drivers import MYSQL, POSTGRES, SQLITE
from ..errors import UnfitError
from ..kinds import AWARE, BYTES, DATE, DECIMAL, FLOAT, IDENTIFIER, INTEGER, NAIVE, TEXT, TIMES, classify
from .syntax import Syntax, is_label, is_year, spell_clock, spell_set

# The types that hold each kind, in PostgreSQL, MySQL and SQLite.
_FITTING = {
    TEXT: ("text", "VARCHAR(255) COLLATE {}", "TEXT"),
    BYTES: ("bytea", "VARBINARY(255)", "BLOB"),
    INTEGER: ("bigint", "BIGINT", "INTEGER"),
    FLOAT: ("double precision", "DOUBLE", "REAL"),
    DECIMAL: ("numeric", "DECIMAL(65, 30)", "INTEGER"),
    IDENTIFIER: ("uuid", "CHAR(36)", "TEXT"),
    DATE: ("date", "DATE", "TEXT"),
    AWARE: ("timestamptz", "DATETIME(6)", "TEXT"),
    NAIVE: ("timestamp", "DATETIME(6)", "TEXT"),
}

_INTEGER = re.compile(r"0|-?[1-9][0-9]{0,18}")
_NUMBER = re.compile(r"\s*[-+]?(\d+\.?\d*|\.\d+)(e[-+]?\d+)?\s*", re.ASCII | re.IGNORECASE)
_NO_PAD = re.compile("_0900_|_nopad_")


def exact_collation(mariadb: bool) -> str:
    """Returns the collation that tells all texts apart. utf8mb4_bin ignores trailing spaces."""
    return "utf8mb4_nopad_bin" if mariadb else "utf8mb4_0900_bin"


def fitting_type(kind: str, dialect: str, mariadb: bool) -> str:
    return _FITTING[kind][(POSTGRES, MYSQL, SQLITE).index(dialect)].format(exact_collation(mariadb))


def quote(name: str, dialect: str) -> str:
    mark = "`" if dialect == MYSQL else '"'
    return mark + name.replace(mark, 2 * mark) + mark


def _is_date(text: str) -> bool:
    try:
        return date.fromisoformat(text).isoformat() == text
    except ValueError:
        return False


class Type(enum.Enum):
    INTEGER = enum.auto()
    FLOAT = enum.auto()
    SINGLE = enum.auto()  # a float with few digits, whose sums would stall or be rounded
    DECIMAL = enum.auto()
    TEXT = enum.auto()
    BYTES = enum.auto()
    UUID = enum.auto()
    DATE = enum.auto()
    TIME = enum.auto()  # without a zone
    INSTANT = enum.auto()
    ANY = enum.auto()  # SQLite keeps each value as it is
    NUMERIC = enum.auto()  # the same, but text that looks like a number becomes one
    OTHER = enum.auto()  # the database parses it from text, as for an enum


@dataclass
class Column:
    dialect: str
    name: str
    declared: str  # its type, for messages
    type: Type
    nullable: bool
    has_default: bool
    length: Optional[int] = None  # the most characters or bytes
    counts_bytes: bool = False  # whether the length of text is that of its UTF-8
    trims: bool = False  # whether trailing spaces mean nothing to it, as with CHAR
    syntax: Optional[Syntax] = None  # how the database parses it, if its type is OTHER or depends on the session
    labels: Tuple[str, ...] = ()  # those of MySQL's ENUM or SET
    padded: bool = False  # whether the database fills shorter bytes up to the length
    scale: Optional[int] = None  # the fractional digits of a decimal or a time, if they are limited
    precision: Optional[int] = None  # all digits of a decimal, if they are limited
    mariadb: bool = False
    cast: str = ""  # PostgreSQL's type without its limits, to which a cast would round or truncate
    is_enum: bool = False  # whether it is one of PostgreSQL
    comparison: str = "="  # how the unique key compares it, which alone can use the index
    collation: str = ""  # MySQL's
    charset: str = ""  # MySQL's
    moves: bool = False  # whether it has MySQL's ON UPDATE CURRENT_TIMESTAMP
    operator: Optional[str] = None  # None in the key
    django: bool = False
    zone: Any = None  # that of Django's times in the database, or None if they are naive

    @property
    def quoted(self) -> str:
        return quote(self.name, self.dialect)

    @property
    def is_key(self) -> bool:
        return self.operator is None

    def write_all(self, values: Sequence[Any]) -> Sequence[Any]:
        """Like write, with shortcuts."""
        types = set(map(type, values))
        if types == {int} and self.type in (Type.INTEGER, Type.ANY, Type.NUMERIC):
            return values
        if types == {str} and self.type in (Type.TEXT, Type.ANY) and not self._loses_spaces():
            if self.length is None or max(map(self._length_of if self.counts_bytes else len, values)) <= self.length:
                return values
        return list(map(self.write, values))

    def write(self, value: Any) -> Any:
        """Returns None, text, bytes, an integer or a float, which every driver can send."""
        if value is None:
            return None
        value, kind = classify(value)
        if kind in TIMES:
            written = self._write_date(value) if kind is DATE else self._write_time(value)
        elif kind is TEXT:
            written = self._write_text(value)
        elif kind is BYTES:
            written = value if self.type in (Type.BYTES, Type.ANY, Type.NUMERIC) else None
        elif kind is IDENTIFIER:
            written = self._write_uuid(value)
        else:
            written = self._write_number(value) if kind else None

        if written is not None and self.length is not None:
            length = self._length_of(written)
            if length > self.length or self.padded and length < self.length:
                raise self._unfit(f"{kind} of length {length}", "use a type of that length")
        if written is not None:
            return written
        if kind is DECIMAL and self.dialect == SQLITE:
            raise self._unfit(kind, "SQLite has no exact decimals, so count in integers of the smallest unit")
        fitting = fitting_type(kind or TEXT, self.dialect, self.mariadb)
        if kind is FLOAT and self.type is Type.DECIMAL:
            raise self._unfit(kind, f"add a Decimal, or use a column of type {fitting}")
        raise self._unfit(kind or "a tuple", f"use a column of type {fitting}")

    def _length_of(self, written: Any) -> int:
        return len(written.encode() if self.counts_bytes else written)

    def changes(self, written: Any, found: Any) -> UnfitError:
        """Returns the error for a value that was read back as another, or as None if its key has found no row."""
        result = "another key" if found is None and self.is_key else f"{found!r:.100}"
        return self._unfit(f"{written!r:.100}, which it stores as {result}",
                           "spell it as the database does, or use a column of text")

    def _unfit(self, what: str, remedy: str) -> UnfitError:
        return UnfitError(f"the column {self.quoted} of type {self.declared} cannot hold {what}: {remedy}")

    def _is_sqlite_text(self) -> bool:
        return self.dialect == SQLITE and self.type in (Type.TEXT, Type.ANY, Type.NUMERIC)

    def _write_number(self, value: Any) -> Any:
        if self.type is Type.DECIMAL:
            if type(value) is float and self.scale is not None:  # even if it fits, a sum such as 0.1 + 0.2 does not
                return None
            exact = Decimal(repr(value) if type(value) is float else value)
            if self.scale is not None:
                shifted = exact.scaleb(self.scale, EXACT)
                if shifted != shifted.to_integral_value(context=EXACT):
                    raise self._unfit(f"{value} without rounding", "give it more fractional digits, or round the value")
            return value if type(value) is int else format(exact, "f")
        if type(value) is Decimal:
            return None
        if self.type is Type.FLOAT:
            return float(value) if float(value) == value else None
        if self.type in (Type.ANY, Type.NUMERIC) or self.type is Type.INTEGER and type(value) is int:
            return value
        return str(value) if self.type is Type.TEXT and self.operator in (None, "last") else None

    def _loses_spaces(self) -> bool:
        """Whether MySQL drops a key's trailing spaces, and then takes it for another key."""
        return self.is_key and self.trims and bool(_NO_PAD.search(self.collation))

    def _write_text(self, text: str) -> Any:
        if text.endswith(" ") and self._loses_spaces():
            raise self._unfit("text that ends with a space", "use VARCHAR")
        has_affinity = self.type is Type.NUMERIC or self.type is Type.TIME and self.dialect == SQLITE
        if self.type in (Type.INTEGER, Type.DECIMAL, Type.NUMERIC) and _INTEGER.fullmatch(text):
            return self._write_number(int(text))
        if has_affinity:
            return None if _NUMBER.fullmatch(text) else text
        if self.type is Type.DATE:
            return text if _is_date(text) else None
        if self.type is Type.BYTES:
            return text.encode()
        if self.type is Type.OTHER:
            return self._write_parsed(text)
        return text if self.type in (Type.TEXT, Type.ANY, Type.UUID) else None

    def _write_parsed(self, text: str) -> str:
        written: Optional[str] = text
        remedy = "use one of its labels"
        if self.syntax is Syntax.ENUM and not is_label(text, self.labels):
            written = None
        elif self.syntax is Syntax.SET:
            written = spell_set(text, self.labels)
        elif self.syntax is Syntax.YEAR and not is_year(text):
            written, remedy = None, "write a year with four digits"
        elif self.syntax is Syntax.CLOCK:
            written = spell_clock(text, self.dialect, self.scale, self.is_key)
            remedy = "write a time as HH:MM:SS, with no more fractional digits than the column has"
        if written is None:
            raise self._unfit(f"{text!r:.100}", remedy)
        return written

    def _write_uuid(self, value: UUID) -> Any:
        if self.type is Type.BYTES:
            return value.bytes
        if self.type is Type.TEXT and (self.length == 32 or self.django and self.declared.lower() == "char(32)"):
            return value.hex
        return str(value) if self.type in (Type.UUID, Type.TEXT, Type.ANY, Type.NUMERIC) else None

    def _write_date(self, value: date) -> Optional[str]:
        return value.isoformat() if self.type in (Type.DATE, Type.TEXT, Type.ANY, Type.NUMERIC) else None

    def _write_time(self, time: datetime) -> Optional[str]:
        aware = time.tzinfo is not None
        if not (self.type is Type.TIME or self.type is Type.INSTANT and aware or self._is_sqlite_text()):
            return None
        if self.django and aware != (self.zone is not None):
            raise self._unfit(AWARE if aware else NAIVE, "follow Django's setting USE_TZ")

        excess = 0 if self.scale is None else time.microsecond % 10 ** (6 - self.scale)
        if excess and self.is_key:
            raise self._unfit(f"{time} without rounding", "give it six fractional digits, or round the key")
        if excess:  # some databases would round up, and others down
            time = time.replace(microsecond=time.microsecond - excess)
        if aware and self.django and self.type is not Type.INSTANT:
            time = time.astimezone(self.zone).replace(tzinfo=None)
        elif self.dialect != POSTGRES:  # in SQLite, a suffix would make it another key than Django's
            time = time.replace(tzinfo=None)
        return time.isoformat(" ")

    def parameter(self) -> str:
        return f"?::text::{self.cast}" if self.dialect == POSTGRES else "?"

    def equals(self, value: str) -> str:
        """Returns the condition that the column of t has a value, as the unique key compares them."""
        return f"t.{self.quoted} {self.comparison} {value}"

    def selected(self, value: str) -> str:
        """Wraps an expression of the column's type, so that it depends on no driver, converter or date style."""
        column = f"({value})"
        if self.dialect == SQLITE:
            return "+" + column
        if self.type in (Type.INTEGER, Type.FLOAT, Type.BYTES):
            return column
        if self.dialect == MYSQL:
            is_time = self.type in (Type.TIME, Type.INSTANT)
            return f"CAST(CAST({column} AS DATETIME(6)) AS CHAR)" if is_time else f"CAST({column} AS CHAR)"
        if self.type is Type.DATE:
            return f"to_char({column}::timestamp, 'YYYY-MM-DD')"
        if self.type in (Type.TIME, Type.INSTANT):
            utc = " AT TIME ZONE 'UTC'" if self.type is Type.INSTANT else ""
            return f"to_char({column}{utc}, 'YYYY-MM-DD HH24:MI:SS.US')"
        return column + "::text"

    def read(self, raw: Any, tag: str) -> Any:
        """Returns the value for a result of write or of selected.

        :param tag: the cluster's latest for the field. It tells what the column's type does not
        """
        if raw is None or self.type in (Type.INTEGER, Type.FLOAT):
            return raw
        if self.type is Type.DECIMAL:
            return Decimal(raw)
        if isinstance(raw, (bytes, bytearray, memoryview)):
            return UUID(bytes=bytes(raw)) if tag == "u" and len(raw) == 16 else bytes(raw)
        if not isinstance(raw, str):
            return raw
        try:
            if self.type is Type.UUID or tag == "u":
                return UUID(raw)
            if self.type is Type.DATE or tag == "D":
                return date.fromisoformat(raw)
            if self.type in (Type.TIME, Type.INSTANT) or tag in ("t", "l") and self._is_sqlite_text():
                return self._read_time(datetime.fromisoformat(raw), tag)
        except ValueError:  # the text is from before the field had that type
            pass
        return raw

    def _read_time(self, time: datetime, tag: str) -> datetime:
        if time.tzinfo is None and self.zone is not None and self.type is not Type.INSTANT:
            time = self.zone.localize(time) if hasattr(self.zone, "localize") else time.replace(tzinfo=self.zone)
        if time.tzinfo is not None:
            return time.astimezone(timezone.utc)
        return time.replace(tzinfo=timezone.utc) if self.type is Type.INSTANT or tag == "t" else time
