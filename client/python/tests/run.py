"""Runs the tests, and prints a line for each: run.py [-only PATTERN] [HOST:PORT ...]

The arguments are nodes of a cluster. Without them, the tests start one: see harness.py.
"""

import logging
import os
import sys
import time
import unittest
from pathlib import Path

here = Path(__file__).resolve().parent
sys.path.insert(0, str(here.parent))
arguments = sys.argv[1:]
pattern = None
if arguments[:1] == ["-only"]:
    pattern, arguments = arguments[1], arguments[2:]
if arguments:
    os.environ["PHONOND_NODES"] = " ".join(arguments)
for name in "phonond", "asyncio":
    logging.getLogger(name).setLevel(logging.CRITICAL)  # the tests provoke warnings on purpose


class Result(unittest.TextTestResult):
    def startTest(self, test):
        super().startTest(test)
        self._began = time.monotonic()

    def addSuccess(self, test):
        super().addSuccess(test)
        took = time.monotonic() - self._began
        print("ok", test._testMethodName[len("test_"):].replace("_", " "), f"({took:.1f} s)", flush=True)


loader = unittest.TestLoader()
if pattern:
    loader.testNamePatterns = [f"*{pattern}*"]
tests = loader.discover(str(here), top_level_dir=str(here.parent))
result = unittest.TextTestRunner(verbosity=0, resultclass=Result).run(tests)
sys.stdout.flush()
sys.exit(not result.wasSuccessful())
