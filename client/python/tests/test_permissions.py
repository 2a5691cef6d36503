"""Tests that a user who may not run a command gets an error that names it, loses nothing, and retries slowly."""

import sqlite3
import time
from typing import Any, Dict, List, Optional

import phonond
import redis
from phonond._internal.aggregation.errors import TableError

from .events import Events, EventsCase
from .harness import until
from .test_aggregator import AggregatorCase
from .test_users import User

# Generous for one retry per second, and far below the rate of a loop without a pause.
DENIALS_PER_SECOND = 10


class Forbidden(User):
    """The user has the rules of an application, except for what the test forbids."""

    role, prefix = "an application", "app:"

    def create_user(self) -> Dict[str, str]:
        self.began = time.monotonic()
        return super().create_user()

    def allow(self, rule: str) -> None:
        self.client.execute("ACL", "SETUSER", self.user, rule)

    def assert_retried_slowly(self, command: str) -> None:
        def count() -> int:
            return sum(count for name, count in self.denials() if name == command)
        before = count()
        until(lambda: count() > before, "a retry")
        self.assertLess(count(), DENIALS_PER_SECOND * (1 + time.monotonic() - self.began))


class UpdatesTest(Forbidden, EventsCase):
    def test_update_stays_cached_without_ref_merge(self) -> None:
        self.allow("-ref.merge")
        errors: List[Exception] = []
        cache = phonond.LruCache(on_error=lambda key, error: errors.append(error))
        update = self.event(self.process(ttl=4), soft_session=0.01)
        cache.set("x", update)
        self.assertIn("'ref.merge'", str(until(lambda: errors, "the report")[0]))
        self.assert_retried_slowly("ref.merge")
        self.assertRaisesRegex(redis.exceptions.NoPermissionError, "'ref.merge'", cache.expire_all)
        self.assertEqual(len(cache), 1)
        self.allow("+ref.merge")
        until(self.docs, "the record")
        self.assertEqual(self.docs(), [{"n": 1}])

    def test_record_waits_without_ref_claim(self) -> None:
        self.allow("-ref.claim")
        errors: List[Exception] = []
        kind, cache = self.kind(), phonond.LruCache(on_error=lambda key, error: errors.append(error))
        self.orphan(kind, "x")
        cache.set("x", self.event(self.process(), kind=kind))
        self.assertRaisesRegex(phonond.PendingError, "safe in the cluster.*'ref.claim'", cache.expire_all)
        errors.clear()
        self.assertIn("'ref.claim'", str(until(lambda: errors, "the report from the background")[0]))
        self.assert_retried_slowly("ref.claim")
        self.allow("+ref.claim")
        until(lambda: self.stored() == {"n": 2}, "both records")

    def test_failure_is_reported_with_its_cause_without_ref_fail(self) -> None:
        self.allow("-ref.fail")
        down = [True]
        kind = self.kind(execute=lambda update: 1 / 0 if down else Events.execute(update))
        update = self.event(self.process(), kind=kind)
        self.assertRaisesRegex(phonond.PendingError, "'ref.fail'.*ZeroDivisionError", update.end_session)
        self.assert_retried_slowly("ref.fail")
        down.clear()
        self.allow("+ref.fail")
        until(self.docs, "the record")
        self.assertEqual(self.docs(), [{"n": 1}])

    def test_takeover_logs_an_error_without_ref_records_or_ref_claim(self) -> None:
        for n, command in enumerate(("ref.records", "ref.claim"), 1):
            self.allow("-" + command)
            kind, process = self.kind(), self.process()
            self.orphan(kind, command)
            with self.assertLogs("phonond", "ERROR") as logs:
                process.take_over(kind(process, collection=self.name))
                until(lambda: f"'{command}'" in "".join(logs.output), "the error")
            self.assert_retried_slowly(command)
            self.allow("+" + command)
            until(lambda: self.stored() == {"n": n}, "the takeover")

    def test_session_logs_an_error_without_session_keepalive(self) -> None:
        self.allow("-session.keepalive")
        with self.assertLogs("phonond", "ERROR") as logs:
            self.process(ttl=6).lock(self.name).acquire()
            until(lambda: "'session.keepalive'" in "".join(logs.output), "the error")


class AggregatorsTest(Forbidden, AggregatorCase):
    def assert_rows_wait(self, command: str, keys: List[str], error: Optional[Exception] = None) -> None:
        """Adds an event to each key. Until the command is allowed, the database rejects the last with the error."""
        def store(cursor: Any, rows: List[Any]) -> None:
            self.store(cursor, rows)
            if error is not None and any(row["key"] == keys[-1] for row in rows):
                raise error
        self.allow("-" + command)
        with self.storer(every=0.5, store=store) as views:
            views.add_many((key, {"n": 1}) for key in keys)
            until(lambda: any(f"'{command}'" in str(each) for each in self.errors), "the report")
            self.assert_retried_slowly(command)
            self.assertEqual((self.totals(), self.records("dead")), ({}, []))
            error = None
            self.allow("+" + command)
            until(self.totals, "the rows")
        self.assertEqual(self.totals(), dict.fromkeys(keys, 1))

    def test_rows_wait_without_agg_guard(self) -> None:
        self.assert_rows_wait("agg.guard", ["home"])

    def test_rows_wait_without_agg_peek(self) -> None:
        self.assert_rows_wait("agg.peek", ["home"], sqlite3.IntegrityError("frozen"))

    def test_rows_wait_without_agg_defer(self) -> None:
        self.assert_rows_wait("agg.defer", ["home", "late"], TableError("no partition"))

    def test_idle_worker_reports_that_it_lacks_agg_guard(self) -> None:
        self.storer().close()  # a new aggregator begins with a generation to store
        self.allow("-agg.guard")
        with self.storer():
            self.assertIn("'agg.guard'", str(until(lambda: self.errors, "the report")[0]))

    def test_worker_does_not_start_without_agg_bind(self) -> None:
        self.allow("-agg.bind")
        self.assertRaisesRegex(phonond.ConfigError, "'agg.bind'", self.storer)

    def test_event_of_a_source_is_refused_without_a_command_that_it_needs(self) -> None:
        for command in "agg.incarnation", "agg.sources", "agg.begin":
            self.allow("-" + command)
            with self.storer() as views:
                with self.assertRaisesRegex(redis.exceptions.NoPermissionError, f"'{command}'"):
                    views.add("home", {"n": 1}, source=command, position=1)
                self.allow("+" + command)
                views.add("home", {"n": 1}, source=command, position=1)
        self.assertEqual(self.totals(), {"home": 3})

    def test_other_source_is_refused_also_without_agg_differs(self) -> None:
        self.allow("-agg.differs")
        with self.storer() as views:
            views.add("monday", {"n": 1}, source="the log", position=1)
            views.position("the log")
            with self.assertRaisesRegex(phonond.MismatchError, f"phononctl records forget {self.name} 'the log'"):
                views.add("tuesday", {"n": 1}, source="the log", position=1)
