"""Runs Debian's mypy and flake8."""

import subprocess
import unittest

from .harness import PACKAGE


class StyleTest(unittest.TestCase):
    def test_mypy_and_flake8_pass(self):
        for command in ["/usr/bin/mypy", "phonond"], ["/usr/bin/python3", "-m", "flake8", "."]:
            done = subprocess.run(command, cwd=PACKAGE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
            self.assertEqual(done.returncode, 0, done.stdout)
