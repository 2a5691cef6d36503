"""Converts keys and values to and from the cells of the AGG commands."""

import decimal
from datetime import date, datetime
from decimal import Decimal
from typing import Any, Callable, Dict, List, Sequence, Tuple, Union
from uuid import UUID

Part = Union[str, bytes, int, UUID, date, datetime]
Key = Union[Part, Tuple[Part, ...]]
Value = Union[Part, float, Decimal, None]

# The cell of a value that a row does not have. Any other cell that starts with it has a type tag as its second byte.
ABSENT = b"\0"

# The most characters of a decimal in plain notation.
MAX_DECIMAL = 100

# The thread's own context would round to 28 digits.
EXACT = decimal.Context(prec=decimal.MAX_PREC, Emin=decimal.MIN_EMIN, Emax=decimal.MAX_EMAX, capitals=1, traps=[
    decimal.InvalidOperation])


def fits(number: Decimal) -> bool:
    """Whether a cell can hold a finite decimal."""
    text = EXACT.to_sci_string(number)
    if "E" in text:
        return abs(number.adjusted()) <= MAX_DECIMAL and len(format(number, "f")) <= MAX_DECIMAL
    return len(text) <= MAX_DECIMAL


def _encode_text(text: str) -> bytes:
    try:
        return b"\0s" + text.encode() if text[:1] == "\0" else text.encode()
    except UnicodeEncodeError:
        return b"\0s" + text.encode("utf-8", "surrogatepass")


def _encode_time(time: datetime) -> bytes:
    return (b"\0l" if time.tzinfo is None else b"\0t") + time.isoformat("T", "microseconds")[:26].encode()


_ENCODERS: Dict[type, Callable[[Any], bytes]] = {
    type(None): lambda _: ABSENT,
    str: _encode_text,
    bytes: lambda value: b"\0b%b" % value,
    int: lambda value: b"\0i%d" % value,
    float: lambda value: b"\0f%r" % value,
    Decimal: lambda value: b"\0d" + format(value, "f").encode(),
    datetime: _encode_time,
    date: lambda value: b"\0D%b" % value.isoformat().encode(),
    UUID: lambda value: b"\0u" + str(value).encode(),
    tuple: lambda parts: b"\0(" + b"".join([b"%d:%b" % (len(cell), cell) for cell in map(encode, parts)]),
}


def encode(value: Union[Key, Value]) -> bytes:
    """Returns the cell of a key, or of a value with the operator last. An aware time must be in UTC."""
    return _ENCODERS[type(value)](value)


def encode_all(values: Sequence[Any]) -> List[bytes]:
    try:
        cells = "\0".join(values).encode().split(ABSENT)
        if len(cells) == len(values):
            return cells
    except (TypeError, UnicodeEncodeError):  # not all of them are plain text
        pass
    return list(map(encode, values))


def encode_operands(values: Sequence[Any]) -> List[bytes]:
    """Returns the cells of values with another operator than last, whose integers and floats have no tag."""
    return [b"%r" % value if type(value) is int or type(value) is float else encode(value) for value in values]


def _decode_tuple(rest: bytes) -> Tuple[Any, ...]:
    parts = []
    at = 0
    while at < len(rest):
        colon = rest.index(b":", at)
        length = int(rest[at:colon])
        at = colon + 1 + length
        if length < 0 or at > len(rest) or rest.startswith(b"\0(", colon + 1, at):
            raise ValueError("not a tuple")
        parts.append(decode(rest[colon + 1:at]))
    return tuple(parts)


_DECODERS: Dict[bytes, Callable[[bytes], Any]] = {
    b"": lambda _: None,
    b"s": lambda rest: rest.decode("utf-8", "surrogatepass"),
    b"b": bytes,
    b"i": int,
    b"f": float,
    b"d": lambda rest: EXACT.create_decimal(rest.decode()),
    b"t": lambda rest: datetime.fromisoformat(rest.decode() + "+00:00"),
    b"l": lambda rest: datetime.fromisoformat(rest.decode()),
    b"D": lambda rest: date.fromisoformat(rest.decode()),
    b"u": lambda rest: UUID(rest.decode()),
    b"(": _decode_tuple,
}


def decode(cell: bytes) -> Any:
    """The inverse of encode. A cell that another client has written is text, or bytes if it is not valid."""
    try:
        return cell.decode() if cell[:1] != ABSENT else _DECODERS[cell[1:2]](cell[2:])
    except (KeyError, ValueError, ArithmeticError):
        return cell


def decode_all(cells: Sequence[bytes]) -> List[Any]:
    try:
        texts = ABSENT.join(cells).decode().split("\0")
        if len(texts) == len(cells):
            return texts
    except UnicodeDecodeError:
        pass
    return list(map(decode, cells))


def decode_operands(cells: Sequence[bytes]) -> List[Any]:
    """The inverse of encode_operands."""
    try:
        return list(map(int, cells))
    except ValueError:
        return [decode(cell) if cell[:1] == ABSENT else _number(cell) for cell in cells]


def _number(cell: bytes) -> Union[int, float]:
    return int(cell) if cell.lstrip(b"+-").isdigit() else float(cell)
