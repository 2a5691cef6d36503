"""Checks the types that the manual's examples receive from the package."""

import os
import re
import subprocess
import sys
import tempfile
import textwrap
import unittest
from pathlib import Path

from .harness import CHECKOUT, PACKAGE, code_blocks

# Their examples are for other libraries, or need ones without types.
FOREIGN = "django.md", "phonon.md", "port-phonon.md", "redis-locks.md"

# What the fragments in the manual leave to the reader.
CONTEXT = """import phonond
process: phonond.Process
orders: list[str]
views: phonond.Aggregator[int]
def store(order: str, fence: int) -> None: ...
def finish(done: phonond.Completion) -> None: ...
async def work() -> None: ...
async def main() -> None:
"""

# An ignore that is not needed is an error, so these lines must be rejected.
COMMANDS = """import phonond, phonond.asyncio
client = phonond.Client("redis://localhost")
print(client.incr("n") + 1, int(client.get("n") or 0), client.hgetall("h").items(), client.persist("n"))
client.incr("n", "one")  # type: ignore[arg-type]
client.borrow  # type: ignore[attr-defined]
async def main(process: phonond.asyncio.Process) -> None:
    print((await process.reference("r")).generation, await phonond.asyncio.call(client.blpop, "k", 5))
    print(await phonond.asyncio.Aggregator("views", {"n": "sum"}).get("k"))
    process.lock("l", blocking_timout=1)  # type: ignore[call-arg]
"""

# Any that the package does not return: in the type of a class or a function, or from a database driver.
NOT_RECEIVED = re.compile(
    r'has type "?([tT]ype\[|Callable\[|def |overloaded|Connection\[|Cursor\[|[lL]ist\[Any\])'
    r'|^docs_use_locks_0.*ict\[str, Any\]')


class TypesTest(unittest.TestCase):
    def test_examples_pass_a_strict_check_and_receive_no_any(self) -> None:
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        programs = {"commands": COMMANDS}
        for page in CHECKOUT / "README.md", *CHECKOUT.glob("docs/**/*.md"):
            name = "_".join(page.relative_to(CHECKOUT).with_suffix("").parts)
            for n, block in enumerate(code_blocks(str(page))):
                if page.name not in FOREIGN and "pytest" not in block:  # the fixture gets Any from subprocess
                    whole = block.startswith("import ")
                    programs[f"{name}_{n}"] = block if whole else CONTEXT + textwrap.indent(block, "    ")
        self.assertGreater(len(programs), 10)
        for name, program in programs.items():
            (directory / f"{name.replace('-', '_')}.py").write_text(program)

        done = subprocess.run(
            [sys.executable, "-m", "mypy", "--config-file", PACKAGE / "pyproject.toml", "--disallow-any-expr",
             "--follow-imports=silent", "."],
            cwd=directory, env={**os.environ, "MYPYPATH": str(PACKAGE)}, text=True, capture_output=True)
        self.assertIn(f"{len(programs)} source files", done.stdout, done.stderr)
        errors = [line for line in done.stdout.splitlines() if ": error:" in line and not NOT_RECEIVED.search(line)]
        self.assertFalse(errors, "\n".join(errors))
