"""Tests of the package's metadata. They need no cluster."""

import re
import unittest

import redis

import phonond
from phonond.version import __version__

from .harness import CHECKOUT, PACKAGE

# Debian 12's version, with which these tests run in CI.
OLDEST_TESTED_REDIS_PY = "4.3.4"


def find(pattern: str, path: str) -> str:
    [found] = re.findall(pattern, (CHECKOUT / path).read_text(), re.DOTALL)
    return str(found)


class PackageTest(unittest.TestCase):
    def test_version_follows_the_last_release(self) -> None:
        last = find(r'const Last = "(.*?)"', "cmd/release/release.go")
        series, patch = last.rsplit(".", 1)
        allowed = [f"{series}.{int(patch) + 1}.dev0"]
        if not find(r"## Unreleased\n(.*?)(?<=\n)## ", "CHANGELOG.md").strip():  # this may be the release itself
            allowed.append(last)
        self.assertIn(__version__, allowed, "set __version__ as docs/develop/contributing.md describes")

    def test_package_has_its_version(self) -> None:
        self.assertEqual(phonond.__version__, __version__)

    def test_declared_minimum_of_redis_py_is_the_oldest_tested(self) -> None:
        declared = {
            find(r'"redis>=(.*?)"', "client/python/pyproject.toml"),
            find(r"python3-redis \(>= (.*?)\)", "scripts/package/python-control"),
            find(r"and redis-py ([\d.]+), or later", "docs/use/python.md")}
        self.assertEqual(declared, {OLDEST_TESTED_REDIS_PY})
        self.assertGreaterEqual(redis.VERSION, tuple(map(int, OLDEST_TESTED_REDIS_PY.split("."))))

    def test_metadata_has_no_license_form_that_a_supported_setuptools_rejects(self) -> None:
        self.assertNotRegex((PACKAGE / "pyproject.toml").read_text(), r"(?m)^license\b|License ::")
