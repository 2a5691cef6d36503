"""Reads logs that are appended to, rotated and compressed at random, between crashes. It needs no cluster."""

import gzip
import os
import random
import shutil
import tempfile
import unittest
from collections import Counter
from itertools import chain, islice
from pathlib import Path
from typing import Any, Dict, Iterator, List, Optional, Set, Tuple
from unittest import mock

from phonond import LogLine
from phonond._internal.aggregation.logs.content import Compressed, Content
from phonond._internal.aggregation.logs.reader import LogReader
from phonond._internal.aggregation.logs.reservations import Reservations
from phonond._internal.aggregation.logs.rotation import list_files
from phonond._internal.aggregation.sources import Listed

SEEDS = int(os.environ.get("LOG_SEEDS", 40))


class Ledger:
    """The sources of an aggregator and of its cluster. An event is a position and a key, or None."""

    def __init__(self) -> None:
        self.counted: Dict[str, List[Tuple[int, Optional[str]]]] = {}
        self.queued: Dict[str, List[Tuple[int, Optional[str]]]] = {}
        self.reserved = Reservations()

    def reservations(self) -> Reservations:
        return self.reserved

    def sources(self) -> List[Listed]:
        self.flush()
        return [Listed(name, events[-1][0] if events else None, [position for position, _ in events[:8]])
                for name, events in sorted(self.counted.items())]

    def resume(self, source: str) -> Optional[int]:
        self.flush()
        return self.added(source) if self.counted.get(source) else None

    def added(self, source: str) -> int:
        return (self.queued.get(source) or self.counted.get(source) or [(-1, None)])[-1][0]

    def mark(self, source: str, position: int, key: Optional[str] = None) -> None:
        assert position > self.added(source), "positions must increase"
        self.counted.setdefault(source, [])
        self.queued.setdefault(source, []).append((position, key))

    def flush(self, crash: Optional[random.Random] = None) -> None:
        for name, events in self.queued.items():
            self.counted[name] += events[:crash.randint(0, len(events))] if crash else events
        self.queued = {}

    def totals(self) -> "Counter[str]":
        return Counter(key for events in self.counted.values() for _, key in events if key)

    def read(self, path: Path) -> Iterator[LogLine]:
        return chain.from_iterable(LogReader(self, str(path)).blocks())

    def add(self, line: LogLine) -> None:
        if not line.text.lstrip().startswith("#"):
            self.mark(line.source, line.position, line.text.lstrip())

    def count(self, path: Path) -> None:
        for line in self.read(path):
            self.add(line)
        self.flush()


class World:
    """A writer, logrotate and a program, which take turns at random."""

    def __init__(self, directory: Path, seed: int) -> None:
        self.random = random.Random(seed)
        self.log = directory / "access.log"
        self.banner = [f"banner {i}" for i in range(self.random.choice([0, 1, 10]))]
        self.dated = self.random.random() < 0.3
        self.ledger = Ledger()
        self.want: "Counter[str]" = Counter()
        self.optional: Set[str] = set()  # the lines that logrotate has destroyed, which may have been read before
        self.rotated: List[Path] = []  # newest first
        self.number = 0
        self.unfinished = ""
        self.append()

    def line(self, ignored: float = 0.3) -> str:
        self.number += 1
        text = f"{'#' * (self.random.random() < ignored)}line {self.number}"
        if text[0] != "#":
            self.want[text] += 1
        return " " * self.random.choice([0, 0, 0, 0, 1, 2, 2000, 40_000]) + text + self.random.choice(["\n", "\r\n"])

    def append(self, whole: bool = False) -> None:
        text = ""
        if not self.log.exists() or not self.log.stat().st_size:
            self.want.update(self.banner)
            text = "".join(f"{each}\n" for each in self.banner) + self.line(ignored=0.0 if self.banner else 0.3)
        rest = self.unfinished + "".join(self.line() for _ in range(self.random.randrange(6)))
        end = len(rest) if whole or self.random.random() < 0.7 else self.random.randint(0, len(rest))
        self.unfinished = rest[end:]
        with self.log.open("ab") as file:
            file.write((text + rest[:end]).encode())

    def make_room(self) -> Path:
        self.append(whole=True)
        if self.dated:
            self.rotated.insert(0, Path(f"{self.log}-{20270101 + len(self.rotated)}"))
            return self.rotated[0]
        for i, path in reversed(list(enumerate(self.rotated))):
            self.rotated[i] = path.rename(f"{self.log}.{i + 2}{'.gz' * (path.suffix == '.gz')}")
        self.rotated.insert(0, Path(f"{self.log}.1"))
        return self.rotated[0]

    def rename(self, between: bool) -> None:
        old = self.log.rename(self.make_room())
        if self.random.random() < 0.5:
            self.append()
        if between:
            self.read()
        with old.open("ab") as file:  # by a worker that has not reopened the log yet
            file.write("".join(self.line() for _ in range(self.random.randrange(2))).encode())

    def copy_and_truncate(self, between: bool) -> None:
        copy = shutil.copy(self.log, self.make_room())
        if between:
            content = self.log.read_bytes()
            copy.write_bytes(content[:4096 * self.random.randint(0, len(content) // 4096)])
            self.read()
            copy.write_bytes(content)
            before = set(self.want)
            if len(self.banner) < 7:  # a longer one is the manual's limit for shorter copies
                self.append(whole=True)
            self.optional |= self.want.keys() - before
            self.read()
        self.log.write_bytes(b"")
        if self.random.random() < 0.7:
            self.append()

    def compress(self, between: bool) -> None:
        for i, path in enumerate(self.rotated):
            if path.suffix != ".gz" and self.random.random() < 0.5:
                self.rotated[i] = Path(f"{path}.gz")
                content = gzip.compress(path.read_bytes(), 1)
                if between:
                    self.rotated[i].write_bytes(content[:self.random.randint(0, len(content))])
                    self.read()
                self.rotated[i].write_bytes(content)
                path.unlink()

    def change(self, between: bool) -> None:
        """With between, the program reads between the steps of a change."""
        change = self.random.choice([None, None, self.rename, self.copy_and_truncate, self.compress])
        change(between) if change else self.append()

    def read(self, changing: bool = False) -> None:
        lines = islice(self.ledger.read(self.log), self.random.choice([None, None, self.random.randrange(15)]))
        changes = 3 * changing
        while batch := list(islice(lines, self.random.choice([1, 1, 1, 4, 100]))):
            if self.random.random() < 0.05:
                break
            for line in batch:
                self.ledger.add(line)
            if changes and self.random.random() < 0.3:
                changes -= 1
                self.change(between=False)
        self.ledger.flush(crash=self.random if self.random.random() < 0.3 else None)


class LogPropertyTest(unittest.TestCase):
    def directory(self) -> Path:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        return Path(directory.name)

    def test_each_line_counts_once(self) -> None:
        for seed in range(SEEDS):
            with tempfile.TemporaryDirectory() as directory:
                world = World(Path(directory), seed)
                for _ in range(20):
                    world.change(between=world.random.random() < 0.5)
                    if world.random.random() < 0.5:
                        world.read(changing=world.random.random() < 0.5)
                world.append(whole=True)
                world.ledger.count(world.log)
                got = world.ledger.totals()
                self.assertEqual((got - world.want, (world.want - got).keys() - world.optional), (Counter(), set()),
                                 f"seed {seed}: the lines that are counted twice, and those that are lost")

    def test_call_on_unchanged_files_reads_little(self) -> None:
        log, ledger = self.directory() / "access.log", Ledger()
        text = "".join(f"{i} {'x' * 1000}\n" for i in range(2000))
        Path(f"{log}.2.gz").write_bytes(gzip.compress(f"two\n{text}# ignored\nunfinished".encode(), 1))
        Path(f"{log}.1").write_text(f"one\n{text}# ignored\n")
        log.write_text(f"current\n{text}")
        ledger.count(log)
        ledger.count(log)

        with mock.patch.object(Compressed, "read", side_effect=AssertionError("the file is decompressed")), \
                mock.patch.object(Content, "read", autospec=True, side_effect=Content.read) as read:
            self.assertEqual(list(ledger.read(log)), [])
        self.assertLess(sum(call.args[2] for call in read.call_args_list), len(text) // 4)

    def test_source_that_another_log_reserves_during_a_pass_is_left_to_it(self) -> None:
        eu, us, ledger = self.directory() / "access.log", self.directory() / "access.log", Ledger()
        eu.write_text("#page\n/eu\n")
        us.write_text("#page\n/us\n")
        lines: List[LogLine] = []

        def interrupted(*args: Any) -> None:
            patch.stop()
            lines.extend(ledger.read(eu))
            ledger.reserved.reserve(*args)

        patch = mock.patch.object(ledger.reserved, "reserve", interrupted)
        patch.start()
        lines.extend(ledger.read(us))
        self.assertEqual(len({line.source for line in lines}), 2)

    def test_reserved_source_that_another_process_has_moved_is_recognized(self) -> None:
        eu, us = self.directory() / "access.log", self.directory() / "access.log"
        eu.write_text("#page\n#a long line\n")
        us.write_text("#page\n/us\n")
        ledger, other = Ledger(), Ledger()
        other.counted = ledger.counted
        ledger.count(eu)
        other.count(us)
        with mock.patch.object(ledger, "added", return_value=0):
            self.assertEqual(list(ledger.read(us)), [])

    def test_zeros_of_any_length_are_skipped(self) -> None:
        log, ledger = self.directory() / "access.log", Ledger()
        Path(f"{log}.1.gz").write_bytes(gzip.compress(bytes(17 << 20) + b"/a\n", 1))
        with log.open("wb", buffering=0) as file:
            file.seek(1 << 36)
            with mock.patch.object(Content, "read", autospec=True, side_effect=Content.read) as read:
                for line in b"/b\n", b"/c\n":
                    file.write(line)
                    ledger.count(log)
        self.assertEqual(ledger.totals(), Counter(["/a", "/b", "/c"]))
        self.assertLess(read.call_count, 100)

    def test_database_with_a_similar_name_is_not_opened(self) -> None:
        log = self.directory() / "access.log"
        for suffix in "", ".db", ".sqlite3-wal", ".old":
            Path(f"{log}{suffix}").touch()
        self.assertEqual([Path(file.path).name for file in list_files(str(log))], ["access.log.old", "access.log"])

    def test_lines_of_a_refilled_file_never_get_its_old_source(self) -> None:
        log, ledger = self.directory() / "access.log", Ledger()
        same = f"{'x' * 99}\n" * 2000  # so that only the beginning tells the files apart
        log.write_text(f"header\nold\n{same}old\n")
        lines = ledger.read(log)
        first = next(lines)
        log.write_text(f"header\nnew\n{same}new\n")
        self.assertEqual([line.source != first.source for line in lines if line.text == "new"], [True, True])
