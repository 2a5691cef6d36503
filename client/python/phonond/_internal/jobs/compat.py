"""Detects the commands for completions that old nodes lack, or that users created for them may not run.

Up to 0.2.1: nodes lack the option DEFER of REF.RELEASE.
Up to 0.3.0: nodes lack REF.CLAIM, REF.FAIL and REF.RECORDS, so completions are claimed with REF.WAITLAST.
Up to 0.4.0: nodes lack the option COALESCE of REF.MERGE.
"""

from typing import Any, Callable, Dict, List, NamedTuple, Optional, Tuple

import redis

from ...completion import Completion
from ..runtime.clock import now
from ..sessions.session import Session
from ..transport import replies
from ..transport.compat import unsupported
from ..transport.pool import Pool
from .job import Job, Task, Verdict

# How many completions without a payload may stay pending in a cluster that does not support DEFER.
MAX_PENDING = 100

# After the cluster has rejected a command, the older protocol is used for this many seconds.
PROBE_INTERVAL = 3.0

# Likewise for COALESCE (feature level 7), whose rejection costs a whole pipeline.
COALESCE_INTERVAL = 60.0


class JobSupport:
    """Whether the cluster treats completions as jobs (feature level 6), and lets this user do so."""

    def __init__(self, client: Pool) -> None:
        self._client = client
        self._confirmed = False
        self._probe_at = 0.0
        self._coalesce_at = 0.0
        self.coalesces = False  # whether the last REF.MERGE with COALESCE was accepted

    def may_coalesce(self) -> bool:
        return now() >= self._coalesce_at

    def rejects_coalescing(self, reply: object) -> bool:
        """Like rejects, for a REF.MERGE with COALESCE."""
        if not isinstance(reply, Exception):
            self.coalesces = True
        elif unsupported(reply) and not isinstance(reply, redis.exceptions.NoPermissionError):
            self.coalesces, self._coalesce_at = False, now() + COALESCE_INTERVAL
            return True
        return False

    def likely(self) -> bool:
        """Whether no command was rejected recently."""
        return now() >= self._probe_at

    def available(self, resource: str) -> bool:
        """Like likely, but asks the cluster if in doubt."""
        if not self._confirmed and self.likely():
            reply, = self._client.persist_all([("REF.INSPECT", resource, "COUNT", 0)])
            self._confirmed = not isinstance(reply, Exception)
            self.rejects(reply)
        return self._confirmed

    def rejects(self, reply: object) -> bool:
        """Returns whether the reply to a command of that level calls for the older protocol, and remembers it."""
        if not unsupported(reply) or _forbids_key(reply):
            return False
        self._confirmed, self._probe_at = False, now() + PROBE_INTERVAL
        return True


def _forbids_key(reply: object) -> bool:
    return isinstance(reply, redis.exceptions.NoPermissionError) and "to run" not in str(reply)


def lacks_jobs(support: JobSupport, tasks: List[Tuple[Job, Task]], wanting: List[Job]) -> bool:
    """Whether an exchange needs REF.CLAIM or REF.FAIL, and cannot use them."""
    needs_jobs = wanting or [job for job, task in tasks if task.results[0].verdict is Verdict.FAILED]
    return bool(needs_jobs) and not support.available(needs_jobs[0].resource)


class Steps(NamedTuple):
    """What the module claiming does to a job, whichever command claims its completion."""

    announce: Callable[[List[Job]], None]
    refused: Callable[[Job, Exception], None]
    wait: Callable[..., None]
    begin: Callable[[Job, Task], None]


def claim(session: Session, wanting: List[Job], steps: Steps) -> None:
    """Claims completions with REF.INFO and REF.WAITLAST."""
    if not wanting:
        return
    jobs = [job for job in wanting if job.needs_task()]
    kinds: Dict[Job, Dict[int, str]] = {}
    infos = session.client.persist_all([("REF.INFO", job.resource) for job in jobs])
    for job, info in zip(jobs, infos):
        if isinstance(info, Exception):
            steps.refused(job, info)
        elif known := _electable(job, _completions(info), steps):
            kinds[job] = known
            continue
        job.end_claim()
    if not kinds:
        return

    steps.announce(list(kinds))
    found, lease = session.acquire_all(
        lambda lease: [("REF.WAITLAST", job.resource, job.owner, "SESSION", lease.id) for job in kinds])
    for (job, known), reply in zip(kinds.items(), found):
        if isinstance(reply, Exception):
            steps.refused(job, reply)
        elif reply is None:
            steps.wait(job, next(iter(known)), "executing")
        else:
            modified, generation, token, payload = reply
            done = Completion(job.resource, generation, modified, payload, token)
            task = Task(done, lease, job.choose(generation, known.get(generation, "")), job.alone)
            if generation not in known:  # its type is unknown
                task.finish(Verdict.RETURNED)
            steps.begin(job, task)
        job.end_claim()


def _completions(info: Any) -> List[Dict[str, Any]]:
    """Returns the waiting completions in a reply of REF.INFO."""
    return [replies.mapping(each) for each in replies.mapping(info)["completions"]]


def _electable(job: Job, waiting: List[Dict[str, Any]], steps: Steps) -> Optional[Dict[int, str]]:
    """Returns the types of the waiting generations if the job can claim the oldest."""
    known = {each["generation"]: replies.text(each.get("type") or "") for each in waiting}
    oldest = next(iter(known), 0)
    if not waiting or job.generation is not None and oldest > job.generation:
        job.finish()
    elif (executor := replies.text(waiting[0]["executor"])) not in ("", job.owner):
        steps.wait(job, oldest, "executing")
    elif not executor and job.choose(oldest, known[oldest]) is None:
        steps.wait(job, oldest, "ready", known[oldest])
    else:
        return known
    return None


def lacks_defer(reply: object) -> bool:
    """Whether a REF.RELEASE must be sent again without DEFER."""
    return unsupported(reply)


def backlogged(session: Session, resource: str) -> bool:
    """Whether completions are accumulating for lack of DEFER. At 1000, the cluster would reject new references."""
    info = replies.mapping(session.client.persist("REF.INFO", resource))
    return len(info["completions"]) >= MAX_PENDING
