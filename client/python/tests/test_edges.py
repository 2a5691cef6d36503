"""Updates with unusual input, unusual options, or at the moment when their process closes."""

import phonond

from .events import EventsCase
from .faults import CommandProxy
from .harness import nodes


class EdgesTest(EventsCase):
    def test_edge_a_refused_key_does_not_affect_other_updates(self) -> None:
        process, cache = self.process(), phonond.LruCache()
        cache.set("x", self.event(process))
        with self.assertRaises(phonond.EncodingError):
            cache.set("y", self.event(process, _id="half of an emoji: \ud83d"))
        with self.assertRaisesRegex(Exception, "too long"):
            cache.set("z", self.event(process, _id="z" * 70000))
        cache.expire_all()
        self.assertEqual((self.docs(), len(cache), process._outbox.active()), ([{"n": 1}], 0, []))

    def test_edge_a_time_that_is_no_number_is_refused(self) -> None:
        for option in "soft_session", "hard_session":
            with self.assertRaisesRegex(phonond.ConfigError, option):
                self.event(self.process(), **{option: None})

    def test_edge_a_client_may_decode_responses(self) -> None:
        for released in False, True:
            proxy = CommandProxy(nodes()[0], released)
            self.addCleanup(proxy.close)
            client = phonond.Client(proxy.address, db=1, decode_responses=True)
            self.addCleanup(client.close)
            process = self.process(client=client)
            self.event(process, "é", init_cache=True).end_session()
            process.close()
        self.assertEqual(self.docs(), [{"é": 1}] * 2)
