"""Recognizes a source by samples of its events: the hashes of its first events, and of its last one.

The cluster stores the samples, so the Go client must agree. client/testdata/samples.json has the cases for both.
"""

import math
import struct
import zlib
from typing import Iterable, List, Mapping, NamedTuple, Sequence

from .cells import encode
from .positions import parse_position, position_of
from .rows import Rows

# How many of a source's first events are sampled.
HEAD_EVENTS = 8


def hash_of(rows: Rows, fields: Mapping[str, str]) -> bytes:
    """Returns eight digits for the keys and, if there are sums, four for their names and four for their values.

    The values of other operators are left out, because they are often the time of reading.
    """
    keys = b"%08x" % (sum(map(zlib.crc32, {encode(key) for key, _ in rows})) % 2 ** 32)
    sums = {i: name.encode() for i, (name, operator) in enumerate(fields.items()) if operator == "sum"}
    if not sums:
        return keys
    values = [encode(key) + name + struct.pack(">d", number)
              for key, row in rows for i, name in sums.items() if (number := float(row[i] or 0))]
    return b"%b%04x%04x" % (keys, sum(map(zlib.crc32, sums.values())) % 2 ** 16, sum(map(zlib.crc32, values)) % 2 ** 16)


def _same_event(one: bytes, other: bytes) -> bool:
    """The values count only if the sums have the same names, so that a source can be read again with a new field."""
    return one[:8] == other[:8] and (one[8:12] != other[8:12] or one == other)


class Sample(NamedTuple):
    order: int
    hash: bytes


def format_samples(samples: Iterable[Sample]) -> bytes:
    return b",".join(b"%b:%b" % (str(position_of(each.order)).encode(), each.hash) for each in samples)


def parse_samples(text: bytes) -> List[Sample]:
    pairs = (each.rpartition(b":") for each in text.split(b",") if each)
    return [Sample(parse_position(position), digest) for position, _, digest in pairs]


class Comparison:
    """Compares the events that a reader brings again with the samples of those that were counted.

    Byte offsets of another file rarely meet a sample, so samples that the reader steps over count against it. A few of
    them prove nothing, because Kafka compacts a topic.
    """

    def __init__(self, head: Sequence[Sample], tail: Sequence[Sample]) -> None:
        self.next: float = -math.inf  # an event before this position needs no call of agrees
        self._left = sorted(dict([*head, *tail]).items(), reverse=True)
        self._checkpoints = {part[-1].order for part in (head, tail) if part}
        self._started = False
        self._balance = 0  # the samples that have matched, less those that were stepped over

    def agrees(self, order: int, digest: bytes) -> bool:
        """Takes the reader's next event, and returns whether the source may still be the one that was counted."""
        while self._left and self._left[-1][0] <= order:
            sampled, expected = self._left.pop()
            if sampled == order:
                if not _same_event(digest, expected):
                    return False
                self._balance += 1
            elif self._started:  # a reader may start anywhere, as after Kafka has dropped the first events
                self._balance -= 1
            if sampled in self._checkpoints and self._balance < 0:
                return False
        self._started = True
        self.next = self._left[-1][0] if self._left else math.inf
        return True


class Supplement:
    """The samples that the cluster lacks if a source was begun by a client that took none.

    :param counted: the source's position in the cluster
    :param known: the head that the cluster has
    """

    def __init__(self, counted: int, known: Sequence[Sample], fields: Mapping[str, str]) -> None:
        self.counted = counted
        self.head: List[Sample] = []
        self.tail = b""  # the hash of the event at counted, if the reader has one
        self._known = known
        self._fields = fields

    def can_begin_at(self, first: int) -> bool:
        return first < self._known[0].order if self._known else first <= self.counted

    def is_complete_with(self, order: int, rows: Rows) -> bool:
        """Takes the reader's next event, or the same one again."""
        if order <= self.counted and len(self.head) < HEAD_EVENTS and not (self.head and self.head[-1].order == order):
            self.head.append(Sample(order, hash_of(rows, self._fields)))
        if order == self.counted:
            self.tail = hash_of(rows, self._fields)
        return order >= self.counted
