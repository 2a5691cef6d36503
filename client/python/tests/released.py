"""The tests of the released packages, which stand for the programs that were written for them."""

import fcntl
import importlib
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Dict, NamedTuple

CHECKOUT = Path(__file__).resolve().parents[3]


class Failure(NamedTuple):
    """Why a released test cannot pass. Only a private name or an asserted fault is a reason."""

    reason: str
    error: str  # a regular expression for the subtest and traceback, so that any other failure is still reported


# The releases that have a Python package, and their commits.
COMMITS = {
    "0.2.1": "b77a793", "0.3.0": "8da3d6e7", "0.4.0": "ddc11231", "0.5.0": "45607898", "0.6.0": "d31f8470",
    "0.7.0": "8ca605e1",
}

OVERSIZED = {
    "tests.test_cache.CacheTest.test_oversized_payload_raises_and_keeps_the_update_cached": Failure(
        "asserts that two updates are never stored if they fit only one by one", r"TooLargeError not raised"),
}

# The tests of each release that must fail.
FAILURES: Dict[str, Dict[str, Failure]] = {
    "0.2.1": {
        "tests.test_reference.ReferenceTest.test_a_payload_waits_for_somebody_who_wants_it": Failure(
            "asserts that each release without a callback queues a completion, which piled up until 0.3.0",
            r"Lists differ: \[b'payload'\] != \[b'payload', None\]"),
    },
    "0.3.0": {
        "tests.test_cache.CacheTest.test_corrupt_record_raises_and_keeps_the_update_cached": Failure(
            "asserts that a corrupt record blocks its key, rather than becoming a dead letter",
            r"DeadLetterError: .* the record cannot be decoded"),
        "tests.test_cache.CacheTest.test_flush_stops_waiting_for_a_stuck_executor": Failure(
            "asserts that a flush succeeds although its record is not stored",
            r"PendingError: .* not stored yet"),
        **OVERSIZED,
    },
    "0.4.0": {
        "tests.test_jobs.JobsTest.test_record_whose_worker_has_crashed_is_claimed_and_executed_alone": Failure(
            "asserts that a killed worker's records are taken over one by one", r"timed out waiting for the takeover"),
        **OVERSIZED,
    },
    "0.5.0": {
        "tests.test_imports.LayoutTest.test_imports_have_no_cycle": Failure(
            "asserts that process imports update, which was an import cycle", r"KeyError: 'phonond.update'"),
    },
    "0.6.0": {
        "tests.test_aggregator_databases.DatabasesTest.test_mariadb": Failure(
            "asserts that a row without a partition becomes a dead letter", r"1\) != \({'ann': 1}, 2\)"),
        "tests.test_aggregator_table.MariadbTest.test_table": Failure(
            "asserts that a table with another unique key is refused", r"(?s)n BIGINT UNIQUE.*ConfigError not raised"),
    },
    "0.7.0": {},
}

# Imports of private names that are gone, and their replacements. A failed import would hide all tests of its module.
IMPORTS = {
    "from phonond.completion import MOST_LEFT\n": "MOST_LEFT = 100\n",
}


def number(name: str) -> str:
    """Returns the number of a release that is named by its number or its commit."""
    return next((release for release, commit in COMMITS.items() if commit == name), name)


class MissingHistoryError(Exception):
    """The checkout lacks the commit of a release."""


def extract(release: str, directory: Path, *paths: str) -> None:
    """Writes files of a release, by default all, into a directory."""
    command = ["git", "archive", COMMITS[release], *paths]
    try:
        archive = subprocess.run(command, cwd=CHECKOUT, capture_output=True, check=True).stdout
    except (OSError, subprocess.CalledProcessError) as error:
        raise MissingHistoryError(
            f"cannot read release {release} from git history, so its tests did not run: use a full clone, or run "
            f"git fetch --unshallow\n{getattr(error, 'stderr', b'').decode().strip() or error}") from error
    subprocess.run(["tar", "-x", "-C", directory], input=archive, check=True)


def export(release: str, directory: Path) -> Path:
    """Writes a release with today's package in place of its own, and returns its client/python directory."""
    try:
        extract(release, directory)  # its tests also read its manual, its changelog and its Go sources
    except MissingHistoryError as error:
        sys.exit(str(error))
    package = directory / "client" / "python"
    (package / "tests" / "test_style.py").unlink()  # it runs the linters, not the package
    (package / "tests" / "test_package.py").unlink(missing_ok=True)  # it checks the metadata of its own checkout
    for path in package.glob("tests/**/*.py"):
        lines = path.read_text().splitlines(keepends=True)
        path.write_text("".join(IMPORTS.get(line, line) for line in lines))
    shutil.rmtree(package / "phonond")
    shutil.copytree(CHECKOUT / "client" / "python" / "phonond", package / "phonond")
    return package


def start_cluster(package: Path) -> None:
    """Starts a worker's cluster for an exported release. Workers take turns, because old harnesses reserve no ports."""
    sys.path.insert(0, str(package))
    with open(package / "tests" / "harness.py") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        importlib.import_module("tests.harness").nodes()
