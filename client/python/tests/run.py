"""Runs the tests, and prints a line for each."""

import argparse
import logging
import os
import re
import subprocess
import sys
import tempfile
import time
import traceback
import unittest
from pathlib import Path

import released

PACKAGE = Path(__file__).resolve().parent.parent

# Most tests wait more than they compute, so more workers than cores still help.
DEFAULT_JOBS = 3

# These tests interrupt the client at every instruction, which takes as long as all others together. They do not depend
# on the topology, so beside a given cluster, a second worker runs them on its own.
EXHAUSTIVE = re.compile(r"\.test_(interrupt_anywhere|flush_in_a_signal_handler)")


def flatten(suite):
    for each in suite:
        yield from flatten(each) if isinstance(each, unittest.TestSuite) else [each]


class Share(unittest.TestSuite):
    """The tests that this worker claims before any other, by creating a directory for each."""

    _cleanup = False  # it would remove tests by their position in the whole suite

    def __init__(self, tests, claims):
        super().__init__(tests)
        self._claims = claims

    def __iter__(self):
        for test in super().__iter__():
            try:
                (self._claims / test.id()).mkdir()
            except FileExistsError:
                continue
            yield test


class Result(unittest.TextTestResult):
    must_fail = {}  # a released.Failure by test id

    def startTest(self, test):
        super().startTest(test)
        self._began = time.monotonic()

    def addSuccess(self, test):
        if test.id() in self.must_fail:
            error = AssertionError("the test passes: remove it from released.py")
            return super().addFailure(test, (AssertionError, error, None))
        super().addSuccess(test)
        self._ok(test)

    def addError(self, test, error):
        if not self._expected(test, error):
            super().addError(test, error)

    def addFailure(self, test, error):
        if not self._expected(test, error):
            super().addFailure(test, error)

    def addSubTest(self, test, subtest, error):
        if error is None or not self._expected(test, error, subtest.id()):
            super().addSubTest(test, subtest, error)

    def _expected(self, test, error, subtest=""):
        failure = self.must_fail.get(test.id())
        if failure is None or not re.search(failure.error, subtest + "".join(traceback.format_exception(*error))):
            return False
        self._ok(test, f" fails as it must, because it {failure.reason}")
        return True

    def _ok(self, test, note=""):
        name = test._testMethodName[len("test_"):].replace("_", " ")
        sys.stdout.write(f"ok {name}{note} ({time.monotonic() - self._began:.1f} s)\n")  # whole, among other workers
        sys.stdout.flush()


def work(package, claims, pattern, must_fail, exhaustive=None):
    """Runs tests in this process until none is unclaimed. Returns whether they passed.

    Unless exhaustive is None, it selects either the tests in EXHAUSTIVE or the others.
    """
    sys.path.insert(0, str(package))
    for name in "phonond", "asyncio":
        logging.getLogger(name).setLevel(logging.CRITICAL)  # the tests provoke warnings on purpose
    loader = unittest.TestLoader()
    if pattern:
        loader.testNamePatterns = [f"*{pattern}*"]
    tests = list(flatten(loader.discover(str(package / "tests"), top_level_dir=str(package))))
    missing = set() if pattern else set(must_fail) - {test.id() for test in tests}
    if missing:
        print("released.py lists tests that were not found:", *sorted(missing), file=sys.stderr)
    Result.must_fail = must_fail
    tests = [test for test in tests if exhaustive in (None, bool(EXHAUSTIVE.search(test.id())))]
    result = unittest.TextTestRunner(verbosity=0, resultclass=Result).run(Share(tests, claims))
    return result.wasSuccessful() and not missing


def run(options, release=None):
    """Runs today's tests, or those of a release, in workers. Returns whether they passed.

    Each worker starts its own cluster, because it would take over the records of another's tests.
    """
    with tempfile.TemporaryDirectory(prefix="phonond-python-") as directory:
        claims, package = Path(directory, "claims"), PACKAGE
        claims.mkdir()
        if release is not None:
            print("the tests of release", release, flush=True)
            package = released.export(release, Path(directory))
        given = bool(os.environ.get("PHONOND_NODES"))
        jobs = 1 if given else options.jobs or (1 if options.only else DEFAULT_JOBS)
        splits = given and not options.only
        if jobs == 1 and release is None and not splits:
            return work(package, claims, options.only, {})
        command = [sys.executable, __file__, "-only", options.only, "-worker", package, claims, release or ""]
        workers = [subprocess.Popen(command + ["-exhaustive=0"] * splits) for _ in range(jobs)]
        if splits:
            workers.append(subprocess.Popen(command + ["-exhaustive=1"], env=dict(os.environ, PHONOND_NODES="")))
        try:
            failed = [worker for worker in workers if worker.wait() != 0]
        finally:
            for worker in workers:
                worker.wait()  # after Ctrl-C, which they get too, they stop their clusters
        count = len(list(claims.iterdir()))
    print(f"{count} tests: {'FAILED' if failed else 'passed'}", file=sys.stderr)
    return not failed


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("-only", default="", metavar="PATTERN", help="run the tests whose names contain this")
    parser.add_argument("-jobs", type=int, choices=range(1, 17), metavar="N", help="the number of worker processes")
    parser.add_argument("-released", nargs="*", choices=released.COMMITS, type=released.number, metavar="RELEASE",
                        help="run the tests of these releases, by default all, against today's package")
    parser.add_argument("-worker", nargs=3, help=argparse.SUPPRESS)
    parser.add_argument("-exhaustive", type=int, help=argparse.SUPPRESS)
    parser.add_argument("nodes", nargs="*", metavar="HOST:PORT", help="a cluster to use")
    options = parser.parse_args()
    if options.exhaustive:
        os.nice(10)  # the other suites have time limits
    if options.worker:
        package, claims, release = options.worker
        if release:
            released.start_cluster(Path(package))
        return work(Path(package), Path(claims), options.only, released.FAILURES.get(release, {}), options.exhaustive)
    if options.nodes:
        os.environ["PHONOND_NODES"] = " ".join(options.nodes)
    if options.released is None:
        return run(options)
    os.environ.setdefault("PHONOND", str(released.CHECKOUT / "bin" / "phonond"))
    return all([run(options, release) for release in options.released or released.COMMITS])


if __name__ == "__main__":
    sys.exit(not main())
