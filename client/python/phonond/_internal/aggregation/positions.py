"""Orders the positions of sources."""

import re
from typing import Union

from ...exceptions import EncodingError
from .kinds import BYTES, INTEGER, classify
from .rows import MAX_INTEGER, MIN_INTEGER

Position = Union[int, str]

_MAX_UNSIGNED = 2 ** 64 - 1  # of each half of a stream id
_STREAM_ID = re.compile(r"(\d{1,20})-(\d{1,20})", re.ASCII)


def order_of(position: object) -> int:
    """Returns a number that orders the positions of a source. Those of stream ids are above all integers."""
    plain, kind = classify(position)
    if kind == INTEGER and MIN_INTEGER <= plain <= MAX_INTEGER:
        return int(plain)
    text = plain.decode("latin-1") if kind == BYTES else plain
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
