"""Tells by a file's content which source it is. Names and inodes are reused, so they tell nothing.

A source is called BASE:HASH:NUMBER. BASE is the log's name, and is only for people. HASH is that of the first line, and
NUMBER keeps apart the files that share it. A source called BASE:HASH:NUMBER:gz-FINGERPRINT-POSITION counts nothing. It
is a receipt: it says that a compressed file has no line after that position, and need not be decompressed again.
"""

import os
import re
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Dict, Iterable, List, NamedTuple, Optional

from ..sources import Listed
from .content import Content, Damaged, offset_of, open_content
from .rotation import File

_NAME = re.compile(r"([\w.-]*):([0-9a-f]{16}):(\d{1,9})", re.ASCII)
_RECEIPT = re.compile(r"(.*):gz-([0-9a-f]{16})-(\d{1,19})", re.ASCII)
_MAX_BASE = 128

# The cluster keeps a source's first eight events, of which the reader adds one.
_HEAD_LINES = 7

# A file is copied at least this many bytes at a time, so a smaller one is not a copy in progress.
_PAGE = 4096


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
        return f"{self.name}:gz-{content.fingerprint}-{self.position}"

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
    """

    def __init__(self, path: str, files: List[File], listed: List[Listed], own: Iterable[Source]) -> None:
        self._base = re.sub(rb"[^\w.-]", b"_", os.fsencode(os.path.basename(path)))[:_MAX_BASE].decode()
        self._by_hash: Dict[str, List[Source]] = {}
        self._files = files
        self._passed: Dict[str, Source] = {}  # by path
        self._previous: Dict[str, Source] = {}  # by hash, the last one that was passed
        sources = {}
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
        return self._receipts.get(content.fingerprint)

    def is_counted(self, content: Content) -> bool:
        """Whether more of a file is counted than its first line, which other files may share."""
        if self.finished(content):
            return True
        first = content.first_line()
        match = first and self._best_match(content, first[0])
        return bool(first and match and offset_of(match.proof) > first[1])

    def recognize(self, content: Content) -> Optional[Match]:
        """Returns a file's source, which may be a new one, or None if it has no complete line."""
        first = content.first_line()
        if first is None:
            return None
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

    def _best_match(self, content: Content, line_hash: str) -> Optional[Match]:
        # In this order, a compressed file is read only forwards.
        candidates = sorted(self._by_hash.get(line_hash, []), key=lambda each: each.position)
        matches = [match for source in candidates if (match := _compare(content, source))]
        matches.sort(key=lambda m: (-offset_of(m.proof), not m.continues, m.source.number, m.source.base))
        return next((each for each in matches if each.continues or self._is_copy(content, each)), None)

    def _is_copy(self, content: Content, match: Match) -> bool:
        """Decides about a file that ends before a source's position, and has its first lines as far as they fit.

        A rotation by copy and truncate leaves such a file if lines were counted between its two steps.
        """
        source, _, proof = match
        rotated = content.file.rotated
        if source.head and not proof:  # if it is a copy, the program adds nothing for its lines
            return False
        if not source.head and not rotated:  # the cluster has only the position, from a guard
            return False
        if not rotated and proof != source.head[-1] and content.size() < _PAGE and content.has_line_after(proof):
            return False  # it has a shorter line in place of the next one

        for file in self._files:
            if file is not content.file:
                with suppress(Damaged), open_content(file) as other:
                    if self._belongs_to(other, source):
                        return content.agrees_with(other)

        # The source's file is gone. Lines that the previous file has too, such as a banner, prove nothing for a source
        # from before that one.
        previous = self._previous.get(source.hash)
        if previous is None or source.base == previous.base and source.number > previous.number:
            return True
        return proof != 0 and proof not in previous.head

    def _belongs_to(self, content: Content, source: Source) -> bool:
        if known := self._passed.get(content.file.path) or self.finished(content):
            return known is source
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
