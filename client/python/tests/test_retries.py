"""Tests which failures make a dead letter, and that a flush or a takeover notices every record."""

import asyncio
import threading
import uuid
from contextlib import suppress
from typing import Any, List
from unittest import mock

import phonond

from .events import Events, EventsCase
from .harness import TIMEOUT, nodes, until


class RetriesTest(EventsCase):
    def retry(self, update: Any) -> None:
        """Makes an attempt to store the update's record, without waiting for its backoff."""
        for row in self.records(update._id):
            self.client.execute("REF.RETRY", update.resource_id, row["generation"])
        with suppress(OSError, phonond.PendingError, phonond.DeadLetterError):
            update.end_session()

    def state(self, _id: Any = "x") -> Any:
        return self.records(_id)[0]["state"]

    def test_end_of_an_outage_makes_no_dead_letter_but_repeated_rejection_does(self) -> None:
        kind = self.kind(execute=lambda update: update._id == "good" or _fail())
        process = self.process()
        update = self.event(process, kind=kind)
        for _ in range(12):
            self.retry(update)
        for _ in range(2):
            self.event(process, kind=kind, _id="good").end_session()
            for _ in range(2):
                self.retry(update)
                self.assertEqual(self.state(), b"backoff")
        self.event(process, kind=kind, _id="good").end_session()
        self.retry(update)
        self.assertEqual(self.state(), b"dead")

    def test_record_with_an_unknown_field_waits_for_a_newer_worker(self) -> None:
        old = self.kind(max_attempts=1)
        new = self.kind(phonond_type=old.phonond_type, state=lambda update: {"clicks": 5})
        update = self.event(self.process(), kind=old)
        update.ref
        with phonond.Process(self.client) as process:
            self.event(process, kind=new).end_session()
        self.assertRaisesRegex(phonond.PendingError, "'clicks'", update.end_session)
        self.assertEqual(self.state(), b"backoff")

    def test_record_whose_call_still_runs_is_no_dead_letter_and_takes_few_threads(self) -> None:
        release, calls = threading.Event(), []

        def execute(update: Any) -> None:
            calls.append(None)
            release.wait(TIMEOUT)
            Events.execute(update)
        update = self.event(self.process(), kind=self.kind(execute=execute, execute_timeout=0.2, max_attempts=1))
        self.addCleanup(release.set)
        for _ in range(6):
            self.retry(update)
            self.assertEqual(self.state(), b"backoff")
        self.assertLessEqual(len(calls), 3)
        release.set()
        until(lambda: self.retry(update) or not self.records(), "the record")
        self.assertEqual(self.stored(), {"n": 1})

    def test_orphans_of_a_hung_batch_are_then_executed_alone(self) -> None:
        release, batches = threading.Event(), []

        def execute_batch(cls: Any, updates: List[Any]) -> None:
            batches.append(len(updates))
            if any(each._id == 0 for each in updates):
                release.wait(TIMEOUT)
            for each in updates:
                Events.execute(each)
        kind = self.kind(execute_batch=classmethod(execute_batch), execute_timeout=0.3)
        process = self.process()
        self.addCleanup(release.set)
        for i in range(20):
            self.orphan(kind, i)
        process.take_over(kind(process, collection=self.name))
        until(lambda: self.stored() == {"n": 19}, "the other records")
        self.assertEqual([each for each in batches if each > 1], [20])

    def test_coroutine_is_cancelled_at_its_deadline_without_an_event_loop(self) -> None:
        cancelled = threading.Event()

        async def execute(update: Any) -> None:
            try:
                await asyncio.sleep(2 * TIMEOUT)
            finally:
                cancelled.set()
        update = self.event(self.process(), kind=self.kind(execute=execute, execute_timeout=0.2, max_attempts=1))
        self.assertRaises(phonond.DeadLetterError, update.end_session)
        self.assertTrue(cancelled.wait(TIMEOUT))

    def test_record_never_becomes_a_dead_letter_because_of_its_batch(self) -> None:
        def execute_batch(cls: Any, updates: List[Any]) -> None:
            if [each._id for each in updates] != [7]:
                _fail()
            Events.execute(updates[0])
        kind = self.kind(execute_batch=classmethod(execute_batch), max_attempts=1)
        cache = phonond.LruCache()
        process = self.process()
        for i in range(100):
            cache.set(i, self.event(process, kind=kind, _id=i))
        self.assertRaises(phonond.DeadLetterError, cache.expire_all)
        self.assertEqual((self.stored(), self.records(7)), ({"n": 1}, []))

    def test_flush_reports_an_exception_object_that_execute_raises_again(self) -> None:
        kind = self.kind(execute=mock.Mock(side_effect=OSError("as from a future")), max_attempts=3)
        update = self.event(self.process(), kind=kind)
        for _ in range(2):
            self.assertRaises(OSError, update.end_session)

    def test_flush_reports_an_update_that_the_background_has_given_up(self) -> None:
        for flush in phonond.LruCache.merge_all, phonond.LruCache.expire_all:
            self.name = "test." + uuid.uuid4().hex
            (proxy, process), cache = self.proxied(), phonond.LruCache()
            proxy.replace[b"noref\r\n:600000"] = b"noref\r\n:0"
            proxy.lose_merge(False, lambda: self.client.execute("DEL", f"phonon_{self.resource()}.nodelist"))
            cache.set("x", self.event(process, soft_session=0.01))
            until(lambda: not cache, "the background flush")
            self.assertRaisesRegex(phonond.UnknownOutcomeError, "receipt has expired", flush, cache)
            flush(cache)
            self.assertEqual(len(cache.unknown()), 1)

    def test_worker_without_updates_takes_over(self) -> None:
        kind, process = self.kind(), self.process()
        self.orphan(kind, "x")
        process.take_over(kind(process, collection=self.name))
        until(lambda: self.stored() == {"n": 1}, "the takeover")

    def test_record_that_a_user_may_only_read_stops_no_other(self) -> None:
        kind = self.kind(execute=mock.Mock(side_effect=phonond.PermanentError))
        user = uuid.uuid4().hex
        self.client.execute("ACL", "SETUSER", user, "on", ">secret", "+@all", "-@admin", "&*", "%R~*",
                            f"~*{self.name}.own*")
        self.addCleanup(self.client.execute, "ACL", "DELUSER", user)
        self.orphan(kind, "foreign")
        with phonond.Client(nodes()[0], db=1, username=user, password="secret") as client:
            until(lambda: _pings(client), "the user")
            with phonond.Process(client) as process:
                update = self.event(process, kind=kind, _id="own")
                with self.assertLogs("phonond", "ERROR") as logs:
                    update.ref
                    until(lambda: logs.output, "the takeover")
                self.assertRaises(phonond.DeadLetterError, update.end_session)


def _fail() -> None:
    raise OSError("the database has failed")


def _pings(client: phonond.Client) -> bool:
    with suppress(Exception):
        return bool(client.ping())
    return False
