"""Tests of references and completions."""

import uuid

import phonond
from phonond.reference import MOST_LEFT
from phonond.replies import mapping

from .events import EventsCase
from .harness import until


class ReferenceTest(EventsCase):
    def waiting(self):
        return len(mapping(self.client.execute("REF.INFO", self.name))["completions"])

    def test_the_last_one_finishes_the_work(self):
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

    def test_another_finishes_the_work_of_a_process_that_has_died(self):
        dies = phonond.Process(self.client)
        dies.reference(self.name)
        done = []
        self.process(ttl=1).on_completion(self.name, done.append)
        dies.close()  # has the same effect as a session expiry
        until(lambda: done, "the completion")

    def test_a_payload_waits_for_somebody_who_wants_it(self):
        process = self.process()
        for _ in range(3):
            with process.reference(self.name):
                self.client.execute("APPEND", self.name, "x")
            self.assertEqual(self.waiting(), 1)
        done = []
        process.reference(self.name).release(done.append)
        self.assertEqual([each.payload for each in done], [b"xxx"])

    def test_work_that_nobody_wants_does_not_pile_up(self):
        for process in self.process(), self.proxied(released=True)[1]:
            owner, session = uuid.uuid4().hex, self.client.execute("SESSION.OPEN", 60000)
            self.client.execute("REF.ACQUIRE", self.name, owner, "SESSION", session)
            self.client.execute("REF.RELEASE", self.name, owner)
            self.client.execute("SESSION.CLOSE", session)  # the executor dies
            for _ in range(MOST_LEFT + 10):
                with process.reference(self.name):
                    pass
            self.assertLess(self.waiting(), MOST_LEFT)
