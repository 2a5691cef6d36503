"""Tests that no update is lost silently after errors, process exit, bad input or a takeover."""

import datetime
import enum
import json
import threading
import uuid
import zoneinfo
from collections import Counter, OrderedDict, defaultdict, deque, namedtuple
from decimal import Decimal
from typing import Any, List

import phonond

from .events import Events, EventsCase, PickledEvents
from .harness import TIMEOUT, until

Point = namedtuple("Point", "x y")
Color = enum.Enum("Color", "RED")

# Values that both JSON and pickle preserve.
VALUES = [
    Counter(a=1), OrderedDict(b=1, a=2), defaultdict(int, a=1), defaultdict(list), Decimal("1.10"), b"x\xff", b"", "Ã©",
    {1: 2, "1": 3, (1, None): 4}, [(1, [2])], {1}, frozenset({b"a"}), deque([1], 3), bytearray(b"\xff"), 1j, 1e100,
    uuid.UUID(int=7), datetime.datetime(2020, 1, 2, 3, tzinfo=datetime.timezone.utc), datetime.date(2020, 1, 2),
    datetime.time(1, 2), datetime.timedelta(1, 2, 3), ["tuple", [1]],
]


def app(module: str, fails: bool, stored: List[Any]) -> Any:
    """Returns a UserUpdate class that appears to be defined in the given module."""
    class UserUpdate(Events):
        __module__ = module

        def execute(self) -> None:
            if fails:
                raise OSError("the database is down")
            stored.append((module, self.doc))
    return UserUpdate


class CacheTest(EventsCase):
    def test_key_error_in_merge_is_raised_and_the_update_is_kept(self) -> None:
        class Strict(Events):
            def merge(self, other: Any) -> None:
                for name, n in other.doc.items():
                    self.doc[name] += n
        errors: List[Any] = []
        process = self.process()
        cache = phonond.LruCache(1, on_error=lambda key, error: errors.append(key))
        update = self.event(process, "cart", Strict)
        cache.set("x", update)
        self.event(self.process(), "home", Strict).end_session()
        self.assertRaises(KeyError, cache.expire_all)
        self.assertTrue(cache.set("y", self.event(process, kind=Strict, _id="y")))
        self.assertEqual((errors, cache.get_last_failed()), (["x", "x"], update))
        self.assertIs(cache.pop("x"), update)
        self.assertEqual((update.doc, self.stored()), ({"cart": 1}, {"home": 1}))
        self.assert_nothing_left()

    def test_expire_all_waits_for_a_background_execute(self) -> None:
        began, go = threading.Event(), threading.Event()

        class Slow(Events):
            def execute(self) -> None:
                began.set()
                go.wait(TIMEOUT)
                super().execute()
        cache = phonond.LruCache()
        cache.set("x", self.event(self.process(), kind=Slow, soft_session=0.05))
        began.wait(TIMEOUT)
        threading.Timer(0.2, go.set).start()
        cache.expire_all()
        self.assertEqual(self.stored(), {"n": 1})
        self.assert_nothing_left()

    def test_execute_retry_keeps_constructor_attributes(self) -> None:
        class Connected(Events):
            def __init__(self, *args: Any, db: List[Any], **options: Any) -> None:
                self.db = db
                super().__init__(*args, **options)

            def execute(self) -> None:
                self.db.append(self.generation)
                if len(self.db) == 1:
                    raise OSError("the database is down")
        db: List[Any] = []
        self.assertRaises(OSError, self.event(self.process(ttl=2), kind=Connected, db=db).end_session)
        until(lambda: len(db) == 2, "the second attempt")
        self.assertEqual(db[0], db[1])

    def test_close_and_exit_flush_the_cache(self) -> None:
        process, cache = self.process(), phonond.LruCache()
        cache.set("x", self.event(process, "cached"))
        self.event(process, "early", _id="y", init_cache=True)
        process.stop()
        self.assertEqual((self.stored(), len(cache)), ({"cached": 1, "early": 1}, 0))
        self.assertRaises(phonond.ClosedError, cache.set, "x", self.event(process))
        worker = self.program("worker", self.name, "exit")
        worker.expect("cached")
        worker.send()
        worker.expect("stored {'n': 3}")

    def test_execute_may_use_the_cache(self) -> None:
        process, cache = self.process(), phonond.LruCache()

        class Chain(Events):
            def execute(update) -> None:
                cache.set("y", self.event(process, "next", _id="y"))
                cache.expire_all()
        cache.set("x", self.event(process, kind=Chain))
        cache.expire_all()
        self.assertEqual(self.stored(), {"next": 1})

    def test_flush_stops_waiting_for_a_stuck_executor(self) -> None:
        owner, session = uuid.uuid4().hex, self.client.execute("SESSION.OPEN", 60000)
        self.client.execute("REF.ACQUIRE", self.resource(), owner, "SESSION", session)
        self.client.execute("REF.RELEASE", self.resource(), owner)
        with self.assertRaisesRegex(phonond.PendingError, "another executor"):
            self.event(self.proxied(timeout=0.5, ttl=1.5)[1]).end_session()
        self.assertEqual(self.stored(), {})
        self.client.execute("SESSION.CLOSE", session)
        until(lambda: self.stored() == {"n": 1}, "the record")

    def test_background_work_survives_a_lost_session(self) -> None:
        process = self.process(ttl=1)
        cache = phonond.LruCache()
        done = []
        process.on_completion(self.name, done.append)
        self.end_session_of(process)
        with self.process() as other:
            other.reference(self.name)
            self.client.execute("SET", self.name, "payload")
        until(lambda: done, "the completion")
        cache.set("x", self.event(process, soft_session=0.3))
        self.end_session_of(process)
        until(lambda: self.stored() == {"n": 1}, "the record")

    def test_orphaned_record_is_executed_only_by_its_own_class(self) -> None:
        for typed in True, False:
            def kind(module: str, fails: bool) -> Any:
                made = app(module, fails, stored)
                if not typed:  # only the name in the payload tells such records apart
                    made.__name__ = module.title()
                return made if typed else self.untyped(made)
            stored: List[Any] = []
            ads, billing = self.process(ttl=1), self.process()
            name, marker = f"{self.name}.{typed}", f"{self.name}.marker"
            kind("ads", False)(ads, 1, collection=name + "ads").end_session()
            with self.assertRaises(OSError):
                kind("billing", True)(billing, 7, collection=name, doc={"cents": 5}).end_session()
            billing.close()
            polls: List[Any] = []
            ads.on_completion(marker, polls.append)
            for n in 1, 2:  # the second poll proves that the first one has finished
                with self.process() as other:
                    other.reference(marker)
                until(lambda: len(polls) == n, "a poll for completions")
            ads.close()
            self.assertEqual(stored, [("ads", {})])
            with self.process(ttl=1) as survivor:
                kind("billing", False)(survivor, 8, collection=name).end_session()
                until(lambda: ("billing", {"cents": 5}) in stored, "the record")

    def test_main_script_and_multiprocessing_workers_share_a_record_type(self) -> None:
        for writer, reader in ("__mp_main__", "__main__"), ("__main__", "script"):
            stored: List[Any] = []
            with self.process() as process, self.assertRaises(OSError):
                self.event(process, kind=app(writer, True, stored)).end_session()
            with self.process(ttl=1) as process:
                self.event(process, kind=app(reader, False, stored), _id="y", doc={}).end_session()
                until(lambda: (reader, {"n": 1}) in stored, "the record")

    def test_merge_preserves_the_counter_type(self) -> None:
        class Counts(Events):
            def merge(self, other: Any) -> None:
                self.doc.update(other.doc)
        caches = [(phonond.LruCache(), self.process()) for _ in range(2)]
        for cache, process in (caches * 3)[:5]:
            cache.set("x", self.event(process, kind=Counts, doc=Counter(home=1), init_cache=process is caches[0][1]))
        for cache, _ in caches:
            cache.expire_all()
        self.assertEqual(repr(self.docs()), "[Counter({'home': 5})]")

    def test_values_are_stored_unchanged(self) -> None:
        process = self.process()
        more = [Point(1, (2,)), Color.RED, Point, datetime.datetime(2020, 1, 2, tzinfo=zoneinfo.ZoneInfo("UTC"))]
        for kind, values in (Events, VALUES + more), (PickledEvents, VALUES):
            for value in values:
                with self.subTest(kind=kind.__name__, value=repr(value)):
                    self.event(process, kind=kind, doc={"v": value}).end_session()
                    self.assertEqual(repr(self.docs()[-1]), repr({"v": value}))

    def test_cache_set_rejects_values_that_do_not_round_trip(self) -> None:
        process, cache = self.process(), phonond.LruCache()
        cache.set("x", self.event(process))
        for kind in Events, PickledEvents:
            for value in threading.Event(), defaultdict(lambda: 0), type("Own", (dict,), {})(), range(3):
                with self.assertRaises(phonond.EncodingError):
                    cache.set("x", self.event(process, kind=kind, doc={"v": value}))
        cache.expire_all()
        self.assertEqual(self.stored(), {"n": 1})

    def test_update_merges_with_a_record_from_an_older_release(self) -> None:
        process = self.process()
        updates = [self.event(process, doc=Counter({7: 1})) for _ in range(3)]
        for update in updates:
            update.ref
        updates[0].end_session()
        record = json.loads(self.client.execute("GET", self.resource()))
        self.assertEqual((record["class"], record["doc"]), ("Events", {"7": 1}))
        old = {name: record[name] for name in ("class", "resource_id", "_id", "spec", "collection", "database")}
        self.client.execute("SET", self.resource(), json.dumps({**old, "doc": {"7": 2}}))
        updates[1].end_session()
        updates[2].end_session()
        self.assertEqual(repr(self.docs()), "[Counter({'7': 4})]")

    def test_custom_decode_restores_key_types_of_an_older_record(self) -> None:
        class Numbers(Events):
            @classmethod
            def decode(cls, data: bytes) -> Any:
                name, state = super().decode(data)
                return name, {**state, "doc": {int(key): n for key, n in state["doc"].items()}}
        self.client.execute("SET", self.resource(), json.dumps({"class": "Numbers", "doc": {"7": 2}}))
        self.event(self.process(), 7, Numbers).end_session()
        self.assertEqual(self.docs(), [{7: 3}])

    def test_oversized_payload_raises_and_keeps_the_update_cached(self) -> None:
        proxy, process = self.proxied()
        cache = phonond.LruCache()
        for errors in {(b"CONFIG",): "ERR not now"}, {}:
            proxy.errors = errors
            with self.assertRaisesRegex(phonond.TooLargeError, "max_bulk"):
                cache.set("x", self.event(process, "x" * (17 << 20)))
        cache.set("x", self.event(process, "a" * (9 << 20)))
        cache.get("x").doc["b" * (9 << 20)] = 1
        cache.set("y", self.event(process, _id="y"))
        self.assertRaises(phonond.TooLargeError, cache.expire_all)
        self.assertEqual((self.stored(), len(cache.pop("x").doc)), ({"n": 1}, 2))
