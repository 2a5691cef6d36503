"""Reads one file of a log.

A position is an offset times a million, plus six digits of the CRC-32 of the WINDOW bytes before that offset. So a
counted position proves, with one short read, whether a file is the one that was counted.
"""

import gzip
import hashlib
import os
import zlib
from contextlib import closing, contextmanager
from itertools import accumulate
from typing import BinaryIO, Iterator, List, Optional, Tuple

from ....exceptions import ConfigError, TooLargeError
from .rotation import File
from .system import hole_size

WINDOW = 1024
_SCALE = 1_000_000

# A file is read in blocks of this many bytes. A block grows to hold one line, up to the limit.
_BLOCK = 64 << 10
_MAX_LINE = 16 << 20

_BOM = b"\xef\xbb\xbf"


class Changed(Exception):
    """A file or a source is no longer what it was when the file was recognized."""


class Damaged(ConfigError):
    """A compressed file ends early, or is invalid."""


def offset_of(position: int) -> int:
    return position // _SCALE


def _position(offset: int, window: bytes) -> int:
    return offset * _SCALE + zlib.crc32(window) % _SCALE


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]


@contextmanager
def open_content(file: File) -> Iterator["Content"]:
    """Raises Changed if another file has taken the name since it was listed."""
    try:
        stream = open(file.path, "rb", buffering=0)
    except FileNotFoundError:
        raise Changed from None
    with closing(stream):
        if not os.path.samestat(os.fstat(stream.fileno()), file.status):
            raise Changed
        yield (Compressed if file.compression else Content)(file, stream)


class Content:
    """An open file, which may grow or be truncated at any time."""

    def __init__(self, file: File, stream: BinaryIO) -> None:
        self.file = file
        self._stream = stream
        self._size = os.fstat(stream.fileno()).st_size
        self.fingerprint = ""  # identifies a file that cannot change
        self._first = 0  # the offset of the first line, once that is read
        self._beginning = b""  # from there, at least that line

    def size(self) -> int:
        """Returns the size when the file was opened. So a fast writer cannot keep a call from ending."""
        return self._size

    def read(self, offset: int, size: int) -> bytes:
        self._stream.seek(offset)
        return self._stream.read(max(0, min(size, self._size - offset)))

    def first_line(self) -> Optional[Tuple[str, int]]:
        """Returns the hash and the end of the first line, or None if that is unfinished."""
        self._beginning = self.read(0, _BLOCK)
        if self._beginning.startswith(b"\0"):
            self._first = self._skip_zeros()
        if self._first or b"\n" not in self._beginning:
            self._beginning = self._read_lines(self._first, 0)
        length = self._beginning.find(b"\n") + 1 or (len(self._beginning) if self.file.final else 0)
        return (digest(self._beginning[:length]), self._first + length) if length else None

    def _skip_zeros(self) -> int:
        """A writer without O_APPEND leaves as many zeros in a truncated file as it has ever written bytes."""
        offset = 0 if self.file.compression else hole_size(self._stream, self._size)
        while (data := self.read(offset, _BLOCK)) and data.count(0) == len(data):
            offset += len(data)
        return offset + len(data) - len(data.lstrip(b"\0"))

    def position_at(self, offset: int) -> Optional[int]:
        """Returns None if the file ends before the offset."""
        start = max(0, offset - WINDOW)
        cached = not self._first and offset <= len(self._beginning)
        window = self._beginning[start:offset] if cached else self.read(start, offset - start)
        return _position(offset, window) if len(window) == offset - start else None

    def agrees_with(self, other: "Content") -> bool:
        """Whether the longer of two files has the end of the shorter one."""
        size = self.size()
        if other.position_at(size) is None:
            size = other.size()
        return self.position_at(size) == other.position_at(size)

    def lines(self, position: int) -> Iterator[Tuple[List[str], List[int]]]:
        """Yields the texts and the positions of the complete lines after a position, a block at a time."""
        crc32 = zlib.crc32
        position = position or _position(self._first, bytes(min(self._first, WINDOW)))
        while True:
            offset = offset_of(position)
            known = min(offset, WINDOW)
            start = offset - known
            data = self._read_lines(start, known)
            if _position(offset, data[:known]) != position or not self._still_has(start, data):
                raise Changed
            block = data[known:data.rfind(b"\n") + 1]
            if not block and self.file.final:
                block = data[known:]
            if not block:
                return

            lengths = [len(line) + 1 for line in block.split(b"\n")[:-1]] or [len(block)]
            ends = accumulate(lengths, initial=known)
            next(ends)
            # This is _position, without the cost of a call for each line.
            positions = [(start + end) * _SCALE + crc32(data[end - WINDOW if end > WINDOW else 0:end]) % _SCALE
                         for end in ends]
            position = positions[-1]
            if offset == self._first:
                block = block.removeprefix(_BOM)
            texts = block.decode(errors="replace").replace("\r\n", "\n").split("\n")[:len(positions)]
            if offset > self._first and data[known - 1:known] != b"\n":  # the rest of a line that is counted
                del texts[0], positions[0]
            if texts:
                yield texts, positions

    def _read_lines(self, start: int, known: int) -> bytes:
        """Reads from start, until a line ends after the known bytes, or the file ends."""
        size = _BLOCK
        while True:
            data = self.read(start, known + size)
            if len(data) < known + size or data.find(b"\n", known) >= 0:
                return data
            if size >= _MAX_LINE:
                raise TooLargeError(f"the line at byte {start + known} of {self.file.path} is longer than "
                                    f"{_MAX_LINE >> 20} MiB. Shorten it, or move the file away")
            size *= 2

    def _still_has(self, start: int, data: bytes) -> bool:
        """Whether data is from the file that was recognized, and not in part from what has refilled it."""
        beginning = self._beginning[:WINDOW]
        return self.read(start, len(data)) == data and self.read(self._first, len(beginning)) == beginning


class Compressed(Content):
    """An open gzip file. Its offsets are those of the original."""

    def __init__(self, file: File, stream: BinaryIO) -> None:
        super().__init__(file, stream)
        end = super().read(max(0, self._size - WINDOW), WINDOW)  # has the CRC-32 and the length of the original
        self.fingerprint = digest(b"%d:%b" % (self._size, end))
        stream.seek(0)
        self._original = gzip.GzipFile(fileobj=stream, mode="rb")
        self._recent = b""  # what was read last, because going back means starting again

    def size(self) -> int:
        while self.read(self._original.tell(), _BLOCK):
            pass
        return self._original.tell()

    def read(self, offset: int, size: int) -> bytes:
        try:
            back = self._original.tell() - offset
            if 0 <= back <= len(self._recent):
                self._recent = self._recent[len(self._recent) - back:]
            else:
                self._recent = b""
                self._original.seek(offset)
            self._recent += self._original.read(max(0, size - len(self._recent)))
        except (EOFError, gzip.BadGzipFile, zlib.error) as error:
            raise Damaged(f"cannot read {self.file.path}: {error}. Replace it, or move it away") from error
        return self._recent[:size]

    def _still_has(self, start: int, data: bytes) -> bool:
        return True
