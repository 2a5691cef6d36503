"""Tests that an aggregator says so when its database, its cluster or a source is not where it was left."""

import asyncio
import logging
import os
import shutil
import socket
import sqlite3
import threading
import time
from contextlib import nullcontext
from typing import Any, List
from unittest import mock

import phonond
import phonond.asyncio
from phonond._internal.aggregation import sources, storer

from .harness import TIMEOUT, Proxy, nodes, until
from .test_aggregator import AggregatorCase


class LossCase(AggregatorCase):
    def setUp(self) -> None:
        super().setUp()
        self.warnings: List[str] = []
        patch = mock.patch.object(logging.getLogger("phonond"), "warning", self.note_warning)
        patch.start()
        self.addCleanup(patch.stop)

    def note_warning(self, text: str, *args: Any) -> None:
        if self.name in text % args:
            self.warnings.append(text % args)

    def read(self, views: phonond.Aggregator, end: int, start: int = 0) -> None:
        for number in range(start, end):
            views.add("home", {"n": 1}, source="log", position=number)

    def count(self, end: int) -> None:
        with self.storer() as views:
            self.read(views, end)

    def roll_database_back(self) -> None:
        """Leaves 10 events in the database, after the cluster has stored 20."""
        self.count(10)
        shutil.copy(self.path, self.path + ".backup")
        self.count(20)
        shutil.copy(self.path + ".backup", self.path)


class GuardTest(LossCase):
    def test_database_that_is_behind_stops_the_storing_until_a_replay(self) -> None:
        self.roll_database_back()
        self.assertRaisesRegex(phonond.MismatchError, "is behind.*phononctl", self.count, 30)
        self.assertEqual(self.totals(), {"home": 10})
        self.assertTrue(self.records("backoff")[0]["error"].startswith(b"MISMATCH"))
        self.client.execute("AGG.RESOLVE", self.name, "REPLAY")
        self.count(30)
        self.assertEqual(self.totals(), {"home": 30})

    def test_running_worker_reports_a_mismatch_and_goes_on_once_it_is_accepted(self) -> None:
        self.roll_database_back()
        with self.storer(every=0.05) as views:
            self.read(views, 30)
            views.flush()
            self.assertIsInstance(until(lambda: self.errors)[0], phonond.MismatchError)
            self.client.execute("AGG.RESOLVE", self.name, "ACCEPT")
        self.assertEqual(self.totals(), {"home": 20})

    def test_guard_of_another_cluster_is_a_mismatch(self) -> None:
        self.count(10)
        self.sql("UPDATE phonond_aggregators SET generation = generation + (1 << 50) WHERE db >= 0")
        self.assertRaisesRegex(phonond.MismatchError, "another cluster", self.count, 20)
        self.assertEqual(self.totals(), {"home": 10})

    def test_source_that_a_new_aggregator_has_read_again_is_a_mismatch(self) -> None:
        self.count(10)
        self.client.execute("AGG.FORGET", self.name)
        with self.adder() as views:
            self.read(views, 10)
        self.assertRaisesRegex(phonond.MismatchError, "read from its start", self.storer().close)
        self.assertEqual(self.totals(), {"home": 10})

    def test_worker_without_rows_notices_a_mismatch(self) -> None:
        async def run() -> None:
            async with phonond.asyncio.Aggregator(
                self.name, {"n": "sum"}, client=self.app, connect=self.connect, store=self.store,
            ):
                pass
        self.roll_database_back()
        self.assertRaises(phonond.MismatchError, asyncio.run, run())

    def test_missing_guard_is_a_mismatch_whose_command_quotes_the_name(self) -> None:
        self.name += " page $views"
        self.count(10)
        self.sql("DROP TABLE phonond_aggregators")
        with self.assertRaises(phonond.MismatchError) as raised:
            self.count(20)
        self.assertIn(f"phononctl records resolve '{self.name}'", str(raised.exception))
        self.assertEqual(self.totals(), {"home": 10})
        self.client.execute("AGG.RESOLVE", self.name, "ACCEPT")
        self.count(20)
        self.assertEqual(self.totals(), {"home": 20})

    def test_start_check_that_fails_or_hangs_is_only_a_warning(self) -> None:
        self.count(1)
        release = threading.Event()
        self.addCleanup(release.set)
        self.storer(connect=lambda: sqlite3.connect(self.path + "/nowhere")).close()
        with mock.patch.object(storer, "CHECK_TIME", 0.1):
            self.storer(connect=release.wait, store_timeout=10 * TIMEOUT).close(TIMEOUT)
        self.assertEqual(self.errors, [])
        failed, hung = self.warnings
        self.assertRegex(failed, "could not be compared.*unable to open")
        self.assertRegex(hung, "could not be compared.*in time")


class SourcesTest(LossCase):
    def delete_aggregator(self) -> None:
        self.client.delete(*self.client.keys(f"*{self.name}*"))

    def test_idle_reader_is_told_of_a_replay(self) -> None:
        self.count(10)
        with self.storer() as views:
            self.read(views, 20)
            views.flush()
            self.client.execute("AGG.RESOLVE", self.name, "REPLAY")
            self.assertRaisesRegex(phonond.SourceLostError, "at 9, not at 19", views.flush)
            self.assertEqual(views.position("log"), 9)
            self.read(views, 20, start=10)
        self.assertEqual(self.totals(), {"home": 20})

    def test_close_tells_of_flushed_events_that_the_cluster_has_lost(self) -> None:
        self.count(10)
        views = self.storer()
        self.read(views, 20)
        views.flush()
        self.delete_aggregator()
        self.assertRaisesRegex(phonond.SourceLostError, "at 9, not at 19", views.close)

    def test_flushed_reader_does_not_wait_for_a_cluster_that_hangs(self) -> None:
        self.count(1)
        proxy = Proxy(nodes()[0])
        self.addCleanup(proxy.close)
        client = phonond.Client(proxy.address, db=1, connect_timeout=TIMEOUT, reply_timeout=TIMEOUT, timeout=TIMEOUT)
        self.addCleanup(client.close)
        self.addCleanup(proxy.resume)
        began = time.monotonic()
        with mock.patch.object(sources, "CONTACT_TIME", 0.1), self.adder(client=client) as views:
            self.read(views, 2)
            views.position("log")
            proxy.hang()
            views.flush()
        self.assertLess(time.monotonic() - began, TIMEOUT / 2)
        [warning] = self.warnings
        self.assertIn("deleted or replayed", warning)

    def test_loss_of_stored_events_is_no_error(self) -> None:
        self.count(10)
        with self.storer() as views:
            self.read(views, 10)
            self.delete_aggregator()
            views.flush()
        self.assertEqual(self.totals(), {"home": 10})

    def test_reader_that_goes_back_is_told_to_ask_for_the_position(self) -> None:
        with self.adder() as views:
            self.read(views, 10)
            self.assertRaisesRegex(ValueError, "rebalance, call position first$", self.read, views, 6, start=5)

    def test_consumers_of_a_group_under_one_source_are_warned(self) -> None:
        with self.adder() as first, self.adder() as second:
            second.add("home", {"n": 1}, source="log", position="1-0")
            second.flush()
            first.position("log")
            first.add("home", {"n": 1}, source="log", position="4-0")
            first.flush()
            second.add("home", {"n": 1}, source="log", position="2-0")
            self.assertRaisesRegex(phonond.SourceLostError, "a source of its own", second.flush)
            second.position("log")
            second.add("home", {"n": 1}, source="log", position="3-0")
        [warning] = self.warnings
        self.assertRegex(warning, "3-0 .* is ignored.* a source of its own")

    def test_reader_that_goes_on_past_its_lost_events_is_refused_until_it_asks_for_the_position(self) -> None:
        for source, lost, at, key, n, refused in (
                ("goes on with another key", [3], 4, "other", 1, True),
                ("goes on with an equal event", [3, 4], 5, "home", 1, True),
                ("resumes", [3, 4], 3, "home", 1, False),
                ("adds several events as one", [3, 4], 5, "home", 3, False),
                ("adds an event and a filtered one as one", [3], 4, "home", 1, False)):
            with self.subTest(source), self.adder() as views, self.adder() as rival:
                for position, reader in (1, views), (2, rival):
                    reader.add("home", {"n": 1}, source=source, position=position)
                    reader.flush()
                for position in lost:
                    views.add("home", {"n": 1}, source=source, position=position)
                self.assertRaises(phonond.SourceLostError, views.flush)
                views.position(source)
                for _ in range(2):  # the refusal sticks
                    with self.assertRaisesRegex(phonond.MismatchError, "goes on at") if refused else nullcontext():
                        views.add(key, {"n": n}, source=source, position=at)
                views.position(source)
                views.add("home", {"n": 1}, source=source, position=9)  # the lost events may be gone from the source

    def test_unknown_position_names_why_nothing_is_stored(self) -> None:
        client = phonond.Client(nodes(), db=1, timeout=1)
        self.addCleanup(client.close)
        views = self.storer(client=client, connect=lambda: sqlite3.connect(self.path + "/nowhere"))
        until(lambda: self.errors)
        self.assertRaisesRegex(phonond.NotAppliedError, "unable to open", views.position, "log")
        with self.adder(client=client) as other:
            self.assertRaisesRegex(phonond.NotAppliedError, "unable to open", self.read, other, 1)
        self.assertRaises(phonond.PendingError, views.close)

    def test_source_beyond_the_limit_fails_alone(self) -> None:
        with self.adder() as views:
            self.read(views, 1)
            views.flush()
            self.client._pool.persist_all(
                [("AGG.ADD", self.name, "SOURCE", i, "", 1, "FIELDS", 1, "n") for i in range(9999)])
            for position in range(2):
                with self.assertRaisesRegex(phonond.ConfigError, "source extra .* 'phononctl records forget'"):
                    views.add("extra", {"n": 1}, source="extra", position=position)
            self.read(views, 2, start=1)
            self.assertEqual(views.position("log"), 1)
            views.add("home", {"n": 1})
            views.flush()
            self.client.execute("AGG.FORGET", self.name, 0)
            self.assertIsNone(views.position("extra"))
            views.add("extra", {"n": 1}, source="extra", position=0)
        self.storer().close()
        self.assertEqual(self.totals(), {"home": 3, "extra": 1})


class StartTest(AggregatorCase):
    def test_process_without_events_waits_for_no_cluster_at_its_start_or_exit(self) -> None:
        proxy = Proxy(nodes()[0])
        self.addCleanup(proxy.close)
        proxy.hang()
        self.addCleanup(proxy.resume)
        client = phonond.Client(proxy.address, connect_timeout=TIMEOUT, reply_timeout=TIMEOUT, timeout=TIMEOUT)
        self.addCleanup(client.close)
        began = time.monotonic()
        self.storer(client=client)._exit(close=True)
        self.assertLess(time.monotonic() - began, TIMEOUT / 4)

    def test_fork_waits_for_name_resolution(self) -> None:
        resolve = socket.getaddrinfo
        lock, entered = threading.Lock(), threading.Event()

        def slow(*args: Any) -> Any:
            with lock:  # stands for the C library's
                entered.set()
                time.sleep(0.1)
                return resolve(*args)

        client = phonond.Client(nodes())
        self.addCleanup(client.close)
        with mock.patch("socket.getaddrinfo", slow), mock.patch("phonond.client.RESOLVE_TIME", TIMEOUT):
            thread = threading.Thread(target=client.ping)
            thread.start()
            entered.wait()
            if not (child := os.fork()):
                os._exit(lock.locked())
            thread.join()
        self.assertEqual(os.waitpid(child, 0)[1], 0)
