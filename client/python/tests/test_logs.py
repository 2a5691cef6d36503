"""Tests Aggregator.read_log with a cluster."""

import asyncio
import gzip
import json
import os
import tempfile
import threading
import time
from collections import Counter
from itertools import islice
from pathlib import Path
from typing import Any, Dict, Iterable, List
from unittest import mock

import phonond
import phonond.asyncio
from phonond._internal.aggregation.logs.content import Content

from .harness import CHECKOUT, Case

ERRORS = {"config": phonond.ConfigError, "missing": FileNotFoundError}


def add(views: Any, lines: Iterable[phonond.LogLine]) -> None:
    for line in lines:
        if not line.text.startswith("#"):
            views.add(line.text, {"n": 1}, source=line.source, position=line.position)


def await_file_clock() -> None:
    """Returns when the file system's coarse clock has advanced."""
    with tempfile.TemporaryFile(buffering=0) as probe:
        first = os.fstat(probe.fileno()).st_mtime_ns
        while os.fstat(probe.fileno()).st_mtime_ns == first:
            time.sleep(0.001)
            probe.write(b".")


def change(directory: Path, step: Dict[str, Any]) -> None:
    path, to = directory / step["file"], directory / step.get("to", "")
    content = bytes.fromhex(step["hex"]) if "hex" in step else step.get("text", "").encode()
    if step["do"] in ("write", "append"):
        with path.open(step["do"][0] + "b") as file:
            file.write(content)
    elif step["do"] == "rename":
        path.rename(to)
        await_file_clock()
    elif step["do"] == "copy":
        to.write_bytes(path.read_bytes())
    elif step["do"] == "link":
        path.symlink_to(step["to"])
    else:
        if step["do"] == "gzip":
            Path(f"{path}.gz").write_bytes(gzip.compress(path.read_bytes()))
            os.utime(f"{path}.gz", ns=(0, path.stat().st_mtime_ns))
        path.unlink()


class LogTest(Case):
    def setUp(self) -> None:
        super().setUp()
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.log = Path(directory.name) / "access.log"
        self.totals: "Counter[str]" = Counter()

    def store(self, _: str, rows: List[Any]) -> None:
        self.totals.update({row["key"]: row["n"] for row in rows})

    def aggregator(self, kind: Any = phonond.Aggregator) -> Any:
        return kind(self.name, {"n": "sum"}, client=self.app, store=self.store)

    def test_cases_that_go_shares(self) -> None:
        for number, case in enumerate(json.loads((CHECKOUT / "client/testdata/logs.json").read_bytes())["cases"]):
            with self.subTest(case["name"]), tempfile.TemporaryDirectory() as directory:
                for step in case["steps"]:
                    self.run_step(f"{self.name}.{number}", Path(directory), step)

    def run_step(self, name: str, directory: Path, step: Dict[str, Any]) -> None:
        if step["do"] == "forget":
            self.client.execute("AGG.FORGET", name, step["source"])
        elif step["do"] == "add":
            with phonond.Aggregator(name, {"n": "sum"}, client=self.app) as views:
                views.add_many([], source=step["source"], position=0)
        elif step["do"] == "sources":
            self.assertEqual([each[0].decode() for each in self.client.execute("AGG.SOURCES", name)], step["names"])
        elif step["do"] == "collect":
            with phonond.Aggregator(name, {"n": "sum"}, client=self.app) as views:
                lines = [*views.read_log(directory / step["file"]), *views.read_log(directory / step["to"])]
                add(views, lines)
            self.assertEqual([list(line) for line in lines], step["lines"])
        elif step["do"] != "read":
            change(directory, step)
        elif "error" in step:
            with phonond.Aggregator(name, {"n": "sum"}, client=self.app) as views:
                self.assertRaises(ERRORS[step["error"]], list, views.read_log(directory / step["file"]))
        else:
            got = []
            with phonond.Aggregator(name, {"n": "sum"}, client=self.app) as views:
                for line in islice(views.read_log(directory / step["file"]), step.get("stop")):
                    add(views, [line])
                    got.append([line.text, line.source, line.position])
            self.assertEqual(got, step["lines"])

    def test_log_that_is_truncated_while_it_is_read_counts_once(self) -> None:
        old, new = ([f"/{name}/{i}/{'x' * 100}" for i in range(2000)] for name in ("old", "new"))
        self.log.write_text("\n".join([*old, ""]))
        with self.aggregator() as views:
            lines = views.read_log(self.log)
            add(views, islice(lines, 10))
            Path(f"{self.log}.1").write_bytes(self.log.read_bytes())
            self.log.write_text("\n".join([*new, ""]))
            add(views, lines)
        self.assertEqual(self.totals, Counter(old + new))

    def test_program_may_stop_early_or_collect_the_lines(self) -> None:
        Path(f"{self.log}.1").write_text("/a\n/b\n/c\n")
        self.log.write_text("/d\n")
        with self.aggregator() as views:
            add(views, islice(views.read_log(self.log), 1))
            self.assertEqual([line.text for line in views.read_log(self.log)], ["/b", "/c", "/d"])
            add(views, list(views.read_log(self.log)))
        self.assertEqual(self.totals, Counter(["/a", "/b", "/c", "/d"]))

    def test_concurrent_readers_count_each_line_once(self) -> None:
        self.log.write_text("/a\n/b\n/c\n")
        with self.aggregator() as one, phonond.Aggregator(self.name, {"n": "sum"}, client=self.app) as two:
            ours, theirs = list(one.read_log(self.log)), list(two.read_log(self.log))
            add(one, ours[:1])
            one.flush()
            with self.assertRaises(phonond.SourceLostError):
                add(two, theirs[:2])
                two.flush()
            add(two, two.read_log(self.log))
        self.assertEqual(self.totals, Counter(["/a", "/b", "/c"]))

    def test_long_line_is_read_or_refused_by_name(self) -> None:
        self.log.write_text(f"/a\n{'x' * 1_000_000}\n{'y' * (16 << 20)}\n")
        with self.aggregator() as views:
            lines = views.read_log(self.log)
            self.assertEqual([len(line.text) for line in islice(lines, 2)], [2, 1_000_000])
            self.assertRaisesRegex(phonond.TooLargeError, "byte 1000004 of .*access.log", next, lines)

    def test_asyncio_reads_outside_the_loop(self) -> None:
        self.log.write_text("/a\n/b\n/a\n")
        threads = set()
        original = Content.read

        def read(*args: Any) -> bytes:
            threads.add(threading.current_thread())
            return original(*args)

        async def count() -> None:
            async with self.aggregator(phonond.asyncio.Aggregator) as views:
                for _ in range(2):
                    async for line in views.read_log(self.log):
                        await views.add(line.text, {"n": 1}, source=line.source, position=line.position)

        with mock.patch.object(Content, "read", read):
            asyncio.run(count())
        self.assertEqual(self.totals, {"/a": 2, "/b": 1})
        self.assertTrue(threads and threading.current_thread() not in threads)
