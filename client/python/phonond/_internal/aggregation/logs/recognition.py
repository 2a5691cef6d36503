"""Tells by a file's content which source it is. Names and inodes are reused, so they tell nothing.

A source is called BASE:HASH:NUMBER. BASE is the name of the log that met the file first. HASH is that of the first
line, and NUMBER keeps apart the files that share it. A source called BASE:HASH:NUMBER:gz-FINGERPRINT-POSITION counts
nothing. It is a receipt: a compressed file has no line after that position, and need not be decompressed again.
"""

import os
import re
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Dict, Iterable, Iterator, List, NamedTuple, Optional

from ....exceptions import ConfigError, TooLargeError
from ..sources import Listed
from .content import Content, Damaged, digest, offset_of, open_content
from .rotation import File

_NAME = re.compile(r"([\w.-]*):([0-9a-f]{16}):(\d{1,9})", re.ASCII)
_RECEIPT = re.compile(r"(.*):gz-([0-9a-f]{16})-(\d{1,19})", re.ASCII)
_FOREIGN = re.compile(r".*:([0-9a-f]{16})")  # a program's own name for a file, by its first line
_MAX_BASE = 128

# The cluster keeps a source's first eight events, of which the reader adds one.
_HEAD_LINES = 7


@dataclass
class Source:
    base: str
    hash: str
    number: int
    position: int = 0  # up to which its lines are counted, or were yielded by this call
    head: List[int] = field(default_factory=list)  # the positions of the first of those lines

    @property
    def name(self) -> str:
        return f"{self.base}:{self.hash}:{self.number}"

    def receipt(self, content: Content) -> str:
        waits = not content.file.final and content.size() > offset_of(self.position)
        return f"{self.name}:gz-{_provisional(content) if waits else content.fingerprint}-{self.position}"

    def advance(self, positions: List[int]) -> None:
        if self.position == (self.head[-1] if self.head else 0):
            self.head = (self.head + positions[:_HEAD_LINES])[:_HEAD_LINES]
        self.position = positions[-1]


class Match(NamedTuple):
    source: Source
    continues: bool  # whether the file has all that is counted. Otherwise it ends before that
    proof: int  # the last of the source's positions that the file has


class Recognizer:
    """Serves one pass over the files of a log, oldest first.

    :param files: those that can be read
    :param own: the sources that this call has read from, which may be ahead of the cluster
    :param reserved: by name, the sources as they were yielded for other logs. The cluster may not know them yet
    """

    def __init__(
        self, path: str, files: List[File], listed: List[Listed], own: Iterable[Source], reserved: Dict[str, Source],
    ) -> None:
        self._base = re.sub(rb"[^\w.-]", b"_", os.fsencode(os.path.basename(path)))[:_MAX_BASE].decode()
        self._by_hash: Dict[str, List[Source]] = {}
        self._files = files
        self._reserved = reserved
        self._passed: Dict[str, Source] = {}  # by path
        self._previous: Dict[str, Source] = {}  # by hash, the last one that was passed
        self._foreign = {parts[1]: name for name, _, _ in listed if (parts := _FOREIGN.fullmatch(name))}
        sources = {name: Source(each.base, each.hash, each.number) for name, each in reserved.items()}
        for name, position, head in listed:
            if (parts := _NAME.fullmatch(name)) and not isinstance(position, str):
                lines = [each for each in head if isinstance(each, int) and each > 0]
                sources[name] = Source(parts[1], parts[2], int(parts[3]), position or 0, lines)
        sources.update((source.name, source) for source in own)
        for source in sources.values():
            self._by_hash.setdefault(source.hash, []).append(source)

        self._receipts: Dict[str, Source] = {}  # by fingerprint
        for name, _, _ in listed:
            parts = _RECEIPT.fullmatch(name)
            if parts and parts[1] in sources and sources[parts[1]].position >= int(parts[3]):
                self._receipts[parts[2]] = sources[parts[1]]

    def finished(self, content: Content) -> Optional[Source]:
        """Returns the source of a compressed file that has a receipt."""
        source = self._receipts.get(content.fingerprint)
        return source if source or content.file.final else self._receipts.get(_provisional(content))

    def is_counted(self, content: Content) -> bool:
        """Whether more of a file is counted than its first line, which other files may share."""
        if self.finished(content):
            return True
        first = content.first_line()
        match = first and self._best_match(content, first[0])
        return bool(first and match and offset_of(match.proof) > first[1])

    def recognize(self, content: Content) -> Optional[Match]:
        """Returns a file's source, which may be a new one, or None if it has no complete line, or is not ours."""
        if content.file.stray:
            with _skipping_unreadable(content.file):
                return self._recognize_stray(content)
            return None
        first = content.first_line()
        if first is None:
            return None
        if first[0] in self._foreign:
            raise other_reader_error(content.file.path, self._foreign[first[0]])
        match = self._best_match(content, first[0])
        if match is None:
            # Concurrent readers choose the same name, so that the cluster lets only one of them count.
            sources = self._by_hash.setdefault(first[0], [])
            number = max((source.number for source in sources if source.base == self._base), default=0) + 1
            sources.append(Source(self._base, first[0], number))
            match = Match(sources[-1], True, 0)
        return match

    def passed(self, file: File, source: Source) -> None:
        self._passed[file.path] = self._previous[source.hash] = source

    def _recognize_stray(self, content: Content) -> Optional[Match]:
        """A stray only continues a source of this log. Another log may do so too, if at most a header is counted."""
        first = content.first_line()
        if first is None:
            return None
        match = self._best_match(content, first[0])
        if match and (not match.continues or match.source.base != self._base):
            return None
        if match and not (content.read(offset_of(match.proof), 1) and self._is_contested(content, match.source)):
            return match
        if content.file.suspect:
            raise ConfigError(f"{content.file.path} may be a rotated file whose lines are not counted. To count them, "
                              "pass it to read_log once, or else move it away")
        return None

    def _is_contested(self, stray: Content, source: Source) -> bool:
        for file in self._others(stray):
            with _skipping_unreadable(file), open_content(file) as other:
                if self._contends(other, stray, source):
                    return True
        return False

    def _contends(self, other: Content, stray: Content, source: Source) -> bool:
        """Whether another file may be the one of a source that a stray continues."""
        if stray.file.suspect and not other.file.rotated or not _continues(other, source):
            return False
        if stray.file.suspect:  # earlier rotated files may have the same header, but have their own sources
            match = self._best_match(other, source.hash)
            if match and match.source is not source:
                return False
        return not (other.file.stray and stray.agrees_with(other))

    def _best_match(self, content: Content, line_hash: str) -> Optional[Match]:
        # In this order, a compressed file is read only forwards.
        candidates = sorted(self._by_hash.get(line_hash, []), key=lambda each: each.position)
        matches = [match for source in candidates if (match := _compare(content, source))]
        matches.sort(key=lambda m: (-offset_of(m.proof), not m.continues, bool(self._owners(content, m.source)),
                                    m.source.number, m.source.base))
        for match in matches:
            if self._is_reserved(content, match.source):
                continue
            if content.file.rotated:
                if match.continues or self._is_copy(content, match):
                    return match
            elif match.continues and not self._was_renamed(content, match.source):  # a file does not shrink
                return match
        return None

    def _is_reserved(self, content: Content, source: Source) -> bool:
        """Whether another log has yielded lines of a source that this file lacks."""
        yielded = self._reserved.get(source.name)
        return yielded is not None and not ((match := _compare(content, yielded)) and match.continues)

    def _others(self, content: Content) -> List[File]:
        return [file for file in self._files if file.path != content.file.path]

    def _owners(self, content: Content, source: Source) -> List[File]:
        """Returns the earlier files of a source, except for the same one in another compression."""
        return [file for file in self._files
                if self._passed.get(file.path) is source and file.stem != content.file.stem]

    def _was_renamed(self, current: Content, source: Source) -> bool:
        """Whether a source's file has another name now, so that the current one only begins with the same lines."""
        for file in self._owners(current, source):
            if file.replaced and not file.stray:
                with _skipping_unreadable(file), open_content(file) as other:
                    if _continues(other, source):
                        return True
        return False

    def _is_copy(self, content: Content, match: Match) -> bool:
        """Decides about a rotated file that ends before a source's position, and has its first lines as far as they
        fit. A rotation by copy and truncate leaves such a file if lines were counted between its two steps.
        """
        source, _, proof = match
        if source.head and not proof:  # if it is a copy, the program adds nothing for its lines
            return False
        for file in self._others(content):
            with _skipping_unreadable(file), open_content(file) as other:
                if self._belongs_to(other, source):
                    return content.agrees_with(other)

        # The source's file is gone, or is another log's. Lines that the previous file has too, such as a banner, prove
        # nothing for a source from before that one.
        if source.base != self._base:
            return False
        previous = self._previous.get(source.hash)
        if previous is None or source.base == previous.base and source.number > previous.number:
            return True
        return proof != 0 and proof not in previous.head

    def _belongs_to(self, content: Content, source: Source) -> bool:
        if known := self._passed.get(content.file.path) or self.finished(content):
            return known is source
        return _continues(content, source)


def other_reader_error(path: str, source: str) -> ConfigError:
    """The positions of a program that has read the log by itself do not tell which lines it has counted."""
    return ConfigError(f"lines of {path} are counted under the source {source}, and would count again. Move the "
                       "counted files to another directory, and delete that source with 'phononctl records forget'")


@contextmanager
def _skipping_unreadable(file: File) -> Iterator[None]:
    """Skips a file that is only compared. A stray may be anything."""
    try:
        yield
    except Damaged:
        pass
    except TooLargeError:
        if not file.stray:
            raise


def _provisional(content: Content) -> str:
    """The fingerprint in a receipt that holds only until the file is final, because its last line waits."""
    return digest(content.fingerprint.encode())


def _continues(content: Content, source: Source) -> bool:
    first = content.first_line()
    match = _compare(content, source) if first and first[0] == source.hash else None
    return match is not None and match.continues


def _compare(content: Content, source: Source) -> Optional[Match]:
    """Returns None if the file differs at one of the source's positions."""
    proof = 0
    for position in *(each for each in source.head if each < source.position), source.position:
        found = content.position_at(offset_of(position))
        if found is None:
            return Match(source, False, proof)
        if found != position:
            return None
        proof = position
    return Match(source, True, proof)
