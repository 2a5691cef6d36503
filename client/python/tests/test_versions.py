"""Tests that records survive other versions of a class, and those of other classes."""

import asyncio
import itertools
import json
import math
import operator
import threading
from collections import Counter
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Any, Dict, List
from unittest import mock

import phonond
import phonond.asyncio
from phonond import fields
from phonond._internal.jobs import claiming
from phonond._internal.transport import packing

from .events import Events, EventsCase
from .harness import until


class VersionsTest(EventsCase):
    def setUp(self) -> None:
        super().setUp()
        self.rows: List[Dict[str, Any]] = []
        rows = self.rows

        class Old(Events):
            phonond_type = "app." + self.name

            def execute(self) -> None:
                rows.append({**self.doc, "clicks": getattr(self, "clicks", None)})

        class New(Old):
            phonond_type = Old.phonond_type

            def __init__(self, *args: Any, clicks: Any, **options: Any) -> None:
                self.clicks = clicks
                super().__init__(*args, **options)

            def state(self) -> Dict[str, Any]:
                return {"clicks": self.clicks}

            def merge(self, other: Any) -> None:
                super().merge(other)
                self.clicks += getattr(other, "clicks", 0)
        self.Old, self.New = Old, New

    def variant(self, base: Any, **attributes: Any) -> Any:
        return type(base.__name__, (base,), {"phonond_type": base.phonond_type, **attributes})

    def held(self, *updates: Any) -> Any:
        for each in updates:
            each.ref
        return updates

    def old(self, kind: Any = None) -> Any:
        return self.event(self.process(), kind=kind or self.Old)

    def new(self, clicks: Any, kind: Any = None) -> Any:
        return self.event(self.process(), kind=kind or self.New, clicks=clicks)

    def test_new_field_is_neither_invented_nor_dropped(self) -> None:
        for updates in (self.old(), self.new(5)), (self.new(Decimal(100)), self.old(), self.new(5)):
            for each in self.held(*updates):
                each.end_session()
        self.assertEqual(repr(self.rows), repr([{"n": 2, "clicks": 5}, {"n": 3, "clicks": Decimal(105)}]))

    def test_model_carries_a_new_field_along(self) -> None:
        def model(**more: Any) -> Any:
            return type("Visit", (phonond.Model,), {
                "views": fields.Sum(), "on_complete": lambda each: self.rows.append(each.__getstate__()), **more})
        old, new = model(), model(batch_size=fields.Sum())
        for each in self.held(new(self.process(), id=self.name, views=1, batch_size=100),
                              old(self.process(), id=self.name, views=1),
                              new(self.process(), id=self.name, views=1, batch_size=5)):
            each.end_session()
        self.assertEqual(self.rows, [{"id": self.name, "views": 3, "batch_size": 105}])

    def test_old_worker_leaves_a_record_with_a_new_field_to_a_new_one(self) -> None:
        new, old = self.held(self.new(5), self.old())
        new.end_session()
        self.assertRaisesRegex(phonond.PendingError, "'clicks'.*retired_fields", old.end_session)
        self.assertEqual(until(lambda: self.rows, "the takeover"), [{"n": 2, "clicks": 5}])

    def set_with(self, name: str, value: Any, combine: Any = operator.add, **methods: Any) -> Any:
        """Caches an update of a new class, whose merge combines an attribute."""
        def merge(update: Any, other: Any) -> None:
            setattr(update, name, combine(getattr(update, name), getattr(other, name)))
        kind = self.kind(**{"merge": merge, **methods})
        update = self.event(self.process(), kind=kind, _id=kind.phonond_type)
        update.connection = threading.Lock()  # cannot be copied
        setattr(update, name, value)
        phonond.LruCache().set(update._id, update)
        return update

    def test_merged_attribute_that_the_record_lacks_is_refused(self) -> None:
        for combine, values in (
            (operator.add, [3, 0, 0.5, Counter(home=1), Counter(), ["home"], [], (), timedelta()]),
            (operator.or_, [{"home"}, set(), False, {"home": [1]}]),
            (max, [3, "2026-01-01", date(2024, 2, 29)]),
            (min, [math.inf, datetime.max]),
            (lambda ours, theirs: theirs, [None]),
        ):
            for value in values:
                with self.subTest(value=value):
                    self.assertRaisesRegex(phonond.ConfigError, "combines seen", self.set_with, "seen", value, combine)

    def test_asynchronous_merge_has_its_trial_in_the_applications_loop(self) -> None:
        loops = set()

        async def merge(update: Any, other: Any) -> None:
            loops.add(asyncio.get_running_loop())
            await asyncio.sleep(0)
            update.seen += other.seen

        async def work() -> None:
            async with phonond.asyncio.Process(self.app) as process:
                update = self.event(process, kind=self.kind(merge=merge))
                update.seen = 1
                with self.assertRaisesRegex(phonond.ConfigError, "combines seen"):
                    await phonond.asyncio.LruCache().set("x", update)
            self.assertEqual(loops, {asyncio.get_running_loop()})
        asyncio.run(work())
        self.assertRaisesRegex(phonond.ConfigError, "combines seen", self.set_with, "seen", 1, merge=merge)

    def test_attribute_that_is_stored_or_the_workers_own_is_accepted(self) -> None:
        def add_up_views(update: Any, other: Any) -> None:
            update.views += other.views

        clock = itertools.count()
        self.set_with("clicks", 3, state=lambda update: {"clicks": update.clicks})
        self.set_with("merges", 1, lambda ours, theirs: ours + 1)
        self.set_with("merged_at", 0, lambda ours, theirs: next(clock))
        self.set_with("size", 1, __setstate__=lambda update, state: vars(update).update(state, size=len(state["doc"])))
        self.set_with("empty", False, operator.and_, __setstate__=lambda update, state: vars(update).update(
            state, empty=not state["doc"]))
        self.set_with("_offsets", [3])
        self.set_with("messages", [object()])
        views = property(lambda update: update.totals["views"], lambda update, n: update.totals.update(views=n))
        behind_a_field = self.set_with("totals", {"views": 3}, views=views, merge=add_up_views,
                                       state=lambda update: {"views": update.views})
        self.assertEqual(behind_a_field.views, 3)

    def test_container_that_cannot_be_copied_is_accepted(self) -> None:
        class Settings(Dict[str, int]):
            def __init__(self) -> None:
                self.lock = threading.Lock()

        self.set_with("settings", Settings(), lambda ours, theirs: ours)

    def test_trials_do_not_work_on_all_of_a_large_attribute(self) -> None:
        sizes = []

        def note_size(ours: Any, theirs: Any) -> Any:
            sizes.append(len(ours["regions"]))
            return ours
        self.set_with("tables", {"regions": dict.fromkeys(range(10000), "eu")}, note_size)
        self.assertLess(max(sizes), 100)

    def test_retired_field_is_dropped(self) -> None:
        retired = self.variant(self.Old, retired_fields=["clicks"])
        for each in self.held(self.new(5), self.old(retired)):
            each.end_session()
        self.assertEqual(self.rows, [{"n": 2, "clicks": None}])

    def test_missing_field_comes_from_clear_or_starts_a_new_generation(self) -> None:
        def merge(update: Any, other: Any) -> None:
            Events.merge(update, other)
            update.clicks += other.clicks
        for more in {"clear": lambda update: {"clicks": 0}}, {}:
            for each in self.held(self.old(), self.new(5, self.variant(self.New, merge=merge, **more))):
                each.end_session()
        self.assertEqual(self.rows, [{"n": 2, "clicks": 5}, {"n": 1, "clicks": None}, {"n": 1, "clicks": 5}])

    @mock.patch.object(claiming, "HEAD_START", 60)
    def test_encoding_that_cannot_carry_a_field_starts_a_new_generation(self) -> None:
        codec = {"encode": lambda update: b"!" + json.dumps(update.__getstate__()).encode(),
                 "decode": classmethod(lambda cls, data: ("", json.loads(data[1:])))}
        new = self.variant(self.New, **codec)
        first, old, _ = self.held(self.new(100, new), self.old(self.variant(self.Old, **codec)), self.new(5, new))
        first.end_session()
        with self.assertRaisesRegex(phonond.PendingError, "'clicks'"):
            old.end_session()
        self.assertEqual(until(lambda: self.rows, "the takeover"), [{"n": 1, "clicks": 100}])
        self.assertEqual(json.loads(self.client.get(self.resource())[1:])["doc"], {"n": 1})
        self.client.delete(self.resource())

    def test_undecodable_record_becomes_a_dead_letter(self) -> None:
        first, second = self.held(self.old(), self.old())
        first.end_session()
        self.client.set(self.resource(), "{not json")
        self.assertRaisesRegex(phonond.DeadLetterError, "cannot be decoded", second.end_session)
        [row] = self.records()
        self.assertEqual((self.rows, row["state"], row["bytes"]), ([{"n": 1, "clicks": None}], b"dead", 9))

    def test_different_classes_never_merge(self) -> None:
        payments = type("Payments", (Events,), {})
        for _id, views in ("typed", self.kind()), ("untyped", self.untyped(self.kind())):
            process, cache = self.process(), phonond.LruCache()
            cache.set("x", self.event(process, "cents", payments, _id))
            self.assertRaisesRegex(phonond.EncodingError, "Payments", cache.set, "x", self.event(process, kind=views))
            self.event(process, "views", views, _id).end_session()
            self.assertRaisesRegex(phonond.EncodingError, "holds a record of type", cache.expire_all)
            self.assertEqual(cache.pop("x").doc, {"cents": 1})
            process.close()
        self.assertEqual(self.docs(), [{"views": 1}] * 2)

    def test_untyped_older_record_of_another_class_is_not_executed(self) -> None:
        payments = self.untyped(type("Payments", (Events,), {"execute": lambda update: 1 / 0}))
        with self.process() as process, self.assertRaises(ZeroDivisionError):
            self.event(process, "cents", payments).end_session()
        self.assertRaises(phonond.PendingError, self.event(self.proxied(timeout=0.3, ttl=1)[1]).end_session)
        self.assertEqual(self.docs(), [])

    def test_init_cache_never_gives_merge_or_execute_a_cleared_update(self) -> None:
        def merge(update: Any, other: Any) -> None:
            update.doc["n"] += other.doc["n"]
        kind = self.kind(merge=merge)
        process = self.process()
        cache = phonond.LruCache()
        for early in (True, True, True), (True, False, True), (False, True):
            for each in early:
                cache.set("x", self.event(process, kind=kind, init_cache=each))
            cache.expire_all()
        waiting = self.event(process, kind=kind, init_cache=True)
        self.event(process, kind=kind).force_expiry()
        waiting.end_session()
        self.assertEqual(self.docs(), [{"n": 3}, {"n": 3}, {"n": 2}, {"n": 2}])
        self.assert_nothing_left()

    def test_change_after_force_expiry_counts_once(self) -> None:
        process, cache = self.process(), phonond.LruCache()
        ends = phonond.Update.end_session, lambda _: cache.expire("x"), lambda _: cache.expire_all()
        for n, end in enumerate(ends):
            update = self.event(process)
            if n:
                cache.set("x", update)
            update.force_expiry()
            update.doc["n"] += 2
            update.refresh(self.event(process, "other"))
            for _ in range(2):
                end(update)
            self.assertEqual(self.stored(), {"n": 3 * (n + 1), "other": n + 1})

    def test_change_after_force_expiry_that_merge_cannot_express_is_reported(self) -> None:
        update = self.event(self.process())
        update.force_expiry()
        del update.doc["n"]
        self.assertRaisesRegex(phonond.EncodingError, "changed after force_expiry", update.end_session)

    def test_unrelated_methods_with_reserved_names_are_not_called(self) -> None:
        kind = self.kind(cache=lambda update, key, value: None, execute_batch=lambda update, rows: None)
        self.event(self.process(), kind=kind).end_session()
        self.assertEqual(self.docs(), [{"n": 1}])

    def test_pipelines_are_packed_as_by_redis_py(self) -> None:
        commands = [("CONFIG GET", "é", b"\r\n", 7, -1.5, memoryview(b"x"), "y" * 9000), (b"PING",)] * 20
        commands.insert(3, ("CLIENT SETNAME", "z" * packing.CHUNK_BYTES))
        with self.client._pool.link() as link:
            self.assertEqual(b"".join(packing.pack(link._connection, commands)),
                             b"".join(link._connection.pack_commands(commands)))
