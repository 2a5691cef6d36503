"""What only some systems tell about a file."""

import ctypes
import errno
import os
import struct
import sys
from functools import lru_cache
from typing import Any, BinaryIO

_AT_FDCWD = -100
_STATX_BTIME = 0x800
_STATX = struct.Struct("=I76xqI164x")  # the mask and the birth time in a struct statx


def birth_time(path: str, status: os.stat_result) -> int:
    """Returns when a file was created, in nanoseconds, or 0 if that is unknown."""
    if sys.platform == "darwin":
        return int(status.st_birthtime * 1e9)
    buffer = ctypes.create_string_buffer(_STATX.size)  # stays empty if the call fails
    if statx := _statx():
        statx(_AT_FDCWD, os.fsencode(path), 0, _STATX_BTIME, buffer)
    mask, seconds, nanoseconds = _STATX.unpack(buffer.raw)
    return int(seconds * 10**9 + nanoseconds) if mask & _STATX_BTIME else 0


@lru_cache(maxsize=None)
def _statx() -> Any:
    return getattr(ctypes.CDLL(None), "statx", None) if sys.platform == "linux" else None


def hole_size(stream: BinaryIO, size: int) -> int:
    """Returns how many of a file's first bytes are known to be zeros, without reading them."""
    try:
        return min(size, stream.seek(0, getattr(os, "SEEK_DATA", os.SEEK_SET)))
    except OSError as error:
        return size if error.errno == errno.ENXIO else 0
