"""Tests that an election can be followed."""

import asyncio

import phonond
import phonond.asyncio

from .events import EventsCase


class ObserveTest(EventsCase):
    def test_observer_follows_the_leader_through_an_outage_without_polling(self) -> None:
        proxy, watcher = self.proxied(timeout=0.3)
        leaders = watcher.election(self.name).observe()
        self.assertIsNone(next(leaders))
        with self.process().lock(self.name, meta="first"):
            self.assertEqual(next(leaders), "first")
        self.assertLessEqual(len(proxy.commands(b"LOCK.INFO")), 2)

        proxy.errors[b"EVENTS",] = "CLUSTERDOWN"
        with self.process().lock(self.name, meta="second"), self.assertLogs("phonond") as logs:
            phonond.election.logger.addFilter(heal := lambda _: proxy.errors.clear() or True)
            self.addCleanup(phonond.election.logger.removeFilter, heal)
            self.assertEqual((next(leaders), len(logs.output)), ("second", 1))
        watcher.close()
        self.assertRaises(phonond.ClosedError, list, leaders)

    def test_observer_with_asyncio(self) -> None:
        async def observe() -> None:
            async with phonond.asyncio.Process(self.app) as process:
                leaders = process.election(self.name).observe()
                self.assertIsNone(await leaders.__anext__())
                async with process.lock(self.name, meta="me"):
                    self.assertEqual(await leaders.__anext__(), "me")
                self.assertIsNone(await leaders.__anext__())
        asyncio.run(observe())
