"""Checks and merges an aggregator's rows, and converts them to and from the arguments of the AGG commands."""

import math
from datetime import datetime
from decimal import Decimal
from operator import itemgetter
from typing import Any, Dict, List, Mapping, NamedTuple, Optional, Sequence, Tuple

from ...exceptions import ConfigError, EncodingError, TooLargeError
from ..runtime.clock import now
from . import cells
from .cells import ABSENT, EXACT, MAX_DECIMAL, Key, Value
from .kinds import BYTES, DECIMAL, FLOAT, INTEGER, NUMBERS, PARTS, TEXT, TIMES, Kinds, Seen, classify

Row = Dict[str, Any]
# One value for each field, or None if a row lacks it. Unlike lists, such tuples cost the garbage collector nothing.
Values = Tuple[Any, ...]
Rows = Tuple[Tuple[Key, Values], ...]  # those of one event
Page = List[Tuple[Any, ...]]  # each row is the cell of its key, the key, and the values, in which an absent sum is 0

MIN_INTEGER, MAX_INTEGER = -2 ** 63, 2 ** 63 - 1

# The kinds of values that each operator takes, and their description.
_OPERANDS = {
    "sum": (NUMBERS, "an integer, a float or a Decimal"),
    "min": (NUMBERS | TIMES, "a number, a date or a time"),
    "max": (NUMBERS | TIMES, "a number, a date or a time"),
    "last": (NUMBERS | PARTS, "text, bytes, a number, a UUID, a date or a time"),
}

# The cluster's limits, in bytes.
MAX_LABEL, MAX_CELL = 255, 64 << 10
MAX_FIELDS = 255

# Only longer keys and values are measured. The memory of shorter ones is bounded by their number.
SHORT = 100

_NO_FIELD: Any = object()

# A key's part of a fixed size counts as this many bytes.
_PART_SIZE = 16

# For how long add relies on a column's digits, in seconds. It cannot read the catalog, and the column may be widened.
DIGITS_TIME = 60.0


class Digits(NamedTuple):
    """The decimals that a field's column holds."""

    step: Decimal
    bound: Decimal
    read_at: float

    @classmethod
    def of(cls, precision: int, scale: int) -> "Digits":
        return cls(Decimal(f"1E{-scale}"), Decimal(f"1E{precision - scale}"), now())

    def refuses(self, number: Decimal) -> bool:
        unfit = EXACT.quantize(number, self.step) != number or number.copy_abs() >= self.bound
        return unfit and now() - self.read_at < DIGITS_TIME


def label(what: str, text: object) -> bytes:
    """Encodes the name of an aggregator, a field or a source."""
    if not isinstance(text, str) or not text.isprintable() or not 0 < len(text.encode()) <= MAX_LABEL:
        raise ConfigError(f"{what} must be printable text of 1 to {MAX_LABEL} bytes, not {text!r:.100}")
    return text.encode()


def _size(value: Any) -> int:
    try:
        size = len(cells.encode(value))
    except ValueError:  # Python refuses to format an integer of that length
        size = MAX_CELL + 1
    if size > MAX_CELL:
        raise TooLargeError(f"a key or value may have at most {MAX_CELL} bytes")
    return size


def in_key_order(page: Page) -> Page:
    """Sorts part by part, so that transactions lock rows in one order.

    Integers come first, then text and bytes, which are compared bytewise, and then the other kinds.
    """
    by_cell = sorted(page, key=itemgetter(0))
    if not by_cell or by_cell[0][0][:1] > ABSENT:  # no key has a tag
        return by_cell
    return sorted(by_cell, key=lambda row: [*map(_order, row[1])] if type(row[1]) is tuple else [_order(row[1])])


def _order(part: Any) -> Tuple[int, Any]:
    if type(part) is int:
        return 0, part
    if type(part) is str:
        return 1, part.encode("utf-8", "surrogatepass")
    if type(part) is datetime:
        return 2 + (part.tzinfo is None), part
    return (1, part) if type(part) is bytes else (4, cells.encode(part))


class Schema:
    """An aggregator's name and fields.

    The checks add the kinds that this process has not seen yet to fresh. Pass it to learn once the event is added.

    :param key: the key's columns, if there is a table
    """

    def __init__(self, name: str, fields: Mapping[str, str], key: Tuple[str, ...] = ()) -> None:
        self.name = name
        self.resource = label("an aggregator's name", name)
        if not isinstance(fields, Mapping) or not 0 < len(fields) <= MAX_FIELDS:
            raise ConfigError(f"fields must map 1 to {MAX_FIELDS} names to operators, as in {{'n': 'sum'}}")

        self.fields = {field: str(operator).lower() for field, operator in fields.items()}
        for field, operator in self.fields.items():
            if operator not in _OPERANDS:
                raise ConfigError(f"the operator of {field!r} must be one of {', '.join(_OPERANDS)}, not {operator!r}")
        if "key" in self.fields:
            raise ConfigError("a field cannot be called 'key': that is the name of each row's key")

        names = [label("a field's name", field) for field in self.fields]
        self.declaration = [each for pair in zip(names, self.fields.values()) for each in pair]
        self.columns = ["FIELDS", len(names), *names]
        self.operators = list(self.fields.values())
        self.key = key
        self.kinds = Kinds(key)
        self.digits: Dict[str, Digits] = {}  # of the fields whose columns are known to limit them
        self.takes_text = not key  # whether a key of short text needs no check
        self._index = {field: i for i, field in enumerate(self.fields)}
        # The fields whose integers need no check of their kind.
        self._integers = {field: i for field, i in self._index.items() if self.operators[i] == "sum"}
        # The most common aggregator is a single sum of integers, for which add has a shortcut.
        self.counter = next(iter(self.fields)) if self.operators == ["sum"] else _NO_FIELD

    def learn(self, fresh: Seen) -> None:
        self.kinds.learn(fresh)
        for place, kind in fresh:
            if isinstance(place, str) and kind == INTEGER:
                self._integers[place] = self._index[place]
            elif place == (1, 0) and kind == TEXT:
                self.takes_text = True

    def check_key(self, key: object, fresh: Seen) -> Tuple[Key, int]:
        """Returns a key in standard types, and its size, which is approximate if it is short."""
        given = key if isinstance(key, tuple) else (key,)
        length = len(given)
        if self.key and length != len(self.key):
            raise EncodingError(f"a key of {self.name} must have the parts ({', '.join(self.key)}), not {key!r:.100}")
        if not length:
            raise EncodingError("a key cannot be an empty tuple")

        parts = []
        size = 0
        known = self.kinds.known
        for i, part in enumerate(given):
            plain, kind = classify(part)
            if ((length, i), kind) not in known:
                if kind not in PARTS:
                    raise EncodingError("a key must be text, bytes, an integer, a UUID, a date, a time, or a tuple of "
                                        f"those, not {type(part).__name__}")
                self.kinds.admit((length, i), kind, fresh)
            parts.append(plain)
            if kind is TEXT or kind is BYTES:
                size += len(plain) + 1
            else:
                size += plain.bit_length() // 3 + 1 if kind is INTEGER else _PART_SIZE
        checked = tuple(parts) if length > 1 else parts[0]
        return checked, size if size <= SHORT else _size(checked)

    def check(self, values: Mapping[str, Value], fresh: Seen) -> Tuple[Values, int]:
        """Returns the values, and the size of the long ones."""
        row: List[Any] = [None] * len(self.operators)
        size = 0
        try:
            items = values.items()
        except AttributeError:
            raise EncodingError(f"values must be a mapping such as {{'n': 1}}, not {type(values).__name__}") from None

        for field, value in items:
            if type(value) is int and MIN_INTEGER <= value <= MAX_INTEGER and field in self._integers:
                row[self._integers[field]] = value
                continue
            i = self._index.get(field)
            if i is None:
                raise ConfigError(f"{self.name} has no field {field!r}: its fields are {', '.join(self.fields)}")
            if value is not None:
                row[i] = plain = self._check_value(field, value, fresh)
                if type(plain) is str or type(plain) is bytes:
                    size += _size(plain)
        return tuple(row), size

    def _check_value(self, field: str, value: object, fresh: Seen) -> Any:
        plain, kind = classify(value)
        if kind is FLOAT and not math.isfinite(plain) or kind is DECIMAL and not plain.is_finite():
            raise ValueError(f"the value of {field!r} must be finite, not {plain}")
        if kind is DECIMAL:
            if not cells.fits(plain):
                raise ValueError(f"the value of {field!r} has more than {MAX_DECIMAL} characters in plain notation")
            # Once merged, it would take the key's other events into a dead letter.
            if (digits := self.digits.get(field)) and digits.refuses(plain):
                raise ValueError(f"the value of {field!r}, {plain}, has more digits than its column, which holds "
                                 f"multiples of {digits.step:f} below {digits.bound}: round it, or widen the column")
        if kind is INTEGER and not MIN_INTEGER <= plain <= MAX_INTEGER:
            raise ValueError(f"the value of {field!r} does not fit in 64 bits")
        if (field, kind) not in self.kinds.known:
            allowed, description = _OPERANDS[self.fields[field]]
            if kind not in allowed:
                raise EncodingError(f"the value of {field!r} must be {description}, not {type(value).__name__}")
            self.kinds.admit(field, kind, fresh)
        return plain

    def merge(self, old: Values, new: Values) -> Optional[Values]:
        """Returns the merged values, or None if a sum overflows, or if racing threads have mixed kinds."""
        merged = list(old)
        try:
            for i, value in enumerate(new):
                if value is None:
                    continue
                operator = self.operators[i]
                before = old[i]
                if before is None or operator == "last":
                    merged[i] = value
                elif operator != "sum":
                    if value < before if operator == "min" else value > before:
                        merged[i] = value
                elif type(value) is Decimal or type(before) is Decimal:
                    merged[i] = exact = EXACT.add(before, value)
                    if not cells.fits(exact):
                        return None
                else:
                    merged[i] = total = before + value
                    if not MIN_INTEGER <= total <= MAX_INTEGER and (type(total) is int or math.isinf(total)):
                        return None
        except (TypeError, ArithmeticError):
            return None
        return tuple(merged)

    def to_cells(self, keys: Sequence[Key], rows: Sequence[Values]) -> List[bytes]:
        """Returns the arguments of AGG.ADD for rows."""
        width = 1 + len(self.operators)
        encoded = [ABSENT] * (width * len(keys))
        encoded[::width] = cells.encode_all(keys)
        for i, operator in enumerate(self.operators):
            values = list(map(itemgetter(i), rows))
            encoded[1 + i::width] = cells.encode_all(values) if operator == "last" else cells.encode_operands(values)
        return encoded

    def from_cells(self, reply: List[bytes]) -> Page:
        """Returns the rows in a reply to AGG.READ or AGG.PEEK."""
        width = 1 + len(self.operators)
        keys = reply[::width]
        columns = [self.decode(i, reply[1 + i::width]) for i in range(len(self.operators))]
        return list(zip(keys, cells.decode_all(keys), *columns))

    def decode(self, index: int, column: Sequence[bytes]) -> List[Any]:
        """Returns values of one field."""
        operator = self.operators[index]
        if operator == "last":
            return cells.decode_all(column)
        values = cells.decode_operands(column)
        return [0 if value is None else value for value in values] if operator == "sum" and ABSENT in column else values

    def to_dicts(self, page: Page) -> List[Row]:
        """Returns rows as store gets them."""
        rows = [{"key": row[1]} for row in page]
        for i, field in enumerate(self.fields, 2):
            for named, row in zip(rows, page):
                named[field] = row[i]
        return rows
