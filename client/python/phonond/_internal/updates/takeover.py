"""Finds completions that no process is working on, such as those whose process has died, and turns them into jobs."""

import logging
import os
from functools import partial
from typing import Callable, Dict, List, NamedTuple, Optional, Protocol, Sequence, Tuple

import redis

from ...completion import Complete
from ...exceptions import PendingError, PhononError
from ..jobs.job import SUSPECT_CRASHES, Handler, Job, Purpose, Watch, callback_handler
from ..jobs.scheduler import Scheduler
from ..records.records import Classes, Query
from ..runtime.clock import Backoff, jitter, now
from ..sessions.lease import Lease
from ..sessions.owners import new_owner
from ..sessions.session import Session
from ..transport import replies
from ..transport.link import checked
from .delivery import Change, Delivery

logger = logging.getLogger("phonond")

# The polling interval, in seconds.
INTERVAL = 1.0

# The maximum number of records per query and group.
PAGE = 1000

# A closing process begins to execute other processes' records for at most this many seconds.
CLOSING_TIME = 5.0

# The type of each record, and its number of crashes, by resource.
_Records = Dict[str, Tuple[str, int]]


class Deliveries(Protocol):
    """A process's unfinished deliveries. Outbox implements it."""

    def active(self) -> List[Delivery]: ...
    def updates(self) -> Dict[str, Change]: ...
    def resume(self) -> None: ...


class _Callback(NamedTuple):
    prefix: str
    wants: Callable[[str], bool]
    complete: Complete
    handler: Handler


class Takeover:
    """The background worker of a Process: it retries unfinished deliveries and finds orphaned completions.

    :param outbox: returns the process's outbox, or None if the Process was garbage-collected
    """

    def __init__(
        self, session: Session, scheduler: Scheduler, classes: Classes, outbox: Callable[[], Optional[Deliveries]],
    ) -> None:
        self._session = session
        self._scheduler = scheduler
        self._classes = classes
        self._outbox = outbox
        self._callbacks: List[_Callback] = []
        self._started = self._stopped = False
        self._failure = ""  # why the polls fail, as last logged

    def add(self, prefix: str, wants: Callable[[str], bool], complete: Complete) -> None:
        self._callbacks.append(_Callback(prefix, wants, complete, callback_handler(complete)))
        self.start()
        self._session.lease()

    def start(self) -> None:
        """Schedules the worker to start with the next use of the session."""
        if not self._started:
            self._session.add_lease_thread(self._run)
            self._started = True

    def callback(self, resource: str) -> Optional[_Callback]:
        """Returns the Process.on_completion handler that matches a resource, if any."""
        return next((each for each in list(self._callbacks) if each.wants(resource)), None)

    def _run(self, lease: Lease) -> None:
        """Polls for completions. When the lease expires, opens a new one."""
        pause = 0.0
        while not lease.over.wait(pause):
            pause = jitter(min(INTERVAL, self._session.ttl / 2))
            try:
                self._resume()
                polling = not self._stopped and self._scheduler.executor.room()
                if polling and self._round(now() + INTERVAL):
                    pause = 0.0
                self._failure = ""
            except (PhononError, redis.RedisError) as error:
                self._note_failure(error)
            except Exception:
                logger.exception("failed to poll for completions")

        backoff = Backoff(float("inf"))
        while lease.pid == os.getpid() and not (self._session.closed or self._session.abandoned):
            try:
                self._session.lease()  # starts this thread's successor
                return
            except (PhononError, redis.RedisError) as error:
                logger.log(replies.log_level(error), "failed to open a new session: %s", error)
                backoff.sleep()

    def _note_failure(self, error: Exception) -> None:
        if str(error) != self._failure:
            self._failure = str(error)
            logger.log(replies.log_level(error), "failed to poll for the records of other processes: %s", error)

    def _resume(self) -> None:
        outbox = self._outbox()
        if outbox is not None:
            outbox.resume()

    def stop(self, poll: bool) -> None:
        """Stops polling. If poll is set, takes over what is ready first, as a short job would otherwise never do."""
        stopped, self._stopped = self._stopped, True
        if stopped or not poll or not self._session.used:
            return
        end = now() + CLOSING_TIME
        try:
            self._round(end)
            self._finish(self._adopted(), end)
        except (PhononError, redis.RedisError) as error:
            self._note_failure(error)

    def collect(self) -> Optional[PendingError]:
        """Executes the records that the scheduler has spilled. Returns an error if one may not be stored."""
        count = left = self._scheduler.spilled
        if not count:
            return None

        try:
            while left > 0:
                executed = self._round(float("inf"), flushing=True)
                left = left - executed if executed else 0
            failed = self._finish(self._adopted(), float("inf")) or self._any_in_backoff()
        except (PhononError, redis.RedisError) as error:
            return PendingError(f"all updates are merged, but some records may not be stored yet: {error}")

        if failed:
            return PendingError("all updates are merged, but execute has failed for some records, which are retried")
        self._scheduler.spilled -= count
        return None

    def _any_in_backoff(self) -> bool:
        """Whether a record of this process's classes waits for a retry."""
        exact, _ = self._classes.queries()
        return bool(self._list("backoff", exact, 1))

    def _adopted(self) -> List[Job]:
        return [job for job in self._scheduler.jobs() if job.purpose is Purpose.TAKEOVER]

    def _round(self, until: float, flushing: bool = False) -> int:
        """Executes orphaned completions, and returns how many. After until, their jobs continue in the background.

        :param flushing: whether a flush waits for them, and for those that the background has taken over already
        """
        found = self._orphans()
        together = [job for job in found if not job.alone] + (self._adopted() if flushing else [])
        self._finish(together, until)
        # A crash counts against every claim of the session, so a record that may have caused one is claimed alone.
        for job in found:
            if job.alone and now() < until:
                self._finish([job], until)
        return sum(job.steps > 0 for job in {*together, *found})

    def _finish(self, jobs: List[Job], until: float) -> bool:
        """Returns whether any of the jobs failed."""
        watch = Watch(exclusive=True)
        self._scheduler.add(jobs, watch)
        failures = self._scheduler.finish(jobs, 0, watch=watch, until=until)
        self._scheduler.report({job: job.error for job in jobs if job.error is not None})
        return bool(failures)

    def _ready(self) -> _Records:
        """Lists the records that nobody has claimed."""
        exact, loose = self._classes.queries()
        exact += dict.fromkeys(Query(each.prefix, None) for each in list(self._callbacks))
        return self._list("ready", exact + loose, PAGE)

    def _orphans(self) -> List[Job]:
        """Returns a new job for each ready record that this process can execute and is not working on."""
        rows = self._ready()
        outbox = self._outbox()
        if not rows or outbox is None:
            return []

        # Read the outbox first: a delivery leaves it after its job has entered the scheduler.
        updates = outbox.updates()
        merging = {each.resource for each in outbox.active() if each.released}
        own = {job.resource: job for job in self._scheduler.jobs()}
        jobs = []
        at = now()
        for resource, (kind, crashes) in rows.items():
            if resource in own:
                own[resource].due = 0.0
            elif resource not in merging and self._scheduler.claimer.delayed_until(resource) <= at:
                select = partial(self._select, resource, updates.get(resource))
                if select(kind) is not None:
                    job = Job(Purpose.TAKEOVER, resource, new_owner(self._session.name), select)
                    job.types = (kind,)
                    job.alone = crashes >= SUSPECT_CRASHES
                    jobs.append(job)
        return jobs

    def _list(self, state: str, queries: Sequence[Query], count: int) -> _Records:
        commands = []
        for each in queries:
            of_type = ("TYPE", each.type) if each.type else ()
            commands.append(("REF.RECORDS", "STATE", state, "PREFIX", each.prefix, *of_type, "COUNT", count))

        found = self._session.client.persist_all(commands)
        rows = [replies.mapping(row) for reply in checked(found) for row in reply]
        return {replies.text(row["resource"]): (replies.text(row["type"]), row["crashes"]) for row in rows}

    def _select(self, resource: str, update: Optional[Change], kind: str) -> Optional[Handler]:
        """:param update: a cached update of the resource, whose constructor's attributes execute may need"""
        callback = self.callback(resource)
        if callback is not None:
            return callback.handler
        return self._classes.select(resource, kind) if update is None else update._select_older(kind)
