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


class Restricted(Case):
    """Fails a test whose user is denied anything, on any node."""

    role = ""

    def create_user(self) -> Dict[str, str]:
        self.user = uuid.uuid4().hex
        self.client.execute("ACL", "SETUSER", self.user, *rules_of(self.role))
        self.addCleanup(self.client.execute, "ACL", "DELUSER", self.user)
        self.expected_denials: List[Any] = []
        self.addCleanup(lambda: self.assertEqual(self.denials(), self.expected_denials))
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

    def assert_forced_lock_is_noticed_before_the_next_keepalive(self) -> None:
        lock = self.process(ttl=30 * TIMEOUT).lock(self.name)
        for _ in range(2):  # the session's first keepalive could notice the first
            lock.acquire()
            self.client.execute("LOCK.FORCE", self.name, lock.token)
            until(lambda: lock.lost, "the loss")
            self.assertRaises(phonond.LostError, lock.release)


class Application(Restricted):
    role, prefix = "an application", "app:"

    def proxied(self, released: bool = False, **options: Any) -> Any:
        if released:
            self.skipTest("with release 0.2.1 or older, a worker needs access to more keys")
        return super().proxied(**options)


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
            self.app.check_size(self.name, size)
        self.expected_denials = [("config|get", 1)]


class ApplicationCacheTest(Application, test_cache.CacheTest):
    def test_oversized_payload_raises_and_keeps_the_update_cached(self) -> None:
        super().test_oversized_payload_raises_and_keeps_the_update_cached()
        self.expected_denials = [("config|get", 1)]


class ApplicationAggregatorTest(Application, test_aggregator.AggregatorTest):
    pass


class SubscriptionTest(EventsCase):
    def subscriptions(self, error: str) -> Any:
        """Returns a proxy that has rejected the SUBSCRIBE of a session with an error, and a lock of that session."""
        proxy, process = self.proxied(ttl=3)
        proxy.errors[(b"SUBSCRIBE",)] = error
        lock = process.lock(self.name)
        lock.acquire()
        until(lambda: proxy.commands(b"SUBSCRIBE"), "the subscription")
        return proxy, lock

    def test_forbidden_subscription_is_not_repeated_soon(self) -> None:
        proxy, lock = self.subscriptions("NOPERM this user has no permissions to access one of the channels")
        until(lambda: proxy.commands(b"SESSION.KEEPALIVE"), "a keepalive")
        for link in lock._session.lease().links:
            link.close()
        until(lambda: len(proxy.commands(b"SESSION.KEEPALIVE")) > 3, "keepalives on a new connection")
        self.assertEqual(len(proxy.commands(b"SUBSCRIBE")), 1)
        self.client.execute("LOCK.FORCE", self.name, lock.token)
        until(lambda: lock.lost, "the loss")

    def test_failed_subscription_is_repeated(self) -> None:
        proxy, lock = self.subscriptions("ERR not now")
        until(lambda: len(proxy.commands(b"SUBSCRIBE")) > 1, "another attempt")
        self.assertFalse(lock.lost)

    def test_forbidden_subscription_succeeds_once_it_is_allowed(self) -> None:
        with mock.patch.object(subscription, "FORBIDDEN_INTERVAL", 0.1):
            proxy, lock = self.subscriptions("NOPERM this user has no permissions to access one of the channels")
            proxy.errors.clear()
            channel = "__session__:" + lock._session.lease().id
            until(lambda: self.client.execute("PUBSUB", "NUMSUB", channel)[1], "the subscription")

    def test_subscriptions_that_time_out_leave_time_for_keepalives(self) -> None:
        with mock.patch.object(subscription, "RETRY_INTERVAL", 0.01):  # shorter than an attempt
            proxy, process = self.proxied(ttl=3)
            proxy.unanswered.add(b"SUBSCRIBE")
            lock = process.lock(self.name)
            lock.acquire()
            until(lambda: lock.lost or len(proxy.commands(b"SUBSCRIBE")) > 7, "attempts for longer than the TTL")
            self.assertFalse(lock.lost)
