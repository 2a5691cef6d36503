"""Tests how the cluster's replies change the state of a job. They need no cluster."""

import unittest
from typing import Any
from unittest import mock

from phonond._internal.jobs.claiming import Claimer
from phonond._internal.jobs.job import Job, Purpose, State, Verdict, callback_handler
from phonond._internal.jobs.retries import Retries

LAST = 7  # the job's last generation
HANDLER = callback_handler(print)

BACKOFF = [b"backoff", 1, 1000]
DEAD = [b"dead", 1, 0]


def claimed(generation: int) -> Any:
    return [b"claimed", generation, 100 + generation, 1, b"payload", b"", 0, 0]


def busy(state: bytes, generation: int, kind: bytes = b"") -> Any:
    return [b"busy", generation, state, kind, 0, b""]


def new_job(purpose: Purpose) -> Job:
    """Returns a job that can execute only untyped records."""
    job = Job(purpose, "resource", "owner", {"": HANDLER}.get)
    if purpose is not Purpose.TAKEOVER:
        job.generation = LAST
    return job


class JobStatesTest(unittest.TestCase):
    def setUp(self) -> None:
        self.session = mock.Mock()
        self.claimer = Claimer(self.session, Retries())

    def claim(self, job: Job, reply: Any) -> None:
        self.session.acquire_all.side_effect = [([reply], mock.Mock())]
        self.claimer.exchange([], [job])

    def report(self, job: Job, verdict: Verdict, reply: Any) -> None:
        assert job.task is not None
        job.task.finish(verdict, OSError("down") if verdict is Verdict.FAILED else None)
        self.session.client.persist_all.return_value = [reply]
        self.claimer.exchange([job], [])

    def test_job_is_claiming_until_it_has_the_reply(self) -> None:
        job = new_job(Purpose.MERGE)
        self.session.acquire_all.side_effect = ConnectionError
        self.assertRaises(ConnectionError, self.claimer.exchange, [], [job])
        self.assertEqual((job.state, job.may_hold_claim()), (State.CLAIMING, True))

        self.claim(job, busy(b"executing", LAST))
        self.assertEqual((job.state, job.may_hold_claim()), (State.ACTIVE, False))

    def test_purpose_decides_what_a_job_waits_for(self) -> None:
        for reply, waiting in [
            (busy(b"executing", LAST - 1), {Purpose.MERGE, Purpose.RELEASE, Purpose.REFERENCE}),
            (busy(b"executing", LAST), {Purpose.MERGE, Purpose.RELEASE}),
            (busy(b"ready", LAST - 1, b"other type"), {Purpose.MERGE}),
        ]:
            for purpose in Purpose:
                job = new_job(purpose)
                self.claim(job, reply)
                self.assertIs(job.state, State.ACTIVE if purpose in waiting else State.FINISHED, (purpose, reply))

    def test_job_finishes_when_its_last_generation_is_stored_or_dead(self) -> None:
        for verdict, reply, at_last in [
            (Verdict.STORED, 1, State.FINISHED),
            (Verdict.STORED, 0, State.ACTIVE),
            (Verdict.FAILED, DEAD, State.FINISHED),
            (Verdict.FAILED, BACKOFF, State.ACTIVE),
            (Verdict.FAILED, None, State.ACTIVE),  # the claim has ended
        ]:
            for generation, want in (LAST - 1, State.ACTIVE), (LAST, at_last):
                job = new_job(Purpose.MERGE)
                self.claim(job, claimed(generation))
                self.report(job, verdict, reply)
                self.assertEqual((job.state, job.task), (want, None), (generation, verdict, reply))

    def test_repeated_report_can_resume_a_finished_job(self) -> None:
        job = new_job(Purpose.MERGE)
        self.claim(job, claimed(LAST))
        task = job.task
        self.report(job, Verdict.FAILED, DEAD)

        job.task = task  # as after an interrupt before the report's last assignment
        self.report(job, Verdict.FAILED, BACKOFF)
        self.assertIs(job.state, State.ACTIVE)
