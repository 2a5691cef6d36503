"""Runs the code examples in the README, docs/aggregators.md and docs/python.md."""

import ast
import asyncio
import inspect
import os
import re
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path

import phonond
from phonond import sqlguard

from .harness import CHECKOUT, PACKAGE, TIMEOUT, Case, nodes


class DocsTest(Case):
    def setUp(self):
        super().setUp()
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)

    def query(self, statement):
        with closing(self.connect()) as db:
            return db.execute(statement).fetchall()

    def connect(self):
        return sqlite3.connect(self.directory / "views.db")

    def test_counter_in_the_readme_and_the_manual_counts_each_line_once(self):
        for page, log in ("README.md", "/a\n/b\n/a\n"), ("docs/aggregators.md", "/a\n/b\n/a\n/a\n"):
            [block] = re.findall("```python\n(.*?)```", (CHECKOUT / page).read_text(), re.DOTALL)
            self.assertLessEqual(block.count("\n"), 15)
            (self.directory / "access.log").write_text(log)
            block = block.replace("localhost:6379", nodes()[0]).replace('("views",', f'("{self.name}",')
            subprocess.run([sys.executable, "-c", block], cwd=self.directory, check=True, timeout=TIMEOUT,
                           env={**os.environ, "PYTHONPATH": str(PACKAGE)})
        self.assertEqual(self.query("SELECT * FROM views ORDER BY page"), [("/a", 3), ("/b", 1)])

    def test_examples_in_the_manual_run(self):
        page = (CHECKOUT / "docs" / "python.md").read_text()
        blocks = re.findall("```python\n(.*?)```", page, re.DOTALL)
        self.assertGreater(len(blocks), 4)
        self.query(sqlguard.SCHEMA)
        self.query("CREATE TABLE visits (name, seconds)")
        finished = []
        names = {
            "phonond": phonond, "orders": ["order"], "store": lambda order, fence: None,
            "finish": finished.append, "work": lambda: asyncio.sleep(0), "connect": self.connect,
        }
        for block in blocks:
            block = block.replace("localhost:6379", nodes()[0])
            code = compile(block, "docs/python.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
            if code.co_flags & inspect.CO_COROUTINE:
                asyncio.run(eval(code, {**names}))
            else:
                exec(code, names)
        names["process"].close()
        self.assertEqual([done.resource for done in finished], ["User.7"])
        self.assertEqual(self.query("SELECT seconds FROM visits"), [(12,), (45,), (90,)])
