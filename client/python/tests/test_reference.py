"""Tests of references and completions."""

import uuid

import phonond
from phonond._internal.transport.replies import mapping

from .events import EventsCase
from .harness import until


class ReferenceTest(EventsCase):
    def waiting(self):
        return len(mapping(self.client.execute("REF.INFO", self.name))["completions"])

    def test_last_release_runs_the_completion(self):
        first, second = self.process().reference(self.name), self.process().reference(self.name)
        self.assertEqual((first.count(), first.modified(), second.times_modified()), (2, 1, 1))
        self.client.execute("SET", self.name, "payload")
        done = []
        self.assertFalse(first.release(done.append))
        self.assertTrue(second.release(done.append))
        self.assertFalse(second.release(done.append))
        self.assertEqual([(each.payload, each.times_modified) for each in done], [(b"payload", 1)])
        self.assertEqual(self.waiting(), 0)
        self.assertTrue(second.lost)
        with self.assertRaises(phonond.LostError):
            second.times_modified()

    def test_on_completion_takes_over_from_a_dead_process(self):
        dies = phonond.Process(self.app)
        dies.reference(self.name)
        done = []
        self.process(ttl=1).on_completion(self.name, done.append)
        dies.close()  # has the same effect as a session expiry
        until(lambda: done, "the completion")

    def test_payload_is_kept_until_a_release_has_a_handler(self):
        process = self.process()
        for _ in range(3):
            with process.reference(self.name):
                self.client.execute("APPEND", self.name, "x")
            self.assertEqual(self.waiting(), 1)
        done = []
        process.reference(self.name).release(done.append)
        self.assertEqual([each.payload for each in done], [b"xxx"])

    def test_unhandled_completions_do_not_accumulate(self):
        process = self.process()
        for forced in False, True:
            owner, session = uuid.uuid4().hex, self.client.execute("SESSION.OPEN", 60000)
            self.client.execute("REF.ACQUIRE", self.name, owner, "SESSION", session)
            self.client.execute("REF.RELEASE", self.name, owner)
            self.client.execute("SESSION.CLOSE", session)  # the executor dies
            for _ in range(20):
                with process.reference(self.name) as reference:
                    reference.force_expiry = forced
            self.assertLessEqual(self.waiting(), 2, forced)
