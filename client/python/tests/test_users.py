"""Runs the tests of locks, elections, references, updates and aggregators as the users of docs/operate/users.md."""

import re
import uuid
from typing import Any, Dict, List
from unittest import mock

import phonond
import redis
from phonond._internal.sessions import subscription
from phonond._internal.transport import replies

from . import test_aggregator, test_cache, test_lock, test_reference, test_update
from .events import EventsCase
from .harness import CHECKOUT, TIMEOUT, Case, nodes, until

PASSWORD = "secret"


def rules_of(role: str) -> List[str]:
    """Returns the rules in a row of the manual's table of users."""
    manual = (CHECKOUT / "docs/operate/users.md").read_text()
    [rules] = re.findall(rf"^\| {role} \| `(.*)` \|$", manual, re.MULTILINE)
    return list(rules.replace("PASSWORD", PASSWORD).split())


class User(Case):
    """Runs the code under test as a new user with the rules of a role."""

    role = ""

    def create_user(self) -> Dict[str, str]:
        self.user = uuid.uuid4().hex
        self.client.execute("ACL", "SETUSER", self.user, *rules_of(self.role))
        self.addCleanup(self.client.execute, "ACL", "DELUSER", self.user)
        return {"username": self.user, "password": PASSWORD}

    def denials(self) -> List[Any]:
        """Returns the object and count of the user's entries in ACL LOG."""
        entries = []
        for node in nodes():
            host, port = node.rsplit(":", 1)
            with redis.Redis(host, int(port)) as plain:
                entries += map(replies.mapping, plain.execute_command("ACL", "LOG", 1000))
        return [(replies.text(each["object"]), each["count"])
                for each in entries if replies.text(each["username"]) == self.user]


class Restricted(User):
    """Fails a test whose user is denied anything, on any node."""

    def create_user(self) -> Dict[str, str]:
        login = super().create_user()
        self.expected_denials: List[Any] = []
        self.addCleanup(lambda: self.assertEqual(self.denials(), self.expected_denials))
        return login

    def assert_forced_lock_is_noticed_before_the_next_keepalive(self) -> None:
        lock = self.process(ttl=30 * TIMEOUT).lock(self.name)
        for _ in range(2):  # the session's first keepalive could notice the first
            lock.acquire()
            self.client.execute("LOCK.FORCE", self.name, lock.token)
            until(lambda: lock.lost, "the loss")
            self.assertRaises(phonond.LostError, lock.release)


class Application(Restricted):
    role, prefix = "an application", "app:"


class LockClientTest(Restricted, test_lock.LockTest):
    role, prefix = "a lock client", "jobs:"

    def test_lock_client_notices_a_forced_release_at_once(self) -> None:
        self.assert_forced_lock_is_noticed_before_the_next_keepalive()


class ApplicationLockTest(Application, test_lock.LockTest):
    def test_application_notices_a_forced_release_at_once(self) -> None:
        self.assert_forced_lock_is_noticed_before_the_next_keepalive()


class ApplicationReferenceTest(Application, test_reference.ReferenceTest):
    def test_application_that_holds_a_reference_releases_its_locks_in_close(self) -> None:
        process = self.process(ttl=30 * TIMEOUT)
        process.reference(self.resource())  # no pattern of the user matches the keys that belong to this resource
        process.lock(self.name).acquire()
        process.close()
        self.assertIsNone(self.client.execute("LOCK.INFO", self.name))


class ApplicationUpdateTest(Application, test_update.UpdateTest):
    def test_models_merge_their_fields(self) -> None:
        self.client.execute("ACL", "SETUSER", self.user, "~Visit.*")  # as the manual says
        super().test_models_merge_their_fields()

    def test_application_asks_only_once_for_the_size_limit(self) -> None:
        for size in 2 << 20, 3 << 20:
            self.app._pool.check_size(self.name, size)
        self.expected_denials = [("config|get", 1)]


class ApplicationCacheTest(Application, test_cache.CacheTest):
    def test_oversized_payload_raises_and_keeps_the_update_cached(self) -> None:
        super().test_oversized_payload_raises_and_keeps_the_update_cached()
        self.expected_denials = [("config|get", 1)]


class ApplicationAggregatorTest(Application, test_aggregator.AggregatorTest):
    pass


class SubscriptionTest(EventsCase):
    def test_failed_subscription_is_repeated(self) -> None:
        proxy, process = self.proxied(ttl=3)
        proxy.errors[(b"SUBSCRIBE",)] = "ERR not now"
        lock = process.lock(self.name)
        lock.acquire()
        until(lambda: len(proxy.commands(b"SUBSCRIBE")) > 1, "another attempt")
        self.assertFalse(lock.lost)

    def test_subscriptions_that_time_out_leave_time_for_keepalives(self) -> None:
        with mock.patch.object(subscription, "RETRY_INTERVAL", 0.01):  # shorter than an attempt
            proxy, process = self.proxied(ttl=3)
            proxy.unanswered.add(b"SUBSCRIBE")
            lock = process.lock(self.name)
            lock.acquire()
            until(lambda: lock.lost or len(proxy.commands(b"SUBSCRIBE")) > 7, "attempts for longer than the TTL")
            self.assertFalse(lock.lost)
