"""One call of read_log."""

import errno
import os
import time
from dataclasses import replace
from itertools import repeat
from typing import Dict, Iterator, List, NamedTuple, Optional, Protocol

from ....exceptions import ConfigError, SourceLostError
from ..positions import Position
from ..sources import Listed
from .content import Changed, Content, Damaged, open_content
from .recognition import Recognizer, Source, other_reader_error
from .reservations import Reservation, Reservations, Reserved
from .rotation import File, is_being_compressed, list_files

# A call starts again if the log is rotated meanwhile. After this many passes, it leaves the rest to the next call.
_MAX_PASSES = 20

# The pause before another pass if the log has no file, in seconds.
_MISSING_PAUSE = 0.05


class LogLine(NamedTuple):
    """A line of a log, without its line ending. Pass its source and its position to add."""

    text: str
    source: str
    position: int


class Ledger(Protocol):
    """What the reader needs of an aggregator."""

    def sources(self) -> List[Listed]:
        """Flushes, and lists the cluster's sources."""

    def resume(self, source: str) -> Optional[Position]:
        """Flushes, and returns a source's position in the cluster."""

    def added(self, source: str) -> int:
        """Returns the position up to which a source is counted, or queued in this process, or 0 unless resumed."""

    def mark(self, source: str, position: int) -> None:
        """Adds an event without rows."""

    def reservations(self) -> Reservations:
        """Returns those that all calls on the aggregator share."""


class LogReader:
    def __init__(self, ledger: Ledger, path: str) -> None:
        self._ledger = ledger
        self._path = path
        self._absolute = os.path.abspath(path)
        self._others: Dict[str, Reservation] = {}  # those of other logs, when the pass began
        self._resumed: Dict[str, Source] = {}
        self._starts: Dict[str, int] = {}  # in the order of reading, the position before each source's latest lines

    def blocks(self) -> Iterator[List[LogLine]]:
        passes = 0
        while passes < _MAX_PASSES:
            passes += 1
            listed = self._ledger.sources()  # first, so that the files have all that it counts
            files = list_files(self._path)
            if not files:
                time.sleep(_MISSING_PAUSE)
                continue
            _check_other_readers(self._path, files, listed)
            try:
                yield from self._read_files(files, listed)
                break
            except Reserved:  # this needs no limit, because another log has made progress
                passes -= 1
            except Changed:
                pass
        if not files:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), self._path)
        self._mark_passed_files()

    def _read_files(self, files: List[File], listed: List[Listed]) -> Iterator[List[LogLine]]:
        readable = [file for file in files if file.readable]
        self._others = self._ledger.reservations().of_others(self._absolute)
        recognizer = Recognizer(self._path, readable, listed, self._resumed.values(), self._uncounted(listed))
        _check_compressions(files, recognizer)
        for file in readable:
            try:
                with open_content(file) as content:
                    yield from self._read_file(content, recognizer)
            except Damaged:
                if not is_being_compressed(file, files):
                    raise

    def _uncounted(self, listed: List[Listed]) -> Dict[str, Source]:
        """Returns the sources, as they were yielded, of which other logs have lines that may yet be added.

        One that another process has moved may be any file's.
        """
        counted = {name: position for name, position, _ in listed if isinstance(position, int)}
        return {name: yielded for name, (_, start, yielded) in self._others.items()
                if yielded.position > counted.get(name, 0) <= max(start, self._ledger.added(name))}

    def _read_file(self, content: Content, recognizer: Recognizer) -> Iterator[List[LogLine]]:
        if finished := recognizer.finished(content):
            return recognizer.passed(content.file, finished)
        match = recognizer.recognize(content)
        if match is None:
            return
        source = match.source
        start = source.position
        for texts, positions in content.lines(start) if match.continues else ():
            yielded = replace(source)
            yielded.advance(positions)
            self._ledger.reservations().reserve(Reservation(self._absolute, start, yielded), self._others)
            if source.position == start:
                self._resume(source)
                self._starts.pop(source.name, None)
                self._starts[source.name] = start
            source.advance(positions)
            yield list(map(LogLine._make, zip(texts, repeat(source.name), positions)))
        recognizer.passed(content.file, source)

        # Only what the cluster has counted gets a receipt: the program may yet fail to add what was yielded.
        if content.fingerprint and source.name not in self._resumed:
            self._resume_at(source.receipt(content), 0)

    def _resume(self, source: Source) -> None:
        if source.name not in self._resumed:
            self._resume_at(source.name, source.position)
            self._resumed[source.name] = source

    def _resume_at(self, name: str, expected: int) -> None:
        """A source begins at 0. So it may be continued by any file and any program that find it there."""
        try:
            position = self._ledger.resume(name)
        except SourceLostError:
            raise Changed from None
        if (position or 0) != expected:
            raise Changed
        if position is None:
            self._ledger.mark(name, 0)

    def _mark_passed_files(self) -> None:
        """Keeps the last lines of rotated files from coming again in each call, if the program adds nothing for them.

        A program may collect lines before it adds them. So it has passed a file only once it has added a later line.
        """
        passed = False
        for name, start in reversed(self._starts.items()):
            added, end = self._ledger.added(name), self._resumed[name].position
            if passed and added < end:
                self._ledger.mark(name, end)
            passed = passed or added > start


def _check_other_readers(path: str, files: List[File], listed: List[Listed]) -> None:
    """A program may have spelled the path in any way."""
    names = {os.path.basename(each) for each in (path, *(file.path for file in files if not file.stray))}
    for name, _, _ in listed:
        if os.path.basename(name) in names:
            raise other_reader_error(path, name)


def _check_compressions(files: List[File], recognizer: Recognizer) -> None:
    """Refuses to pass a file that it cannot read, unless an earlier call has read the log beyond it."""
    unreadable = [i for i, file in enumerate(files) if not file.readable and not is_being_compressed(file, files)]
    if not unreadable:
        return
    for later in (file for file in reversed(files[unreadable[-1]:]) if file.readable):
        with open_content(later) as content:
            if recognizer.is_counted(content):
                return
    raise ConfigError(f"{files[unreadable[-1]].path} may have lines that are not counted, but only gzip can be read. "
                      "Decompress it, or move it away, and rotate with gzip or with delaycompress")
