"""Checks an aggregator's keys, values and positions, and converts them to and from the cells of the AGG commands."""

import math
import numbers
import re
from typing import Any, Dict, List, Mapping, Optional, Sequence, Tuple, Union

from ...exceptions import ConfigError, EncodingError, TooLargeError

Key = Union[str, bytes, int]
Value = Union[str, bytes, int, float, None]
Position = Union[int, str]
Row = Dict[str, Any]
Page = List[Tuple[bytes, Row]]  # each row with the cell of its key
# One value for each field, or None if a row lacks it. Unlike lists, such tuples cost the garbage collector nothing.
Values = Tuple[Any, ...]

OPERATORS = "sum", "min", "max", "last"
MIN_INTEGER, MAX_INTEGER = -2 ** 63, 2 ** 63 - 1

# The cluster's limits, in bytes.
MAX_LABEL, MAX_CELL = 255, 64 << 10
MAX_FIELDS = 255

# Only longer keys and values are measured. The memory of shorter ones is bounded by their number.
SHORT = 100

# The cell of a value that a row does not have. Any other cell that starts with it has a type tag as its second byte.
ABSENT = b"\0"

_MAX_UNSIGNED = 2 ** 64 - 1  # of each half of a stream id
_STREAM_ID = re.compile(r"(\d{1,20})-(\d{1,20})", re.ASCII)


def label(what: str, text: object) -> bytes:
    """Encodes the name of an aggregator, a field or a source."""
    if not isinstance(text, str) or not text.isprintable() or not 0 < len(text.encode()) <= MAX_LABEL:
        raise ConfigError(f"{what} must be printable text of 1 to {MAX_LABEL} bytes, not {text!r:.100}")
    return text.encode()


def encode(value: Value) -> bytes:
    """Returns the cell of a key, or of a value with the operator last."""
    if value is None:
        return ABSENT
    if isinstance(value, str):
        try:
            return b"\0s" + value.encode() if value[:1] == "\0" else value.encode()
        except UnicodeEncodeError:
            return b"\0s" + value.encode("utf-8", "surrogatepass")
    if isinstance(value, bytes):
        return b"\0b" + value
    return b"\0i%d" % value if isinstance(value, int) else b"\0f%r" % value


def decode(cell: bytes) -> Value:
    """The inverse of encode. A cell that another client has written is text, or bytes if it is not valid."""
    try:
        if cell[:1] != ABSENT:
            return cell.decode()
        tag = cell[1:2]
        rest = cell[2:]
        if tag == b"s":
            return rest.decode("utf-8", "surrogatepass")
        if tag == b"i":
            return int(rest)
        if tag == b"f":
            return float(rest)
        if tag == b"b":
            return rest
        return cell if tag else None
    except ValueError:
        return cell


def _number(cell: bytes) -> Union[int, float]:
    try:
        return int(cell)
    except ValueError:
        return float(cell)


def _size(value: Value) -> int:
    try:
        size = len(encode(value))
    except ValueError:  # Python refuses to format an integer of that length
        size = MAX_CELL + 1
    if size > MAX_CELL:
        raise TooLargeError(f"a key or value may have at most {MAX_CELL} bytes")
    return size


def _plain(value: object) -> Value:
    """Returns a value as one of the built-in types, as for an enum or NumPy's numbers, or None if it is not one."""
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, (bytes, bytearray)):
        return bytes(value)
    if isinstance(value, numbers.Integral) and not isinstance(value, bool):
        return int(value)
    return float(value) if isinstance(value, float) else None


def check_key(key: object) -> Tuple[Key, int]:
    """Returns a key as a built-in type, and its size."""
    plain = _plain(key)
    if plain is None or isinstance(plain, float):
        raise EncodingError(f"a key must be text, bytes or an integer, not {type(key).__name__}")
    return plain, _size(plain)


def order_of(position: object) -> int:
    """Returns a number that orders the positions of a source. Those of stream ids are above all integers."""
    plain = _plain(position)
    if isinstance(plain, int) and MIN_INTEGER <= plain <= MAX_INTEGER:
        return plain
    text = plain.decode("latin-1") if isinstance(plain, bytes) else plain
    if isinstance(text, str) and (match := _STREAM_ID.fullmatch(text)):
        time, sequence = map(int, match.groups())
        if max(time, sequence) <= _MAX_UNSIGNED:
            return (1 << 128) | (time << 64) | sequence
    raise EncodingError(f"a position must be a 64-bit integer or a stream id such as '17-0', not {position!r:.100}")


def position_of(order: int) -> Position:
    """The inverse of order_of."""
    if order <= MAX_INTEGER:
        return order
    time = (order >> 64) & _MAX_UNSIGNED
    sequence = order & _MAX_UNSIGNED
    return f"{time}-{sequence}"


def parse_position(cell: bytes) -> int:
    """Returns the order of a position that the cluster holds."""
    return order_of(int(cell) if cell.lstrip(b"-").isdigit() else cell)


def in_key_order(page: Page) -> Page:
    """Sorts integers numerically, and then text and bytes bytewise, so that transactions lock rows in one order."""
    def order(entry: Tuple[bytes, Row]) -> Tuple[bool, Any, bytes]:
        cell, row = entry
        key = row["key"]
        if isinstance(key, int):
            return False, key, cell
        tagged = cell[:2] in (b"\0s", b"\0b")
        return True, cell[2:] if tagged else cell, cell
    return sorted(page, key=order)


class Schema:
    """An aggregator's name and fields."""

    def __init__(self, name: str, fields: Mapping[str, str]) -> None:
        self.name = name
        self.resource = label("an aggregator's name", name)
        if not isinstance(fields, Mapping) or not 0 < len(fields) <= MAX_FIELDS:
            raise ConfigError(f"fields must map 1 to {MAX_FIELDS} names to operators, as in {{'n': 'sum'}}")

        self.fields = {field: str(operator).lower() for field, operator in fields.items()}
        for field, operator in self.fields.items():
            if operator not in OPERATORS:
                raise ConfigError(f"the operator of {field!r} must be one of {', '.join(OPERATORS)}, not {operator!r}")
        if "key" in self.fields:
            raise ConfigError("a field cannot be called 'key': that is the name of each row's key")

        names = [label("a field's name", field) for field in self.fields]
        self.declaration = [each for pair in zip(names, self.fields.values()) for each in pair]
        self.columns = ["FIELDS", len(names), *names]
        self.operators = list(self.fields.values())
        self._index = {field: i for i, field in enumerate(self.fields)}
        # The most common aggregator is a single sum of integers. check and merge have shortcuts for it.
        self._counter = next(iter(self.fields)) if self.operators == ["sum"] else None

    def check(self, values: Mapping[str, Value]) -> Tuple[Values, int]:
        """Returns the values, and the size of the long ones."""
        if self._counter and type(values) is dict and len(values) == 1:
            value = values.get(self._counter)
            if type(value) is int and MIN_INTEGER <= value <= MAX_INTEGER:
                return (value,), 0

        row: List[Any] = [None] * len(self.operators)
        size = 0
        try:
            items = values.items()
        except AttributeError:
            raise EncodingError(f"values must be a mapping such as {{'n': 1}}, not {type(values).__name__}") from None

        for field, value in items:
            i = self._index.get(field)
            if i is None:
                raise ConfigError(f"{self.name} has no field {field!r}: its fields are {', '.join(self.fields)}")
            if type(value) is int and MIN_INTEGER <= value <= MAX_INTEGER:
                row[i] = value
            elif value is not None:
                row[i] = self._check_value(field, value)
                size += _size(row[i]) if self.operators[i] == "last" else 0
        return tuple(row), size

    def _check_value(self, field: str, value: object) -> Value:
        plain = _plain(value)
        is_last = self.fields[field] == "last"
        if plain is None or isinstance(plain, (str, bytes)) and not is_last:
            kinds = "text, bytes, an integer or a float" if is_last else "an integer or a float"
            raise EncodingError(f"the value of {field!r} must be {kinds}, not {type(value).__name__}")
        if isinstance(plain, float) and not math.isfinite(plain):
            raise ValueError(f"the value of {field!r} must be finite, not {plain}")
        if isinstance(plain, int) and not MIN_INTEGER <= plain <= MAX_INTEGER:
            raise ValueError(f"the value of {field!r} does not fit in 64 bits")
        return plain

    def merge(self, old: Values, new: Values) -> Optional[Values]:
        """Returns the merged values, or None if a sum overflows."""
        if self._counter and old[0] is not None and new[0] is not None:
            total = old[0] + new[0]
            if MIN_INTEGER <= total <= MAX_INTEGER:
                return (total,)

        merged = list(old)
        for i, value in enumerate(new):
            if value is None:
                continue
            operator = self.operators[i]
            before = old[i]
            if before is None or operator == "last":
                merged[i] = value
            elif operator == "sum":
                merged[i] = total = before + value
                if not MIN_INTEGER <= total <= MAX_INTEGER and (type(total) is int or math.isinf(total)):
                    return None
            elif operator == "min":
                if value < before:
                    merged[i] = value
            elif value > before:
                merged[i] = value
        return tuple(merged)

    def to_cells(self, keys: Sequence[Key], rows: Sequence[Values]) -> List[bytes]:
        """Returns the arguments of AGG.ADD for rows."""
        width = 1 + len(self.operators)
        cells = [ABSENT] * (width * len(keys))
        cells[::width] = map(encode, keys)
        for i, operator in enumerate(self.operators):
            if operator == "last":
                cells[1 + i::width] = [encode(row[i]) for row in rows]
            else:
                cells[1 + i::width] = [ABSENT if row[i] is None else b"%r" % row[i] for row in rows]
        return cells

    def from_cells(self, cells: List[bytes]) -> Page:
        """Returns the rows in a reply to AGG.READ or AGG.PEEK."""
        width = 1 + len(self.operators)
        keys = cells[::width]
        rows: List[Row] = [{"key": decode(key)} for key in keys]
        for i, (field, operator) in enumerate(self.fields.items()):
            absent = 0 if operator == "sum" else None
            convert = decode if operator == "last" else _number
            for row, cell in zip(rows, cells[1 + i::width]):
                row[field] = absent if cell == ABSENT else convert(cell)
        return list(zip(keys, rows))
