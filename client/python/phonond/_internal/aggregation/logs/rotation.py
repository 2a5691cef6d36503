"""Finds the files of a log by the names that logrotate and logging libraries give them."""

import os
import re
import stat
from contextlib import suppress
from typing import Iterator, List, NamedTuple, Optional, Tuple

from ....exceptions import ConfigError
from .system import birth_time

_COMPRESSION = re.compile(r"\.(gz|7z|br|bz2|lz|lz4|lzma|lzo|xz|Z|zip|zst)\Z")

# What follows the log's name: a number, or a date. Before the extension, a number may be a process or a port.
_ROTATION = re.compile(r"\.(\d{1,5})|[._-](\d{4}[-.\d_T]*\d)", re.ASCII)
_INNER_DATE = re.compile(r"[._-](20\d\d[-._]?[01]\d[-._]?[0-3]\d[-.\d_T]*)", re.ASCII)
_INNER_NUMBER = re.compile(r"[._-]\d{1,3}", re.ASCII)

# Closing a file drops the locks that the process has on it, so a database must never be opened.
_DATABASE = re.compile(r"\.(db|duckdb|sqlite)")


class File(NamedTuple):
    path: str
    stem: str  # the path without the compression's extension
    compression: str  # that extension, or ""
    status: os.stat_result
    rotated: bool  # it is not the current file
    stray: bool  # its name may be that of a rotated file, or of another log
    numbered: bool = False  # it has a short number before the extension, as some libraries rotate
    suspect: bool = False  # it is numbered, and no newer than the current file, so it must not be skipped silently
    replaced: bool = False  # the current file was created after this one's last write, so this is no copy of it
    final: bool = False  # nobody will finish its last line, neither here nor in the current file

    @property
    def readable(self) -> bool:
        return self.compression in ("", ".gz")


def list_files(path: str) -> List[File]:
    """Returns the files of a log that exist: the strays, the rotated ones, oldest first, and the current one."""
    target = os.path.realpath(path)
    link = os.path.join(os.path.realpath(os.path.dirname(path)), os.path.basename(path))
    files = []
    for sure, _, _, each in sorted({found for log in {link, target} for found in _find_rotated(log)}):
        with suppress(FileNotFoundError if sure else OSError):
            file = _describe(each, rotated=True, stray=not sure)
            if each not in (link, target) and stat.S_ISREG(file.status.st_mode) and (sure or _may_read(file)):
                files.append(file._replace(numbered=_is_numbered(file, link) or _is_numbered(file, target)))
    try:
        current = _describe(target, rotated=False, stray=False)
    except FileNotFoundError:
        return [] if all(file.stray for file in files) else files
    if not stat.S_ISREG(current.status.st_mode):
        raise ConfigError(f"{path} is not a regular file, so it cannot be read again from a position")
    return [*_date(files, current), current]


def is_being_compressed(file: File, files: List[File]) -> bool:
    """Whether a compressed file's original is still there."""
    return any(other.path == file.stem for other in files)


def _date(files: List[File], current: File) -> Iterator[File]:
    """Tells renaming from copying and truncating, which keeps the current file, and may split a line."""
    born = birth_time(current.path, current.status)
    if born > current.status.st_mtime_ns:  # it was copied here with its times, and so were the others
        born = 0
    for file in files:
        replaced = file.status.st_mtime_ns < born
        if file.compression:
            closed = not is_being_compressed(file, files)
        else:
            closed = not file.stray and file.stem != files[-1].stem
        suspect = file.numbered and file.status.st_mtime_ns <= born  # a rotation may take less than a clock's tick
        yield file._replace(suspect=suspect, replaced=replaced, final=replaced and closed)


def _find_rotated(log: str) -> Iterator[Tuple[bool, str, int, str]]:
    """Yields whether a file is surely a rotated one, its date, its negated number and its path, which sort by age."""
    directory, base = os.path.split(log)
    with suppress(FileNotFoundError):
        for name in os.listdir(directory):
            if age := _age(base, name):
                yield *age, os.path.join(directory, name)


def _age(base: str, name: str) -> Optional[Tuple[bool, str, int]]:
    root, extension = os.path.splitext(base)
    if not name.startswith(root):
        return None
    name = _COMPRESSION.sub("", name)
    if name.startswith(base):
        if match := _ROTATION.fullmatch(name, len(base)):
            return True, match[2] or "", -int(match[1] or 0)
    elif not name.endswith(extension):
        return None
    elif match := _INNER_DATE.fullmatch(name.removesuffix(extension), len(root)):
        return True, match[1], 0
    return None if _DATABASE.search(name, len(root)) else (False, "", 0)


def _is_numbered(file: File, log: str) -> bool:
    root, extension = os.path.splitext(log)
    if not file.stem.startswith(root) or not file.stem.endswith(extension) or file.stem.startswith(log):
        return False
    return bool(_INNER_NUMBER.fullmatch(file.stem.removesuffix(extension), len(root)))


def _may_read(file: File) -> bool:
    return file.readable and os.access(file.path, os.R_OK)


def _describe(path: str, rotated: bool, stray: bool) -> File:
    stem = _COMPRESSION.sub("", path)
    return File(path, stem, path[len(stem):], os.stat(path), rotated, stray)
