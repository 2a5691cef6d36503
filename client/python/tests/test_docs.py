"""Runs the code examples in the README and docs/python.md."""

import ast
import asyncio
import inspect
import re
import sqlite3
from types import SimpleNamespace

import phonond

from .harness import CHECKOUT, Case, nodes


class DocsTest(Case):
    def test_example_in_the_readme_runs(self):
        [block] = re.findall("```python\n(.*?)```", (CHECKOUT / "README.md").read_text(), re.DOTALL)
        printed = []
        exec(block, {"__name__": "readme", "print": lambda *words: printed.append(words)})
        self.assertEqual(printed, [("store", "ann", 1)])

    def test_examples_in_the_manual_run(self):
        page = (CHECKOUT / "docs" / "python.md").read_text()
        blocks = re.findall("```python\n(.*?)```", page, re.DOTALL)
        self.assertGreater(len(blocks), 4)
        db = sqlite3.connect(":memory:", check_same_thread=False)
        db.execute("CREATE TABLE users (id, views, generation)")
        db.execute("INSERT INTO users VALUES ('ann', 0, 0)")
        finished = []
        names = {
            "phonond": phonond, "db": db, "orders": ["order"], "store": lambda order, fence: None,
            "finish": finished.append, "work": lambda: asyncio.sleep(0),
            "events": [SimpleNamespace(user="ann", page="home")] * 3,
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
        self.assertEqual(db.execute("SELECT views FROM users").fetchall(), [(3,)])
        db.close()
