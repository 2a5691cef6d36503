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
import uuid
from collections import Counter
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Callable

import confluent_kafka
import psycopg
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import phonond

from .databases import start_postgres
from .harness import CHECKOUT, PACKAGE, PHONOND, TIMEOUT, Case, code_blocks, nodes, until

EXAMPLES = CHECKOUT / "docs/examples"


def run(program: str, db: Any, **options: Any) -> str:
    """Runs a program whose DSN is that of db, and returns what it prints."""
    env = {**os.environ, "PYTHONPATH": str(PACKAGE), "DSN": db.info.dsn}
    return str(subprocess.check_output([sys.executable, "-c", program], timeout=TIMEOUT, text=True, env=env, **options))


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

    def first_example(self, page: str, name: str, unique_name: str) -> tuple[Any, str]:
        """Returns a database with the tables of a page's first example, and its program for the test's cluster."""
        db = psycopg.connect(**start_postgres(self), autocommit=True)
        self.addCleanup(db.close)
        db.execute(code_blocks(page, "sql")[0])
        program = code_blocks(page)[0]
        self.assertIn(name, program)
        return db, program.replace("localhost:6379", nodes()[0]).replace(name, unique_name)

    def run_counter(self, page: str, **env: str) -> str:
        """Runs a page's program that counts a log, and returns what it prints."""
        [block] = [block for block in code_blocks(page) if "read_log" in block]
        block = re.sub(r'redis://[^"]+', "redis://" + nodes()[0], block).replace('"views", {', f'"{self.name}", {{')
        env = {**os.environ, "PYTHONUTF8": "1", "PYTHONPATH": str(PACKAGE), **env}
        output = subprocess.check_output([sys.executable, "-c", block], cwd=self.directory, timeout=TIMEOUT, env=env)
        return output.decode()

    def test_counter_in_the_readme_counts_each_line_once(self) -> None:
        self.assertEqual(self.run_counter("README.md"), "{'n': 2}\n[('/a', 2), ('/b', 1)]\n")
        (self.directory / "pages.log").rename(self.directory / "pages.log.1")
        (self.directory / "pages.log").write_text("/c\n")
        self.run_counter("README.md")
        self.assertEqual(self.query("SELECT * FROM views ORDER BY page"), [("/a", 4), ("/b", 2), ("/c", 1)])

    def test_last_worker_in_the_readme_stores_the_sum(self) -> None:
        [block] = [block for block in code_blocks("README.md") if "Update" in block]
        stored: list[Any] = []
        exec(block.replace("localhost:6379", nodes()[0]),
             {"__name__": "readme", "print": lambda *record: stored.append(record)})
        self.assertEqual(stored, [("ann", {"n": 3})])

    def test_override_for_phonon_stores_a_record_once(self) -> None:
        [block] = code_blocks("docs/use/port-phonon.md")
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
            db.execute((EXAMPLES / "schema.sql").read_text())
            log = "/a\n/b\n/a\n/é\n".encode()
            for written in log[:-2], log:  # the first run ends within a character
                (self.directory / "access.log").write_bytes(written)
                self.assertEqual(self.run_counter("docs/use/aggregators.md", DSN=db.info.dsn), "{'n': 2}\n")
            rows = db.execute("SELECT * FROM views ORDER BY page").fetchall()
            self.assertEqual(rows, [("/a", 2), ("/b", 1), ("/é", 1)])

    def test_meter_in_the_manual_stops_at_its_quota(self) -> None:
        db, program = self.first_example("docs/use/aggregators.md", '"usage", {', f'"{self.name}", {{')
        self.assertEqual(run(program, db), program.rpartition("# ")[2])
        self.assertEqual(db.execute("SELECT calls, cost::text FROM usage").fetchall(), [(3, "0.001200")])

    def test_meter_for_django_fills_the_table_of_its_model(self) -> None:
        login = start_postgres(self)
        database = {
            "ENGINE": "django.db.backends.postgresql", "HOST": login["host"], "USER": "postgres", "NAME": "postgres"}
        [rules] = re.findall("`(on >PASSWORD .*?)`", (CHECKOUT / "docs/use/django.md").read_text())
        self.client.execute("ACL", "SETUSER", self.name, *rules.replace("usage", self.name).split())
        self.addCleanup(self.client.execute, "ACL", "DELUSER", self.name)
        settings = {"SECRET_KEY": "test", "USE_TZ": True, "INSTALLED_APPS": ["billing"],
                    "DEFAULT_AUTO_FIELD": "django.db.models.BigAutoField", "DATABASES": {"default": database},
                    "PHONOND": {"hosts": f"redis://{nodes()[0]}", "username": self.name, "password": "PASSWORD"}}
        models, meter, tests = code_blocks("docs/use/django.md")
        (self.directory / "billing").mkdir()
        for name, text in (("settings", f"globals().update({settings})"), ("billing/__init__", ""),
                           ("billing/models", models), ("billing/meter", meter.replace('"usage"', repr(self.name))),
                           ("billing/tests", tests.replace("localhost:6379", f"{nodes()[0]}/2"))):
            (self.directory / f"{name}.py").write_text(text)

        def manage(*args: str) -> str:
            return subprocess.check_output(
                [sys.executable, "-m", "django", *args, "--settings=settings", "-v0"], cwd=self.directory,
                timeout=TIMEOUT, text=True, env={**os.environ, "PYTHONPATH": str(PACKAGE)})

        manage("makemigrations", "billing")
        manage("migrate")
        manage("test", "billing.tests.MeterTest")  # it must leave the real table and its guard alone
        calls = [int(manage("shell", "-c", "from billing.meter import *; print(count_call('acme'))")) for _ in range(2)]
        with psycopg.connect(**login) as db:
            rows = db.execute("SELECT calls, cost::text FROM billing_usage").fetchall()
            hours = db.execute("SELECT DISTINCT date_trunc('hour', hour) FROM billing_usage").fetchall()
        same_hour, next_hour = ([1, 2], [(2, "0.000800")]), ([1, 1], [(1, "0.000400")] * 2)
        self.assertEqual((calls, rows), same_hour if len(hours) == 1 else next_hour)

    def test_worker_in_the_manual_keeps_the_longest_visits(self) -> None:
        db, program = self.first_example("docs/use/references.md", 'collection="visits"', f'collection="{self.name}"')
        for want in [90, 45, 12], [90, 90, 45]:
            run(program, db)
            self.assertEqual(db.execute("SELECT * FROM visits").fetchall(), [("ann", want)])

    def test_reporter_in_the_manual_is_fenced_off_by_a_later_token(self) -> None:
        db, program = self.first_example("docs/use/locks.md", "jobs:report", self.name)
        run(program, db)
        self.assertEqual(db.execute("SELECT summary, fence > 0 FROM report").fetchall(), [("all is well", True)])

        db.execute("UPDATE report SET summary = 'later', fence = 2 * fence")
        with self.assertRaises(subprocess.CalledProcessError) as failure:
            run(program, db, stderr=subprocess.PIPE)
        self.assertIn("LostError: a later holder", failure.exception.stderr)
        self.assertEqual(db.execute("SELECT summary FROM report").fetchall(), [("later",)])

    def test_loop_in_the_manual_counts_each_line_of_a_rotated_log_once(self) -> None:
        [block] = code_blocks("docs/use/logs.md")
        log = self.directory / "access.log"
        totals: Counter[str] = Counter()
        with phonond.Aggregator(self.name, {"n": "sum"}, client=self.app,
                                store=lambda _, rows: totals.update({r["key"]: r["n"] for r in rows})) as views:
            for page, lines in ("/monday", 1000), ("/tuesday", 1200):
                log.write_text(f"{page}\n" * lines)
                exec(block.replace("access.log", str(log)), {"views": views})
                log.rename(f"{log}.1")
        self.assertEqual(totals, {"/monday": 1000, "/tuesday": 1200})

    def test_examples_in_the_manual_run(self):
        blocks = code_blocks("docs/use/python.md") + code_blocks("docs/reference/python.md")
        blocks = [block for block in blocks if "pytest" not in block]
        self.assertGreater(len(blocks), 4)
        finished = []
        names = {
            "phonond": phonond, "orders": ["order"], "store": lambda order, fence: None,
            "finish": finished.append, "work": lambda: asyncio.sleep(0),
        }
        for block in blocks:
            block = block.replace("localhost:6379", nodes()[0])
            code = compile(block, "python.md", "exec", ast.PyCF_ALLOW_TOP_LEVEL_AWAIT)
            if code.co_flags & inspect.CO_COROUTINE:
                asyncio.run(eval(code, {**names}))
            else:
                exec(code, names)
        names["process"].close()
        self.assertEqual([done.resource for done in finished], ["User.7"])

    def test_fixture_in_the_manual_starts_a_cluster(self) -> None:
        [block] = [block for block in code_blocks("docs/use/python.md") if "pytest" in block]
        test = "def test_it(process):\n  with process.lock('a'):\n    assert process.client.exists('a')"
        (self.directory / "test_mine.py").write_text(block + test)
        subprocess.run([sys.executable, "-m", "pytest", "-q"], cwd=self.directory, check=True, timeout=TIMEOUT,
                       env={**os.environ, "PYTHONPATH": str(PACKAGE), "PATH": str(PHONOND.parent)})

    def test_example_in_the_readme_of_the_package_takes_a_lock(self) -> None:
        [block] = code_blocks("client/python/README.md")
        tokens = []
        exec(block.replace("localhost:6379", nodes()[0]), {"print": lambda _, token: tokens.append(token)})
        self.assertGreater(tokens[0], 0)

    def test_examples_with_plain_redis_py_take_the_lock(self) -> None:
        down = socket.socket()  # refuses connections, because it does not listen
        self.addCleanup(down.close)
        down.bind(("127.0.0.1", 0))

        def dial(host: str = "localhost", **options: Any) -> Any:
            host, port = down.getsockname() if host == "use1-a.example.com" else nodes()[0].rsplit(":", 1)
            connection = redis.Redis(host, int(port), db=1, **options)
            self.addCleanup(connection.close)
            return connection

        with_session, with_failover = code_blocks("docs/use/redis-locks.md")
        for block in with_session, with_failover:
            names: dict[str, Any] = {
                "redis": SimpleNamespace(**{**vars(redis), "Redis": dial}),
                "itertools": itertools, "uuid": uuid, "Retry": Retry, "NoBackoff": NoBackoff,
            }
            exec(block.replace("import.lock", self.name), names)
            self.assertEqual(dial().execute_command("LOCK.RELEASE", self.name, names["token"]), 0)


class Consumer:
    """A process of kafka_consumer.py, which also prints the number of partitions in each assignment."""

    def __init__(self, aggregator: str, broker: str, dsn: str) -> None:
        program = (EXAMPLES / "python/kafka_consumer.py").read_text().replace('("views",', f'("{aggregator}",')
        program = program.replace(".assign(partitions)", ".assign(partitions); print(len(partitions), flush=True)")
        self._output = tempfile.NamedTemporaryFile()
        # The mock cluster takes 3 s to form a group, which the session has to outlast.
        self.process = subprocess.Popen(
            [sys.executable, "-c", program, f"bootstrap.servers={broker}", "session.timeout.ms=3500",
             "heartbeat.interval.ms=100", "auto.commit.interval.ms=10", "fetch.wait.max.ms=10"], stdout=self._output,
            env={**os.environ, "PYTHONPATH": str(PACKAGE), "NODES": ",".join(nodes()), "DSN": dsn})

    def partitions(self) -> int:
        return int(["0", *Path(self._output.name).read_text().split()][-1])

    def end(self) -> None:
        self.process.kill()
        self.process.wait()
        self._output.close()


class KafkaExampleTest(Case):
    """Runs kafka_consumer.py against the mock cluster of librdkafka, whose topics have four partitions."""

    def setUp(self) -> None:
        super().setUp()
        self.producer = confluent_kafka.Producer({"test.mock.num.brokers": 1, "log_level": 0})
        [broker] = self.producer.list_topics("clicks", timeout=TIMEOUT).brokers.values()
        self.broker = f"{broker.host}:{broker.port}"
        self.db = psycopg.connect(**start_postgres(self), autocommit=True)
        self.addCleanup(self.db.close)
        self.db.execute((EXAMPLES / "schema.sql").read_text())
        self.cluster = phonond.Client(nodes(), db=0)
        self.addCleanup(self.cluster.close)
        self.clicks: Counter[str] = Counter()

    def start_consumer(self) -> Consumer:
        consumer = Consumer(self.name, self.broker, self.db.info.dsn)
        self.addCleanup(consumer.end)
        return consumer

    def click(self) -> None:
        for partition in range(4):
            self.producer.produce("clicks", f"/{partition}", partition=partition)
            self.clicks[f"/{partition}"] += 1
        self.assertEqual(self.producer.flush(TIMEOUT), 0)

    def positions(self) -> list[int]:
        try:
            return [int(self.cluster.execute("AGG.POSITION", self.name, f"clicks/{i}") or -1) for i in range(4)]
        except redis.ResponseError:  # no consumer has declared the aggregator, or confirmed its positions
            return [-1]

    def click_until(self, condition: Callable[[], object], what: str) -> None:
        def check() -> object:
            self.click()
            return condition()
        until(check, what)

    def click_until_counted(self) -> None:
        newest = self.clicks["/0"]
        self.click_until(lambda: min(self.positions()) >= newest, "clicks in all partitions to count")

    def click_until_assigned(self, partitions: int, *consumers: Consumer) -> None:
        self.click_until(lambda: all(each.partitions() == partitions for each in consumers), "a rebalance")
        self.click_until_counted()

    def committed_ahead(self) -> Callable[[], bool]:
        """Returns a check that Kafka has committed the offsets of clicks that are not counted, in all partitions."""
        observer = confluent_kafka.Consumer({"bootstrap.servers": self.broker, "group.id": "views"})
        self.addCleanup(observer.close)
        partitions = [confluent_kafka.TopicPartition("clicks", i) for i in range(4)]
        return lambda: all(each.offset > counted + 1
                           for each, counted in zip(observer.committed(partitions, TIMEOUT), self.positions()))

    def test_clicks_count_once_through_rebalances_a_kill_and_a_lost_source(self) -> None:
        first = self.start_consumer()
        self.click_until_assigned(4, first)
        second = self.start_consumer()
        self.click_until_assigned(2, first, second)

        self.click_until(self.committed_ahead(), "Kafka's offsets to be ahead of the positions")
        first.process.kill()
        self.click_until_assigned(4, second)

        # A former owner of a partition is the first to count its next click.
        last = self.clicks["/0"] - 1
        until(lambda: self.positions() == [last] * 4, "all clicks to count")
        self.cluster.execute("AGG.ADD", self.name, "SOURCE", "clicks/0", last, last + 1, "FIELDS", 1, "n", "/0", 1)
        self.click()
        self.click()
        until(lambda: self.positions() == [last + 2] * 4, "the consumer to resume")

        second.process.terminate()
        self.assertEqual(second.process.wait(TIMEOUT), 0)
        self.assertEqual(dict(self.db.execute("SELECT * FROM views")), self.clicks)
