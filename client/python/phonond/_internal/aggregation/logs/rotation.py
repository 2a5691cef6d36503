"""Finds the files of a log by the names that logrotate and logging libraries give them."""

import os
import re
import stat
from contextlib import suppress
from typing import List, NamedTuple, Tuple

from ....exceptions import ConfigError

_COMPRESSION = re.compile(r"\.(gz|7z|br|bz2|lz|lz4|lzma|lzo|xz|Z|zip|zst)\Z")
_ROTATION = re.compile(r"\.(\d{1,5})|[.-](\d{4}[-.\d_T]*\d)", re.ASCII)  # a number, or a date


class File(NamedTuple):
    path: str
    stem: str  # the path without the compression's extension
    compression: str  # that extension, or ""
    rotated: bool
    status: os.stat_result


def list_files(path: str) -> List[File]:
    """Returns the files of a log that exist, oldest first. The log itself is the last."""
    target = os.path.realpath(path)
    link = os.path.join(os.path.realpath(os.path.dirname(path)), os.path.basename(path))
    files = []
    for *_, each in sorted(found for log in {link, target} for found in _find_rotated(log)):
        with suppress(FileNotFoundError):
            file = _describe(each, rotated=True)
            if stat.S_ISREG(file.status.st_mode):
                files.append(file)
    with suppress(FileNotFoundError):
        files.append(_describe(target, rotated=False))
        if not stat.S_ISREG(files[-1].status.st_mode):
            raise ConfigError(f"{path} is not a regular file, so it cannot be read again from a position")
    return files


def is_being_compressed(file: File, files: List[File]) -> bool:
    """Whether a compressed file's original is still there."""
    return any(other.path == file.stem for other in files)


def _find_rotated(log: str) -> List[Tuple[str, int, str]]:
    """Returns the date, the negated number and the path of each rotated file, which sort by age."""
    directory, base = os.path.split(log)
    found = []
    with suppress(FileNotFoundError):
        for name in os.listdir(directory):
            if name.startswith(base) and (match := _ROTATION.fullmatch(_COMPRESSION.sub("", name[len(base):]))):
                found.append((match[2] or "", -int(match[1] or 0), os.path.join(directory, name)))
    return found


def _describe(path: str, rotated: bool) -> File:
    stem = _COMPRESSION.sub("", path)
    return File(path, stem, path[len(stem):], rotated, os.stat(path))
