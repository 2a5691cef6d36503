"""Claims completions and reports their results, for many jobs in one pipeline."""

import random
import traceback
from collections import OrderedDict
from contextlib import suppress
from typing import Any, List, Optional, Tuple

from ...completion import Completion
from ...exceptions import DeadLetterError, MismatchError, PendingError
from ..runtime.clock import now
from ..sessions.lease import Lease
from ..sessions.session import Session
from ..transport import replies
from ..transport.link import Command
from .guards import MISMATCH, is_refusal
from .job import SUSPECT_CRASHES, Job, Purpose, Task, Verdict
from .retries import Retries, UnknownFieldError

# The successive delays, in seconds, before a process claims a record again for which the cluster has no backoff.
DELAYS = (1.0, 3.0, 9.0, 27.0, 30.0)

# How many resources a process remembers such a delay for.
MAX_DELAYED = 10000

# After failing on a record with unknown fields, a process leaves it to newer ones for this many seconds beyond the
# backoff.
HEAD_START = 5.0

# The cluster keeps this many bytes of an error.
LONGEST_ERROR = 1024

# Bounds of the interval at which a job polls a completion that others hold, in seconds. A flush polls more often.
FIRST_POLL, LONGEST_POLL, LONGEST_FLUSH_POLL = 0.002, 5.0, 0.1


class Claimer:
    """Its methods take jobs whose mutexes the caller holds. They raise cluster-wide errors."""

    def __init__(self, session: Session, retries: Retries) -> None:
        self._session = session
        self._retries = retries
        self._delays: "OrderedDict[str, Tuple[int, float]]" = OrderedDict()  # the count and the end, by resource

    def delayed_until(self, resource: str) -> float:
        """Returns the time before which this process must not claim a completion of the resource."""
        return self._delays.get(resource, (0, 0.0))[1]

    def _delay(self, resource: str, seconds: Optional[float] = None) -> float:
        count = self._delays.pop(resource, (0, 0.0))[0]
        until = now() + (seconds or DELAYS[min(count, len(DELAYS) - 1)] * random.uniform(1, 1.25))
        self._delays[resource] = count + 1, until
        if len(self._delays) > MAX_DELAYED:
            with suppress(KeyError):
                self._delays.popitem(last=False)
        return until

    def exchange(self, ended: List[Job], wanting: List[Job]) -> None:
        """Reports the results of the ended jobs' tasks, and then claims a completion for each wanting job."""
        tasks = [(job, job.task) for job in ended if job.task is not None]
        reports = [_report(job, task, self._retries) for job, task in tasks]
        if wanting:
            self._announce(wanting)
            found, lease = self._session.acquire_all(lambda lease: reports + [_claim(job, lease) for job in wanting])
        else:
            found = self._session.client.persist_all(reports)
            lease = None

        for (job, task), reply in zip(tasks, found):
            self._reported(job, task, reply)
        if lease is not None:
            for job, reply in zip(wanting, found[len(reports):]):
                self._claimed(job, lease, reply)

    def _announce(self, jobs: List[Job]) -> None:
        for job in jobs:
            self._session.remember(job.owner)
            job.begin_claim()

    def _reported(self, job: Job, task: Task, reply: Any) -> None:
        verdict, error, _ = task.results[0]
        if isinstance(reply, Exception):
            job.fail(_refusal(job, reply, error))
            job.due = now() + LONGEST_POLL
            return

        if verdict is Verdict.STORED:
            self._delays.pop(job.resource, None)
            # After a reply of 0, the next claim finds out whether the completion is still pending.
            if reply == 1 and task.done.generation == job.generation:
                job.finish()
            job.steps += 1
            job.pause = job.retry_at = 0.0
        elif verdict is Verdict.DECLINED:
            self._declined(job, task)
        elif error is not None:
            self._failed(job, task, error, reply if verdict is Verdict.FAILED else None)
        job.task = None

    def _declined(self, job: Job, task: Task) -> None:
        if job.purpose is Purpose.TAKEOVER or job.purpose is Purpose.MERGE and task.handler is not None:
            self._delay(job.resource)  # each claim costs two log entries
        job.types = job.types or ("",)
        job.wait_reason = "an older record has another type"
        if job.purpose is Purpose.MERGE:
            job.keep_going()
        else:
            job.finish()

    def _failed(self, job: Job, task: Task, error: BaseException, reply: Any) -> None:
        """:param reply: that to REF.FAIL, or None if the attempt was cancelled, or its claim had ended"""
        if reply is not None and replies.text(reply[0]) == "dead":
            self._delays.pop(job.resource, None)
            dead = _dead_letter(job, task.done.generation, describe(error))
            dead.__cause__ = error
            if job.split or task.done.generation == job.generation:
                job.dead = dead
            job.fail(dead)
            job.steps += 1
            if task.done.generation == job.generation:
                job.finish()
            else:
                job.keep_going()
            return

        if reply is None:
            until = self._delay(job.resource)
        elif isinstance(error, UnknownFieldError):
            until = self._delay(job.resource, reply[2] / 1000 + HEAD_START)
        else:
            until = now() + reply[2] / 1000

        job.due = job.retry_at = until
        job.fail(error)
        job.mismatch = isinstance(error, MismatchError)
        job.wait_reason = f"the last attempt failed with {describe(error)}"
        if job.purpose is Purpose.TAKEOVER:
            job.finish()
        else:
            job.keep_going()

    def _claimed(self, job: Job, lease: Lease, reply: Any) -> None:
        if isinstance(reply, Exception):
            self._refused(job, reply)
        elif (status := replies.text(reply[0])) == "claimed":
            _, generation, token, modified, payload, kind, attempts, crashes = reply
            done = Completion(job.resource, generation, modified, payload, token)
            handler = job.choose(generation, replies.text(kind))
            _begin(job, Task(done, lease, handler, job.alone or crashes >= SUSPECT_CRASHES, attempts))
        elif status == "busy":
            _, generation, state, kind, retry_ms, error = reply
            _wait(job, generation, replies.text(state), replies.text(kind), retry_ms / 1000, replies.text(error))
        else:
            if status == "dead":
                job.dead = _dead_letter(job, reply[1], replies.text(reply[2]))
                job.fail(job.dead)
            job.finish()
        job.end_claim()

    def _refused(self, job: Job, reply: Exception) -> None:
        job.fail(_refusal(job, reply))
        job.due = now() + LONGEST_POLL
        if job.purpose is Purpose.TAKEOVER:
            self._delay(job.resource)  # the takeover finds it again at each poll
            job.finish()


def _refusal(job: Job, reply: Exception, failure: Optional[BaseException] = None) -> Exception:
    """Returns the error for a refused claim or report. failure is the handler's error, if that was being reported."""
    if not replies.is_forbidden(reply):
        return reply
    after = "" if failure is None else f", after the attempt had failed with {describe(failure)}"
    error = PendingError(f"{job.resource} is safe in the cluster, but may not be stored yet: {reply}{after}")
    error.__cause__ = reply
    return error


def _report(job: Job, task: Task, retries: Retries) -> Command:
    verdict, error, _ = task.results[0]
    if verdict is Verdict.STORED:
        job.executed = task.done.generation
        return b"REF.DONE", job.resource, task.done.token
    if verdict is not Verdict.FAILED:
        return "REF.YIELD", job.resource, task.done.token
    assert error is not None
    return "REF.FAIL", job.resource, task.done.token, describe(error).encode(), "MAXATTEMPTS", retries.limit(task)


def describe(error: BaseException) -> str:
    """Returns the class and the message of any exception, as valid UTF-8. A guard's refusal has no class."""
    text = str(error) if is_refusal(error) else traceback.format_exception_only(type(error), error)[0].strip()
    return text.encode("utf-8", "backslashreplace")[:LONGEST_ERROR].decode("utf-8", "ignore")


def _claim(job: Job, lease: Lease) -> Command:
    until = () if job.generation is None else ("UNTIL", job.generation)
    types = [word for kind in job.types for word in ("TYPE", replies.payload(kind))]
    return ("REF.CLAIM", job.resource, job.owner, "SESSION", lease.id, *until, *types)


def _begin(job: Job, task: Task) -> None:
    if task.done.generation == job.executed:  # the claim was lost before the acknowledgement
        task.finish(Verdict.STORED)
    job.retry_at = 0.0
    job.mismatch = False
    job.task = task


def _wait(job: Job, generation: int, state: str, kind: str, retry: float, error: str) -> None:
    """Records that the oldest completion cannot be claimed."""
    if generation != job.head:
        job.head, job.pause, job.steps = generation, 0.0, job.steps + bool(job.head)
    foreign = state == "ready" and job.choose(generation, kind) is None
    if state == "ready" and not foreign and job.types and kind not in job.types:
        job.types += (kind,)
        return

    left_to_others = foreign or job.purpose is Purpose.REFERENCE and generation == job.generation
    if job.purpose is Purpose.TAKEOVER or left_to_others and job.purpose is not Purpose.MERGE:
        job.finish()
        return

    longest = LONGEST_FLUSH_POLL if job.watched(now()) else LONGEST_POLL
    job.pause = min(max(2 * job.pause, FIRST_POLL), longest)
    job.retry_at = now() + retry if state == "backoff" else 0.0
    job.due = job.retry_at or now() + job.pause
    job.mismatch = state == "backoff" and error.startswith(MISMATCH)
    if foreign:
        job.wait_reason = f"an older record has the type {kind!r}"
    elif state == "backoff":
        job.wait_reason = f"the last attempt failed with {error}"
    else:
        job.wait_reason = "another executor holds it"


def _dead_letter(job: Job, generation: int, error: str) -> DeadLetterError:
    return DeadLetterError(f"generation {generation} of {job.resource} is a dead letter: {error}")
