"""Tests app.py with its own cluster and database. With phonond on the PATH, run "python3 -m unittest" here."""

import glob
import json
import os
import random
import shutil
import subprocess
import tempfile
import types
import unittest
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any
from unittest import mock

import psycopg

NOON = datetime(2030, 1, 1, 12, tzinfo=timezone.utc)


def start_phonond() -> str:
    """Returns the address of a new cluster, which keeps its data in memory."""
    for _ in range(5):  # it exits if one of its ports is in use
        port = random.randrange(10000, 12000)
        dev = unittest.enterModuleContext(subprocess.Popen(
            ["phonond", "dev", "--topology", "test=1", "--port", str(port)],
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True))
        unittest.addModuleCleanup(dev.terminate)
        if any(line.startswith("ready") for line in dev.stdout or ()):
            return f"127.0.0.1:{port}"
    raise RuntimeError("phonond dev does not start")


def start_postgres() -> str:
    """Returns the DSN of a new server, which listens on a socket in a temporary directory."""
    directory = unittest.enterModuleContext(tempfile.TemporaryDirectory())
    program = shutil.which("pg_ctl") or max(glob.glob("/usr/lib/postgresql/*/bin/pg_ctl"))
    user = "postgres" if os.geteuid() == 0 else None  # it refuses to run as root
    if user:
        shutil.chown(directory, user)

    def pg_ctl(*args: str) -> None:
        subprocess.run([program, "--silent", "--pgdata", "data", *args], cwd=directory, user=user, check=True)
    pg_ctl("init", "--options", "--auth trust --username postgres --encoding UTF8 --no-sync")
    pg_ctl("start", "--log", "log", "--options", f"-h '' -k {directory} -F")
    unittest.addModuleCleanup(pg_ctl, "stop", "--mode", "immediate")
    return f"host={directory} user=postgres"


def query(statement: str, *parameters: object) -> list[Any]:
    with psycopg.connect(os.environ["DSN"]) as db:
        cursor = db.execute(statement, parameters)
        return cursor.fetchall() if cursor.description else []


def setUpModule() -> None:
    os.environ.update(NODES=start_phonond(), DSN=start_postgres(), QUOTA="3")
    query(Path(__file__).with_name("schema.sql").read_text())


class Worker:
    """A copy of the application with its own aggregator, as in each process of a web server."""

    def __init__(self, test: unittest.TestCase) -> None:
        self.app = types.ModuleType("app")
        source = Path(__file__).with_name("app.py")
        exec(compile(source.read_text(), source, "exec"), vars(self.app))
        test.addCleanup(self.app.usage.close)

    def request(self, customer: str, path: str = "/", at: datetime = NOON) -> tuple[int, Any]:
        start_response = mock.Mock()
        with mock.patch.object(self.app, "now", return_value=at):
            [body] = self.app.application({"PATH_INFO": path, "HTTP_X_CUSTOMER": customer}, start_response)
        return int(start_response.call_args.args[0][:3]), json.loads(body)


class MeteringTest(unittest.TestCase):
    def test_workers_share_the_quota_of_a_customer_and_hour(self) -> None:
        first, second = Worker(self), Worker(self)
        for worker, remaining in (first, 2), (second, 1), (first, 0):
            self.assertEqual(worker.request("ann"), (200, {"remaining": remaining}))
        self.assertEqual(second.request("ann", at=NOON + timedelta(minutes=59))[0], 429)
        self.assertEqual(second.request("ann", "/usage"), (200, {"calls": 3, "cost": "0.001200"}))
        self.assertEqual(second.request("ann", at=NOON + timedelta(hours=1)), (200, {"remaining": 2}))
        self.assertEqual(second.request("bob"), (200, {"remaining": 2}))

    def test_usage_reaches_the_table_and_counts_after_a_restart(self) -> None:
        worker = Worker(self)
        worker.request("o'neill")
        worker.request("o'neill")
        worker.app.usage.close()  # the last worker stores without waiting for the interval
        self.assertEqual(query("SELECT hour, calls, cost FROM usage WHERE customer = %s", "o'neill"),
                         [(NOON, 2, Decimal("0.0008"))])
        worker = Worker(self)
        self.assertEqual(worker.request("o'neill"), (200, {"remaining": 0}))
        self.assertEqual(worker.request("o'neill")[0], 429)

    def test_call_without_a_customer_is_refused(self) -> None:
        self.assertEqual(Worker(self).request("")[0], 400)

    def test_call_that_cannot_be_metered_is_refused(self) -> None:
        worker = Worker(self)
        query("ALTER TABLE usage RENAME TO hidden")
        self.addCleanup(query, "ALTER TABLE hidden RENAME TO usage")
        with self.assertLogs(level="ERROR"):
            self.assertEqual(worker.request("cy")[0], 503)
