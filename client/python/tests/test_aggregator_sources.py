"""Tests that a source is recognized: one that has started again, or a reader that skips ahead, is refused."""

import asyncio
import json
import os
import re
import threading
import unittest
from datetime import date, datetime
from decimal import Decimal
from typing import Any, Callable, Dict, Iterable, List, Optional, Tuple
from unittest import mock
from uuid import UUID

import phonond
import phonond.asyncio
from phonond._internal.aggregation import cells, sender
from phonond._internal.aggregation.cluster import Cluster
from phonond._internal.aggregation.positions import parse_position
from phonond._internal.aggregation.reader import Reader, block
from phonond._internal.aggregation.registry import Entry
from phonond._internal.aggregation.samples import format_samples, hash_of, parse_samples

from .clusters import follow_advice
from .faults import CommandProxy, round_trips
from .harness import CHECKOUT, nodes
from .test_aggregator import AggregatorCase

CASES = json.loads((CHECKOUT / "client/testdata/samples.json").read_text())

KEY_TYPES: Dict[str, Callable[[Any], Any]] = {
    "int": int, "bytes": bytes.fromhex, "uuid": UUID, "date": date.fromisoformat,
    "time": lambda text: datetime.strptime(text, "%Y-%m-%dT%H:%M:%S.%f%z"),
    "tuple": lambda parts: tuple(map(key_of, parts)),
}

Events = Iterable[Tuple[Any, str]]  # positions and keys


def key_of(case: Any) -> Any:
    if isinstance(case, str):
        return case
    [(kind, value)] = case.items()
    return KEY_TYPES[kind](value)


def without_sums(samples: bytes) -> str:
    return re.sub("[0-9a-f]{8}(,|$)", r"\1", samples.decode())


def lines(key: str, *numbers: int) -> Events:
    return [(number, key) for number in range(*numbers)]


class SharedCasesTest(unittest.TestCase):
    """The Go client has the same cases."""

    def reader(self, position: Optional[str], head: str = "", tail: str = "") -> Reader:
        self.registry = mock.Mock(aggregator="views", fields={"n": "sum"}, **{"report_difference.return_value": None})
        entry = Entry(b"log", (position or "").encode(), parse_samples(head.encode()), parse_samples(tail.encode()))
        return Reader(self.registry, block, sender.Chain("SOURCE", entry.name, entry.cell, entry.order), entry)

    def test_hashes(self) -> None:
        for case in CASES["hashes"]:
            keys = list(map(key_of, case["keys"]))
            self.assertEqual([cells.encode(key).hex() for key in keys], case["cells"])
            self.assertEqual(hash_of(tuple((key, (1,)) for key in keys), {"n": "max"}).decode(), case["hash"], keys)

    def test_sums(self) -> None:
        fields = {"price": "sum", "slowest": "max", "seconds": "sum", "bytes": "sum", "n": "sum"}
        for case in CASES["sums"]:
            rows = [(key, {**values, "price": Decimal(values.get("price", 0))}) for key, values in case["rows"]]
            event = tuple((key, tuple(map(values.get, fields))) for key, values in rows)
            self.assertEqual(hash_of(event, fields).decode(), case["hash"], case)

    def test_readers(self) -> None:
        for case in CASES["readers"]:
            reader, refused = self.reader(case["position"], case["head"], case["tail"]), None
            for position, key in case["events"]:
                order, rows = parse_position(position.encode()), ((key, (1,)),)
                try:
                    reader.is_new(order, rows)
                except phonond.MismatchError:
                    refused = position
                    self.registry.report_difference.assert_called_once_with(b"log", order)
                    break
                reader.last = reader.chain, order, 0, rows
            self.assertEqual(refused, case["refused"], case["name"])
            sent = [[without_sums(format_samples(each.head)), without_sums(each.tail)]
                    for (_, each), _ in self.registry.supplement.call_args_list]
            self.assertEqual(sent, [case["supplement"]] if "supplement" in case else [], case["name"])

    def test_begins(self) -> None:
        for case in CASES["begins"]:
            reader = self.reader(case["position"])
            reader.located = case["asked"]
            reader.is_new(parse_position(case["first"].encode()), ())
            self.assertEqual(self.registry.begin.called, case["begin"], case)


class SourceCase(AggregatorCase):
    def read(self, views: phonond.Aggregator, events: Events) -> None:
        for position, key in events:
            views.add(key, {"n": 1}, source="log", position=position)

    def count(self, events: Events) -> None:
        with self.storer() as views:
            self.read(views, events)

    def refusal(self, events: Events) -> phonond.MismatchError:
        with self.assertRaisesRegex(phonond.MismatchError, f"phononctl records forget {self.name} log") as raised:
            self.count(events)
        return raised.exception


class SamplesTest(SourceCase):
    def test_cluster_gets_the_first_events_and_the_last_however_they_are_batched(self) -> None:
        def sample(position: int) -> bytes:
            event = ((f"k{position}", (1,)),) * (2 if position % 5 == 2 else 1)
            return b"%d:%b" % (position, hash_of(event, {"n": "sum"}))
        for source, rows, flushes in ("a", 100, ()), ("b", 3, ()), ("c", 100, (0, 4, 9)):
            with mock.patch.object(sender, "BATCH_ROWS", rows), self.adder() as views:
                for i in range(12):
                    if i % 5 == 2:  # not a count, so it takes the sender's other path
                        views.add_many([(f"k{i}", {"n": 1})] * 2, source=source, position=i)
                    else:
                        views.add(f"k{i}", {"n": 1}, source=source, position=i)
                    views.add("without a source", {"n": 1})
                    if i in flushes:
                        views.flush()
            self.assertEqual(self.client.execute("AGG.SOURCES", self.name, source),
                             [[source.encode(), b"11", b",".join(map(sample, range(8))), sample(11)]])

    def test_source_that_starts_again_with_the_same_keys_and_other_sums_is_refused(self) -> None:
        def count(sales: int) -> None:
            with self.storer() as views:
                for shop in range(20):
                    views.add(f"shop {shop}", {"n": sales}, source="log", position=shop)
        count(3)
        count(3)
        self.assertRaisesRegex(phonond.MismatchError, "has started again", count, 4)

    def test_list_has_all_sources_of_the_cluster(self) -> None:
        with self.adder() as views:
            self.read(views, lines("home", 3, 5))
            views.add("home", {"n": 1}, source="stream", position="7-0")
        self.client.execute("AGG.BEGIN", self.name, "begun", 0)
        self.assertEqual(self.adder()._sources.list(),
                         [("begun", None, []), ("log", 4, [3, 4]), ("stream", "7-0", ["7-0"])])

    def test_only_the_first_event_waits_for_the_cluster(self) -> None:
        self.count(lines("home", 20))
        with self.adder() as views:
            self.read(views, lines("home", 1))
            with round_trips() as sent:
                self.read(views, lines("home", 1, 40))
            self.assertEqual(sent, [])


class OtherSourceTest(SourceCase):
    def test_rotated_log_is_refused_until_it_is_forgotten(self) -> None:
        self.count(lines("monday", 100))
        error = self.refusal(lines("tuesday", 120))
        self.assertEqual(self.totals(), {"monday": 100})
        self.assertEqual(self.noted_refusal(), str(error))
        follow_advice(nodes()[0], error)
        self.count(lines("tuesday", 120))
        self.count(lines("tuesday", 120))
        self.assertEqual(self.totals(), {"monday": 100, "tuesday": 120})

    def test_log_that_was_begun_without_samples_is_known_once_it_is_read_again(self) -> None:
        for resumed, rotated in (0, 120), (10, 90):  # without a fingerprint, and with one that starts in the middle
            self.name += ".next"
            self.count([])
            self.client.execute("AGG.ADD", self.name, "SOURCE", "log", "", 99, "FIELDS", 1, "n", "monday", 100)
            self.count(lines("monday", 100, 100 + resumed))
            self.count(lines("monday", 100 + resumed))
            self.refusal(lines("tuesday", rotated))

    def test_log_with_the_same_header_is_refused_at_its_last_counted_event(self) -> None:
        self.count([*lines("header", 10), *lines("monday", 10, 100)])
        self.refusal([*lines("header", 10), *lines("tuesday", 10, 120)])
        self.assertEqual(self.totals(), {"header": 10, "monday": 90})

    def test_byte_offsets_of_another_file_are_refused_before_the_first_new_one(self) -> None:
        self.count(lines("monday", 10, 1000, 10))
        self.refusal(lines("tuesday", 13, 2000, 20))  # passes the head
        self.refusal(lines("tuesday", 513, 2000, 20))  # passes only the tail
        self.assertEqual(self.totals(), {"monday": 99})

    def test_refusal_concerns_one_source_and_lasts_until_the_position_is_read(self) -> None:
        with self.storer() as views:
            self.read(views, lines("monday", 10))
            self.assertEqual(views.position("log"), 9)
            for position in 0, 1, 10, 11:
                self.assertRaises(phonond.MismatchError, self.read, views, [(position, "tuesday")])
            views.add("other", {"n": 1}, source="other", position=0)
            views.flush()
            self.assertEqual(views.position("log"), 9)
            self.read(views, lines("monday", 10, 12))
        self.assertEqual(self.totals(), {"monday": 12, "other": 1})

    def test_refusal_needs_no_answer_of_the_cluster(self) -> None:
        self.count(lines("monday", 10))
        proxy = CommandProxy(nodes()[0])
        self.addCleanup(proxy.close)
        proxy.errors[(b"AGG.DIFFERS",)] = "ERR not now"
        client = phonond.Client(proxy.address, db=1)
        self.addCleanup(client.close)
        with self.adder(client=client) as views, self.assertRaises(phonond.MismatchError) as raised:
            self.read(views, lines("tuesday", 10))
        follow_advice(nodes()[0], raised.exception)
        self.count(lines("tuesday", 10))
        self.assertEqual(self.totals(), {"monday": 10, "tuesday": 10})

    def test_forked_child_compares_the_source_of_its_parent_and_continues_it(self) -> None:
        def in_child(events: Events) -> int:
            if not (child := os.fork()):
                status = 2
                try:
                    self.read(views, events)
                    views.flush()
                    status = 0
                except phonond.MismatchError:
                    status = 1
                finally:
                    os._exit(status)
            return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
        with self.adder() as views:
            self.read(views, lines("monday", 10))
            views.flush()
            self.assertEqual(in_child(lines("tuesday", 20)), 1)
            self.assertEqual(in_child(lines("monday", 15)), 0)
        self.count([])
        self.assertEqual(self.totals(), {"monday": 15})


class SkippingTest(SourceCase):
    def test_reader_that_resumes_ahead_is_refused_until_it_reads_on_from_the_position(self) -> None:
        self.count(lines("home", 100))
        with self.storer() as views:
            for position in 400, 401:
                with self.assertRaisesRegex(phonond.MismatchError, "(?=.* 99)(?=.* 400).*read on from there"):
                    self.read(views, [(position, "home")])
            self.assertEqual(views.position("log"), 99)
            self.read(views, lines("home", 100, 500))
        self.assertEqual(self.totals(), {"home": 500})

    def test_reader_that_resumes_ahead_of_one_that_died_before_its_first_flush_is_refused(self) -> None:
        with mock.patch.dict(sender.LINGER, SOURCE=3600):
            self.read(self.adder(), lines("home", 5, 543))
            error = self.refusal(lines("home", 543, 571))
            self.assertRegex(str(error), "(?=.* 5\\b)(?=.* 543)")
            self.assertEqual(self.totals(), {})
            self.count(lines("home", 5, 571))
        self.assertEqual(self.totals(), {"home": 566})

    def test_reader_that_skips_the_unsent_events_of_another_is_refused_until_it_asks(self) -> None:
        with mock.patch.dict(sender.LINGER, SOURCE=3600), self.storer() as views:
            self.read(views, lines("home", 100))
            views.flush()
            self.read(self.adder(), lines("home", 100, 200))
            self.read(views, lines("home", 200, 300))
            views.add("other", {"n": 1})
            self.assertRaisesRegex(phonond.MismatchError, "(?=.* 100)(?=.* 200).*read on from there", views.flush)
            self.assertRaises(phonond.MismatchError, self.read, views, [(300, "home")])
            self.assertEqual(views.position("log"), 99)
            self.read(views, lines("home", 100, 200))
        self.assertEqual(self.totals(), {"home": 200, "other": 1})

    def test_operator_lets_a_reader_skip_events_that_are_gone(self) -> None:
        self.count([])
        self.client.execute("AGG.BEGIN", self.name, "log", 0)
        follow_advice(nodes()[0], self.refusal(lines("home", 40, 50)))
        self.count(lines("home", 40, 50))
        self.assertEqual(self.totals(), {"home": 10})

    def test_reader_that_has_asked_may_leave_gaps(self) -> None:
        self.count([("1-0", "home")])
        self.assertRaises(phonond.MismatchError, self.count, [("5-0", "home")])
        with self.storer() as views:
            self.assertEqual(views.position("log"), "1-0")
            self.read(views, [("5-0", "home"), ("9-0", "home")])
        self.assertEqual(self.totals(), {"home": 3})


class RightProgramsTest(SourceCase):
    EVENTS = [(number, f"page{number % 7}") for number in range(70)]

    def assert_each_counted_once(self) -> None:
        self.assertEqual((self.totals(), self.errors), ({f"page{i}": 10 for i in range(7)}, []))

    def test_rereads_from_anywhere_and_to_anywhere(self) -> None:
        for start, end in (0, 3), (0, 40), (0, 5), (0, 20), (4, 45), (30, 50), (49, 55), (55, 60), (0, 70), (0, 70):
            self.count(self.EVENTS[start:end])
        self.assert_each_counted_once()

    def test_reread_after_a_field_was_added_and_the_values_have_changed(self) -> None:
        self.count(self.EVENTS[:40])
        with self.storer({"bytes": "sum", "n": "sum"}) as views:
            for position, key in self.EVENTS:
                views.add(key, {"n": 1 if position >= 40 else 5, "bytes": 512}, source="log", position=position)
        self.assert_each_counted_once()

    def test_reread_after_some_events_were_compacted(self) -> None:
        self.count(self.EVENTS[:40])
        self.count(event for event in self.EVENTS if event[0] not in (0, 2, 5, 39))
        self.assert_each_counted_once()

    def test_partition_that_moves_between_consumers(self) -> None:
        with self.storer() as first, self.adder() as second:
            owners = [(first, 0, 3), (second, 3, 20), (first, 15, 30), (first, 30, 40), (second, 40, 70)]
            for views, committed, end in owners:
                views.position("log")
                self.read(views, self.EVENTS[committed:end])
                views.flush()
        self.assert_each_counted_once()


class AsyncioTest(SourceCase):
    def test_log_that_was_begun_without_samples_gets_each_once(self) -> None:
        async def read() -> None:
            async with phonond.asyncio.Aggregator(self.name, {"n": "sum"}, client=self.app) as views:
                for position in range(2):
                    await views.add("home", {"n": 1}, source="log", position=position)
        self.count([])
        self.client.execute("AGG.ADD", self.name, "SOURCE", "log", "", 1, "FIELDS", 1, "n", "home", 2)
        asyncio.run(read())
        self.assertEqual(self.adder()._sources.list(), [("log", 1, [0, 1])])

    def test_checks_of_a_source_run_outside_the_loop(self) -> None:
        threads: Dict[str, List[threading.Thread]] = {}
        call = Cluster.call

        def noted(cluster: Cluster, name: str, *args: Any, **options: Any) -> Any:
            threads.setdefault(name, []).append(threading.current_thread())
            return call(cluster, name, *args, **options)

        async def read(events: Events) -> None:
            async with phonond.asyncio.Aggregator(self.name, {"n": "sum"}, client=self.app) as views:
                for position, key in events:
                    await views.add_many(iter([(key, {"n": 1})]), source="log", position=position)
        with mock.patch.object(Cluster, "call", noted):
            asyncio.run(read(lines("monday", 10)))
            self.assertRaises(phonond.MismatchError, asyncio.run, read(lines("tuesday", 20)))
            self.assertRaises(phonond.MismatchError, asyncio.run, read(lines("monday", 15, 20)))
        self.assertEqual((len(threads["AGG.BEGIN"]), len(threads["AGG.DIFFERS"])), (2, 1))
        self.assertNotIn(threading.current_thread(), [each for used in threads.values() for each in used])
        self.count([])
        self.assertEqual(self.totals(), {"monday": 10})
