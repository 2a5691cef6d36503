"""The kinds of keys and values, and which of them one field or one part of a key may mix."""

import numbers
from datetime import date, datetime, timezone
from decimal import Decimal
from typing import Any, Dict, Set, Tuple, Union
from uuid import UUID

from ...exceptions import EncodingError

# Messages use these names.
TEXT, BYTES, IDENTIFIER = "text", "bytes", "a UUID"
INTEGER, FLOAT, DECIMAL = "an integer", "a float", "a Decimal"
AWARE, NAIVE, DATE = "an aware time", "a naive time", "a date"

NUMBERS = frozenset((INTEGER, FLOAT, DECIMAL))
TIMES = frozenset((AWARE, NAIVE, DATE))
PARTS = frozenset((TEXT, BYTES, INTEGER, IDENTIFIER, *TIMES))

_BY_TYPE = {str: TEXT, bytes: BYTES, int: INTEGER, float: FLOAT, Decimal: DECIMAL, date: DATE, UUID: IDENTIFIER}

# A field's name, or the length of a key and the index of a part.
Place = Union[str, Tuple[int, int]]
Seen = Set[Tuple[Place, str]]


def classify(value: Any) -> Tuple[Any, str]:
    """Returns a value as one of the standard types, as for an enum or NumPy's numbers, and its kind, or "".

    An aware time is returned in UTC.
    """
    kind = _BY_TYPE.get(type(value))
    if kind is not None:
        return value, kind
    if isinstance(value, datetime):
        return _classify_time(value)
    if isinstance(value, str):
        return str.__str__(value), TEXT
    if isinstance(value, (bytes, bytearray)):
        return bytes(value), BYTES
    if isinstance(value, numbers.Integral) and not isinstance(value, bool):
        return int(value), INTEGER
    if isinstance(value, float):
        return float(value), FLOAT
    if isinstance(value, Decimal):
        return Decimal(value), DECIMAL
    if isinstance(value, date):
        return date(value.year, value.month, value.day), DATE
    if isinstance(value, UUID):
        return UUID(int=value.int), IDENTIFIER
    return value, ""


def _classify_time(time: datetime) -> Tuple[datetime, str]:
    if type(time) is not datetime:
        time = datetime.combine(time.date(), time.timetz())
    if time.tzinfo is None:
        return time, NAIVE
    if time.tzinfo is timezone.utc:
        return time, AWARE
    if time.utcoffset() is None:
        return time.replace(tzinfo=None), NAIVE
    try:
        return time.astimezone(timezone.utc), AWARE
    except OverflowError:
        raise ValueError(f"{time} is outside the years 1 to 9999 in UTC") from None


class Kinds:
    """The kinds that this process has added. The cluster makes a dead letter of a row in which processes mix them.

    :param key: the key's columns, if there is a table, to which 1 and "1" may be one key
    """

    def __init__(self, key: Tuple[str, ...]) -> None:
        self.known: Seen = set()
        self._key = key
        self._by_place: Dict[Place, Tuple[str, ...]] = {}

    def of(self, place: Place) -> Tuple[str, ...]:
        return self._by_place.get(place, ())

    def admit(self, place: Place, kind: str, fresh: Seen) -> None:
        """Checks a kind that is not known, and adds it to those of an event that may still be refused."""
        for other in *self.of(place), *(other for where, other in fresh if where == place):
            pair = {kind, other}
            unmergeable = pair == {FLOAT, DECIMAL} or pair & TIMES and pair <= TIMES | NUMBERS
            confusable = self._key and not isinstance(place, str) and pair <= {TEXT, INTEGER, IDENTIFIER}
            if kind != other and (unmergeable or confusable):
                raise EncodingError(f"{self._describe(place)} is {kind}, but has been {other}: use one of them")
        fresh.add((place, kind))

    def learn(self, fresh: Seen) -> None:
        for place, kind in fresh:
            self._by_place[place] = (*self.of(place), kind)
        self.known |= fresh

    def _describe(self, place: Place) -> str:
        if isinstance(place, str):
            return f"the value of {place!r}"
        length, index = place
        if self._key:
            return f"the key's {self._key[index]!r}"
        return "the key" if length == 1 else f"part {index + 1} of the key"
