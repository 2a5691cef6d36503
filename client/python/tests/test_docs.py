"""Runs the code examples in the README and docs/python.md."""

import ast
import asyncio
import inspect
import re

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
        example = (CHECKOUT / "docs" / "examples" / "python" / "aggregator.py").read_text()
        [quoted] = [block for block in blocks if "phonond.Update" in block]
        blocks.remove(quoted)  # the tests in docs/examples run it
        for part in quoted.split("\n\n\n"):
            self.assertIn(part, example)
        finished = []
        names = {
            "phonond": phonond, "orders": ["order"], "store": lambda order, fence: None,
            "finish": finished.append, "work": lambda: asyncio.sleep(0),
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
