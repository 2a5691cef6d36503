"""Tests of long-lived connections to a host name whose addresses change."""

import socket
import threading
from typing import Any, Callable, List
from unittest import mock

import phonond
from phonond._internal.transport import names

from .harness import Case, nodes, until

HERE, ELSEWHERE = "127.0.0.1", "127.0.0.2"


class NamesTest(Case):
    def setUp(self) -> None:
        super().setUp()
        self.answer: Callable[[], List[str]] = lambda: [HERE]
        self.dialed: Callable[[], List[str]] = lambda: [HERE]  # the answer for new connections
        self.lookups = self.dials = 0
        real = socket.getaddrinfo

        def resolve(host: str, port: Any, *args: Any) -> Any:
            if host != "node.test":
                return real(host, port, *args)
            self.lookups += port is None
            self.dials += port is not None
            return [real(ip, port, *args)[0] for ip in (self.answer() if port is None else self.dialed())]

        for patch in (mock.patch("socket.getaddrinfo", resolve),
                      mock.patch.multiple(names, LOOKUP_INTERVAL=0, MOVED_AFTER=3)):
            patch.start()
            self.addCleanup(patch.stop)
        self.named = phonond.Client("node.test:" + nodes()[0].rpartition(":")[2], reply_timeout=3)
        self.addCleanup(self.named.close)

    def subscribe(self) -> Any:
        subscription = self.named.pubsub()
        subscription.subscribe(self.id())
        until(subscription.get_message)
        return subscription

    def test_subscription_reconnects_after_a_move(self) -> None:
        subscription = self.subscribe()
        self.answer = lambda: [ELSEWHERE]
        until(subscription.get_message, "a second confirmation")

    def test_session_reconnects_after_a_move(self) -> None:
        with phonond.Process(self.named) as process, process.lock(self.id()):
            until(lambda: self.lookups > 2 * names.MOVED_AFTER)
            before = self.dials
            self.answer = lambda: [ELSEWHERE]
            until(lambda: self.dials >= before + 2, "two new connections")

    def test_round_robin_does_not_interrupt_a_subscription(self) -> None:
        subscription = self.subscribe()
        self.answer = lambda: [ELSEWHERE] if self.lookups % 2 else [ELSEWHERE, HERE]
        until(lambda: self.assertIsNone(subscription.get_message()) or self.lookups > 4 * names.MOVED_AFTER)

    def test_failing_resolver_does_not_interrupt_a_subscription(self) -> None:
        subscription = self.subscribe()
        before = self.dials
        self.answer = self.dialed = mock.Mock(side_effect=socket.gaierror(socket.EAI_AGAIN, "temporary failure"))
        until(lambda: self.assertIsNone(subscription.get_message()) or self.dials > before, "the watchdog's ping")

    def test_hung_lookup_delays_no_message(self) -> None:
        subscription = self.subscribe()
        over = threading.Event()
        self.addCleanup(over.set)
        self.answer = hung = mock.Mock(side_effect=lambda: over.wait() and [HERE])
        until(lambda: self.assertIsNone(subscription.get_message()) or hung.called)
        self.named.publish(self.id(), "news")
        until(subscription.get_message)
