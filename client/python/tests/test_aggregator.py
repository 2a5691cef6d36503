"""Tests Aggregator with SQLite."""

import asyncio
import enum
import os
import signal
import sqlite3
import tempfile
import threading
import time
from collections import Counter
from contextlib import closing
from typing import Any, Dict, List
from unittest import mock

import aiosqlite
import phonond
import phonond.asyncio
from phonond._internal.aggregation import sender, writer
from phonond._internal.sessions import exits
from phonond._internal.transport import replies

from .harness import Case, Proxy, nodes, until

UPSERT = "INSERT INTO views VALUES (:key, :n) ON CONFLICT (page) DO UPDATE SET n = n + excluded.n"


class AggregatorCase(Case):
    def setUp(self) -> None:
        super().setUp()
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.path = os.path.join(directory.name, "views.db")
        self.sql("CREATE TABLE views (page PRIMARY KEY CHECK (page <> 'bad'), n INTEGER)")
        self.errors: List[Exception] = []
        self.writes: Counter[Any] = Counter()
        self.no_probe_delay = mock.patch.object(writer, "PROBE_DELAY", 0.0)
        self.no_probe_delay.start()
        self.addCleanup(self.no_probe_delay.stop)

    def connect(self) -> sqlite3.Connection:
        return sqlite3.connect(self.path, timeout=60)

    def sql(self, statement: str) -> List[Any]:
        with closing(self.connect()) as db, db:
            return db.execute(statement).fetchall()

    def totals(self) -> Dict[Any, int]:
        return dict(self.sql("SELECT * FROM views"))

    def store(self, cursor: Any, rows: List[Dict[str, Any]]) -> None:
        cursor.executemany(UPSERT, rows)
        self.writes.update(row["key"] for row in rows)

    def adder(self, fields: Any = None, **options: Any) -> phonond.Aggregator:
        options = {"client": self.app, "on_error": self.errors.append, **options}
        aggregator = phonond.Aggregator(self.name, fields or {"n": "sum"}, **options)
        self.addCleanup(exits.forget_aggregator, aggregator)
        return aggregator

    def storer(self, fields: Any = None, **options: Any) -> phonond.Aggregator:
        return self.adder(fields, **{"connect": self.connect, "store": self.store, "every": 3600, "ttl": 1, **options})

    def noted_refusal(self) -> str:
        """Returns the refusal that status shows."""
        return replies.text(replies.mapping(self.client.execute("AGG.INFO", self.name))["refusal"])

    def records(self, state: str) -> List[Dict[str, Any]]:
        rows = self.client.execute("REF.RECORDS", "PREFIX", self.name, "STATE", state)
        return [replies.mapping(row) for row in rows]


class AggregatorTest(AggregatorCase):
    def test_restarted_reader_counts_each_event_once_with_one_write(self) -> None:
        with self.adder() as views:
            self.assertIsNone(views.position("log"))
            for offset in range(5):
                views.add("home", {"n": 1}, source="log", position=offset)
        with self.storer() as views:
            for offset in range(8):
                views.add("home", {"n": 1}, source="log", position=offset)
                views.flush()
            self.assertEqual(views.position("log"), 7)
        self.assertEqual((self.totals(), self.writes), ({"home": 8}, {"home": 1}))
        self.assertEqual(len(self.sql("SELECT * FROM phonond_aggregators WHERE db >= 0")), 1)

    def test_keys_and_values_keep_their_types(self) -> None:
        class Page(str, enum.Enum):
            HOME = "home"
        keys: List[Any] = ["1", 1, b"1", "", "\0", "\0i1", "\ud800", b"\xff", -2 ** 70, "é" * 30_000, Page.HOME]
        stored: List[Any] = []
        fields = {"n": "sum", "low": "MIN", "high": "max", "who": "last"}
        with self.adder(fields, store=lambda _, rows: stored.extend(rows)) as views:
            for key in keys:
                views.add(key, {"n": 2 ** 53, "low": 0.5, "who": "old"})
                views.flush()
                views.add(key, {"n": 1, "low": 2, "high": None, "who": key if key != -2 ** 70 else 1.0})
        keys[-1] = "home"
        want = [{"key": key, "n": 2 ** 53 + 1, "low": 0.5, "high": None, "who": key if key != -2 ** 70 else 1.0}
                for key in keys]
        self.assertEqual(sorted(map(repr, stored)), sorted(map(repr, want)))

    def test_bad_input_raises_and_changes_nothing(self) -> None:
        with self.storer() as views:
            views.add("home", {"n": 1}, source="log", position=5)
            views.add("home", {"n": 1}, source="log", position=5)  # delivered again
            for key, values, position, error in [
                ("home", {"n": 1, "m": 1}, 6, "no field 'm'"),
                ("home", {"n": "1"}, 6, "not str"),
                ("home", {"n": True}, 6, "not bool"),
                ("home", {"n": float("nan")}, 6, "finite"),
                ("home", {"n": 2 ** 63}, 6, "64 bits"),
                ("home", 1, 6, "mapping"),
                (1.5, {"n": 1}, 6, "not float"),
                ("x" * 70_000, {"n": 1}, 6, "at most"),
                ("home", {"n": 1}, 4, "must increase"),
                ("news", {"n": 1}, 5, "add_many"),
                ("home", {"n": 1}, None, "not None"),
                ("home", {"n": 1}, "7-0", "another kind"),
            ]:
                with self.assertRaisesRegex((TypeError, ValueError), error):
                    views.add(key, values, source="log", position=position)  # type: ignore[arg-type]
            self.assertEqual(views.position("log"), 5)
            views.add_many([("home", {"n": 1}), ("news", {"n": 1})], source="log", position=6)
        self.assertEqual(self.totals(), {"home": 2, "news": 1})
        self.assertRaises(phonond.ClosedError, views.add, "home", {"n": 1})

    def test_other_operator_is_refused_and_a_new_field_waits_for_its_worker(self) -> None:
        old = self.storer(every=0.01)
        self.assertRaisesRegex(phonond.ConfigError, "operator sum, not max", self.adder, {"n": "max"})
        with self.adder({"n": "sum", "bytes": "sum"}) as new:
            new.add("home", {"n": 1, "bytes": 512})
        until(lambda: any("'bytes'" in str(error) for error in self.errors))
        self.assertRaises(phonond.PendingError, old.close)
        self.storer({"bytes": "sum", "n": "sum"}).close()
        self.assertEqual(self.totals(), {"home": 1})

    def test_second_reader_of_a_source_is_told_and_can_resume(self) -> None:
        with self.storer() as first, self.adder() as second:
            self.assertEqual((first.position("log"), second.position("log")), (None, None))
            for views, last in (first, "3-0"), (second, b"2-0"):
                views.add_many([("home", {"n": 3 if views is first else 2})], source="log", position=last)
                if views is first:
                    first.flush()
            self.assertRaisesRegex(phonond.SourceLostError, "at 3-0", second.flush)
            self.assertRaises(phonond.SourceLostError, second.add, "home", {"n": 1}, source="log", position="4-0")
            self.assertEqual(second.position("log"), "3-0")
            second.add("home", {"n": 1}, source="log", position="4-0")
        self.assertEqual(self.totals(), {"home": 4})

    def test_position_does_not_hide_lost_events(self) -> None:
        with self.adder() as first, self.adder() as second:
            second.position("log")
            first.add("home", {"n": 1}, source="log", position=1)
            first.flush()
            second.add("home", {"n": 1}, source="log", position=2)
            self.assertRaises(phonond.SourceLostError, second.position, "log")
            self.assertEqual(second.position("log"), 1)
            self.client.execute("AGG.FORGET", self.name, "log")
            self.assertRaises(phonond.SourceLostError, first.position, "log")
            self.assertIsNone(first.position("log"))

    def test_flush_outlasts_the_timeout_while_it_makes_progress(self) -> None:
        client = phonond.Client(nodes(), db=self.client.db, timeout=2, **self.login)
        self.addCleanup(client.close)
        with mock.patch.multiple(sender, BATCH_ROWS=1, PIPELINED_BATCHES=1):
            views = self.adder(client=client)
            pipeline = views._cluster.pipeline

            def slow(commands: Any) -> Any:
                time.sleep(0.2)
                return pipeline(commands)
            with mock.patch.object(views._cluster, "pipeline", slow):
                for key in range(15):
                    views.add(key, {"n": 1})
                views.close()
        self.storer().close()
        self.assertEqual(self.totals(), dict.fromkeys(range(15), 1))

    def test_concurrent_tasks_add_from_a_source_in_call_order(self) -> None:
        async def add() -> None:
            views = phonond.asyncio.Aggregator(self.name, {"n": "sum"}, client=self.app)
            await asyncio.gather(*[views.add("home", {"n": 1}, source="log", position=i) for i in range(200)])
            await views.close()
        asyncio.run(add())
        self.storer().close()
        self.assertEqual(self.totals(), {"home": 200})

    def test_plain_store_with_an_asynchronous_connection_loses_nothing(self) -> None:
        views = self.storer(
            connect=lambda: aiosqlite.connect(self.path), store=lambda cursor, _: cursor.execute("SELECT 1").close())
        views.add("home", {"n": 1})
        for _ in range(2):
            self.assertRaisesRegex(phonond.PendingError, "must be a coroutine function", views.close)
        self.storer().close()
        self.assertEqual(self.totals(), {"home": 1})

    def test_rejected_and_overflowing_rows_become_dead_letters_alone(self) -> None:
        with self.storer() as views:
            for key in "bad", 2 ** 64, *range(2500):
                views.add(key, {"n": 1})
            views.add("huge", {"n": 2 ** 63 - 1})
            views.add("huge", {"n": 1})
        self.assertEqual(self.totals(), {"huge": 1, **dict.fromkeys(range(2500), 1)})
        dead = {row["key"]: row for row in self.records("dead")}
        self.assertEqual(set(dead), {b"bad", b"huge", b"%d" % 2 ** 64})
        self.assertIn(b"CHECK constraint", dead[b"bad"]["error"])
        self.assertEqual({type(error) for error in self.errors}, {phonond.DeadLetterError})

    def test_missing_table_makes_no_dead_letters(self) -> None:
        self.sql("ALTER TABLE views RENAME TO away")
        views = self.storer()
        views.add("home", {"n": 1})
        self.assertRaisesRegex(phonond.PendingError, "no such table", views.close)
        self.sql("ALTER TABLE away RENAME TO views")
        self.storer().close()
        self.assertEqual((self.totals(), self.records("dead")), ({"home": 1}, []))

    def test_store_that_commits_neither_loses_nor_repeats_rows_silently(self) -> None:
        def store(cursor: Any, rows: List[Any]) -> None:
            self.store(cursor, rows)
            cursor.connection.commit()
        views = self.storer(store=store)
        views.add("home", {"n": 1})
        first_or_second_attempt = "must neither commit|store has committed"
        self.assertRaisesRegex(phonond.PendingError, first_or_second_attempt, views.close)
        self.assertRaisesRegex(phonond.PendingError, "partly stored", self.storer().close)
        self.assertEqual(self.totals(), {"home": 1})

    def test_close_claims_again_after_it_has_lost_its_session(self) -> None:
        def close(losses: int) -> None:
            def connect() -> sqlite3.Connection:
                nonlocal losses
                if views._storer._leaving and losses:
                    losses -= 1
                    self.client.execute("SESSION.CLOSE", views._storer._session.lease().id)
                return self.connect()
            views: Any = self.storer(connect=connect, ttl=30)
            views.add("home", {"n": 1})
            views.close()
        close(losses=2)
        self.assertEqual((self.totals(), self.writes), ({"home": 1}, {"home": 1}))
        self.assertRaisesRegex(phonond.PendingError, "NOCLAIM", close, losses=100)

    def test_hung_store_is_replaced(self) -> None:
        release, calls = threading.Event(), []
        self.addCleanup(release.set)

        def connect() -> sqlite3.Connection:
            calls.append(1)
            if len(calls) == 2:  # the first call only compares positions
                release.wait()
            return self.connect()
        with self.storer(connect=connect, every=0.05, store_timeout=1) as views:
            views.add("home", {"n": 1}, source="log", position=1)
            until(self.totals)
            release.set()
        self.assertEqual(self.totals(), {"home": 1})

    def test_store_without_connect_gets_the_same_keys_in_each_attempt(self) -> None:
        stored: Dict[str, List[Any]] = {}
        failures = [ConnectionError("the reply is lost")]

        def store(key: str, rows: List[Any]) -> None:
            if any(row["key"] == "bad" for row in rows):
                raise phonond.PermanentError("no")
            self.assertEqual(stored.setdefault(key, rows), rows)
            if failures:
                raise failures.pop()
        with self.adder(store=store, every=0.05) as views:
            views.add_many((key, {"n": 1}) for key in ("a", "bad", "c", "d"))
            until(lambda: self.records("dead"))
        self.assertEqual(sorted(row["key"] for rows in stored.values() for row in rows), ["a", "c", "d"])

    def test_store_without_connect_never_gets_rows_again_that_were_halved(self) -> None:
        stored: Dict[str, List[str]] = {}
        rejected = {"b"}

        def store(key: str, rows: List[Any]) -> None:
            if rejected and stored:  # the worker fails after "a", and the cause is mended before the next attempt
                rejected.clear()
                raise ConnectionError("the database is down")
            if any(row["key"] in rejected for row in rows):
                raise phonond.PermanentError("no")
            stored.setdefault(key, [row["key"] for row in rows])
        with self.adder() as views:
            views.add_many((key, {"n": 1}) for key in "abcd")
        with self.adder(store=store, every=0.05):
            until(lambda: any("d" in keys for keys in stored.values()))
        self.assertEqual(list(stored.values()), [["a"], ["b"], ["c", "d"]])

    def test_positions_come_from_the_database_after_the_cluster_has_lost_them(self) -> None:
        with self.storer() as views:
            views.add("home", {"n": 1}, source="log", position=1)
        self.client.execute("AGG.FORGET", self.name)
        with self.storer() as views:
            self.assertEqual(views.position("log"), 1)

    def test_unreachable_cluster_makes_add_raise_with_bounded_memory(self) -> None:
        proxy = Proxy(nodes()[0])
        self.addCleanup(proxy.close)
        client = phonond.Client(proxy.address, db=1, reply_timeout=0.5, timeout=1, **self.login)
        self.addCleanup(client.close)
        with mock.patch.multiple(sender, BATCH_ROWS=10, QUEUE_EVENTS=100):
            views, added = self.adder(client=client), 0
            proxy.hang()
            with self.assertRaises(phonond.BackPressureError):
                for added in range(1000):
                    views.add(added, {"n": 1})
            self.assertRaises(phonond.UnknownOutcomeError, views.flush)
            proxy.resume()
            views.close(timeout=60)
        self.storer().close()
        self.assertEqual(self.totals(), dict.fromkeys(range(added), 1))

    def test_batch_in_doubt_is_reported_and_not_repeated_once_its_writer_is_forgotten(self) -> None:
        with self.storer() as views:
            views.add("first", {"n": 1})
            views.flush()
            send = views._cluster.pipeline

            def lose_reply(commands: List[Any]) -> List[Any]:
                replies = send(commands)
                if commands[0][0] == "AGG.ADD" and self.client.delete(f"{self.name}.aggregator.writers{{{self.name}}}"):
                    return [phonond.UnknownOutcomeError("the reply is lost")]
                return replies
            with mock.patch.object(views._cluster, "pipeline", lose_reply):
                views.add("doubtful", {"n": 1})
                with self.assertRaisesRegex(phonond.UnknownOutcomeError, "1 rows .* are not sent again"):
                    views.flush()
            views.add("last", {"n": 1})
        self.assertEqual(self.totals(), {"first": 1, "doubtful": 1, "last": 1})
        self.assertIn("are not sent again", str(self.errors))

    def test_last_worker_stores_although_a_dead_one_is_still_registered(self) -> None:
        dead = self.program("aggregates", self.name, self.path, "wait")
        dead.expect("flushed")
        dead.end()
        self.storer().close()
        self.assertEqual(self.totals(), {"home": 1})

    def test_forked_children_and_exits_neither_lose_nor_repeat_events(self) -> None:
        self.assertEqual(self.program("aggregates", self.name, self.path, "fork").wait(), 0)
        self.assertEqual(self.totals(), {"home": 2, "child": 3})

    def test_signal_handler_can_close_in_the_middle_of_an_add(self) -> None:
        program = self.program("aggregates", self.name, self.path, "spin")
        program.expect("flushed")
        program.signal(signal.SIGTERM)
        self.assertEqual(program.wait(), 0)
        with self.adder() as views:
            self.assertEqual(self.totals(), {"home": 1, "spin": views.position("log")})

    def test_asyncio_with_coroutines_and_with_plain_functions(self) -> None:
        async def run(**options: Any) -> None:
            async with phonond.asyncio.Aggregator(self.name, {"n": "sum"}, client=self.app, **options) as views:
                after = await views.position("log") or 0
                assert isinstance(after, int)
                await views.add("home", {"n": 1}, source="log", position=after + 1)
                await asyncio.gather(*(views.add(key, {"n": 1}) for key in ("home", "bad")))
                await views.flush()
        asyncio.run(run(connect=lambda: aiosqlite.connect(self.path),
                        store=lambda cursor, rows: cursor.executemany(UPSERT, rows)))
        asyncio.run(run(connect=self.connect, store=self.store))
        self.assertEqual((self.totals(), len(self.records("dead"))), ({"home": 4}, 1))
