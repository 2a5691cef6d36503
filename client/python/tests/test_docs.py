"""Runs the Python and SQL examples in the READMEs and the manual."""

import ast
import asyncio
import inspect
import itertools
import os
import pickle
import re
import socket
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import psycopg
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import phonond
from phonond import sqlguard

from .databases import start_postgres
from .harness import CHECKOUT, PACKAGE, TIMEOUT, Case, nodes


def code_blocks(page: str, language: str = "python") -> list[str]:
    return re.findall(f"```{language}\n(.*?)```", (CHECKOUT / page).read_text(), re.DOTALL)


class OldUpdate:
    """Stands in for an Update of phonon 0.12, which needs Python 2. It holds a reference, and adds up numbers."""

    def __init__(self, client: Any, resource: str, n: int, stored: list[int]) -> None:
        nodelist, modified = f"phonon_{resource}.nodelist", f"phonon_{resource}.times_modified"
        process = SimpleNamespace(id=str(n), client=client, remove_from_registry=lambda resource: None)
        client.hset(nodelist, process.id, 0)
        self.n, self.resource_id = n, resource
        self.process = lambda: process
        self.is_expired = lambda: False
        self.cache = lambda: client.set(resource, pickle.dumps(self.n))
        self.execute = lambda: stored.append(self.n)
        self.ref = SimpleNamespace(
            lock=lambda block: client.lock(f"{resource}.lock", timeout=TIMEOUT), force_expiry=False,
            times_modified_key=modified, increment_times_modified=lambda: client.incr(modified),
            nodelist=SimpleNamespace(remove_node=lambda node: client.hdel(nodelist, node),
                                     remove_expired_nodes=lambda: None, count=lambda: client.hlen(nodelist)))

    def merge(self, n: int) -> None:
        self.n += n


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

    def count_growing_log(self, page: str, **env: str) -> None:
        [block] = [block for block in code_blocks(page) if "Aggregator" in block]
        block = block.replace("localhost:6379", nodes()[0]).replace('("views",', f'("{self.name}",')
        log = "/a\n/b\n/a\n/é\n".encode()
        for written in log[:-2], log:  # the first run ends within a character
            (self.directory / "access.log").write_bytes(written)
            subprocess.run([sys.executable, "-c", block], cwd=self.directory, check=True, timeout=TIMEOUT,
                           stdout=subprocess.DEVNULL,
                           env={**os.environ, "PYTHONUTF8": "1", "PYTHONPATH": str(PACKAGE), **env})

    def test_counter_in_the_readme_counts_each_line_once(self) -> None:
        self.count_growing_log("README.md")
        self.assertEqual(self.query("SELECT * FROM views ORDER BY page"), [("/a", 2), ("/b", 1), ("/é", 1)])

    def test_last_worker_in_the_readme_stores_the_sum(self) -> None:
        [block] = [block for block in code_blocks("README.md") if "Update" in block]
        stored: list[Any] = []
        exec(block.replace("localhost:6379", nodes()[0]),
             {"__name__": "readme", "print": lambda *record: stored.append(record)})
        self.assertEqual(stored, [("ann", {"n": 3})])

    def test_override_for_phonon_stores_a_record_once(self) -> None:
        [block] = code_blocks("docs/phonon.md")
        names: dict[str, Any] = {"pickle": pickle}
        exec(block, names)
        host, port = nodes()[0].rsplit(":", 1)
        with closing(redis.Redis(host, int(port), db=1)) as client:
            stored: list[int] = []
            updates = [OldUpdate(client, self.name, n, stored) for n in (1, 2, 4)]
            for update, want in zip(updates, ([], [], [7])):
                names["end_session"](update)
                self.assertEqual(stored, want)
            self.assertEqual(client.keys(f"*{self.name}*"), [])

    def test_counter_in_the_manual_counts_each_line_once(self) -> None:
        with psycopg.connect(**start_postgres(self), autocommit=True) as db:
            db.execute((CHECKOUT / "docs/examples/schema.sql").read_text())
            self.count_growing_log("docs/aggregators.md", DSN=db.info.dsn)
            rows = db.execute("SELECT * FROM views ORDER BY page").fetchall()
            self.assertEqual(rows, [("/a", 2), ("/b", 1), ("/é", 1)])

    def test_examples_in_the_manual_run(self):
        blocks = code_blocks("docs/python.md")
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

    def test_example_in_the_readme_of_the_package_takes_a_lock(self) -> None:
        [block] = code_blocks("client/python/README.md")
        tokens = []
        exec(block.replace("localhost:6379", nodes()[0]), {"print": lambda _, token: tokens.append(token)})
        self.assertGreater(tokens[0], 0)

    def test_fenced_update_ignores_an_older_token(self) -> None:
        [statement] = code_blocks("docs/locks.md", "sql")
        with closing(self.connect()) as db, db:
            db.execute("CREATE TABLE account AS SELECT 7 AS id, 0 AS balance, 0 AS fence")
            for balance, token in (10, 2), (20, 2), (30, 1):
                db.execute(statement, {"balance": balance, "token": token})
        self.assertEqual(self.query("SELECT balance, fence FROM account"), [(20, 2)])

    def test_examples_with_plain_redis_py_take_the_lock(self) -> None:
        down = socket.socket()  # refuses connections, because it does not listen
        self.addCleanup(down.close)
        down.bind(("127.0.0.1", 0))

        def dial(host: str = "localhost", **options: Any) -> Any:
            host, port = down.getsockname() if host == "use1-a.example.com" else nodes()[0].rsplit(":", 1)
            connection = redis.Redis(host, int(port), db=1, **options)
            self.addCleanup(connection.close)
            return connection

        with_session, with_failover = code_blocks("docs/locks.md")
        for block in with_session, with_failover:
            names: dict[str, Any] = {
                "redis": SimpleNamespace(**{**vars(redis), "Redis": dial}),
                "itertools": itertools, "Retry": Retry, "NoBackoff": NoBackoff,
            }
            exec(block.replace("import.lock", self.name), names)
            self.assertEqual(dial().execute_command("LOCK.RELEASE", self.name, names["token"]), 0)
