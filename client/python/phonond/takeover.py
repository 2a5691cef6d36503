"""Executes orphaned completions, such as those whose process has died."""

import logging
import os
import uuid
from functools import partial
from typing import Callable, List, Optional, Tuple

import redis

from . import replies
from .claims import Claim, Mutex
from .clock import Backoff, jitter
from .completion import Complete, Job, advance
from .exceptions import PhononError
from .lease import Lease
from .records import Classes
from .session import Session

logger = logging.getLogger("phonond")

# How many completions are claimed at a time. The rest stay available to other processes.
BATCH = 100


class Takeover:
    """The background worker of a Process: it retries unfinished deliveries and executes orphaned completions.

    :param resume: resumes the process's own unfinished work, and returns the resources still in progress
    """

    def __init__(self, session: Session, classes: Classes, resume: Callable[[], List[str]]) -> None:
        self._session = session
        self._classes = classes
        self._resume = resume
        self._handlers: List[Tuple[Callable[[str], bool], Complete]] = []
        self._working = Mutex()
        self._stopped = False

    def add(self, wants: Callable[[str], bool], complete: Complete) -> None:
        self._handlers.append((wants, complete))
        self.start()
        self._session.lease()

    def start(self) -> None:
        """Schedules the worker to start with the next use of the session."""
        self._session.add_lease_thread(self._run)

    def stop(self) -> None:
        """Stops the worker, and waits for the completions that it is executing."""
        self._stopped = True
        backoff = Backoff(self._session.wait_limit, 0.001, 0.05)
        while self._working.taken() and not self._working.taken_by_caller() and backoff.sleep():
            pass

    def _forked(self) -> None:
        self._working = Mutex()

    def handler(self, resource: str) -> Optional[Complete]:
        """Returns the Process.on_completion handler that matches a resource, if any."""
        return next((complete for wants, complete in list(self._handlers) if wants(resource)), None)

    def _run(self, lease: Lease) -> None:
        """Polls for completions about twice per TTL. When the lease expires, opens a new one."""
        while not lease.over.wait(jitter(self._session.ttl / 2)):
            try:
                self._poll()
            except (PhononError, redis.RedisError) as error:
                logger.info("failed to poll for completions: %s", error)
            except Exception:
                logger.exception("failed to poll for completions")
        backoff = Backoff(float("inf"))
        while lease.pid == os.getpid() and not (self._session.closed or self._session.abandoned):
            try:
                self._session.lease()  # starts this thread's successor
                return
            except (PhononError, redis.RedisError) as error:
                logger.info("failed to open a new session: %s", error)
                backoff.sleep()

    def _poll(self) -> None:
        own = set(self._resume())
        pending = [name for name in map(replies.text, self._session.client.persist("REF.PENDING"))
                   if name not in own and (self._classes.may_have(name) or self.handler(name) is not None)]
        for i in range(0, len(pending), BATCH):
            claim = Claim()
            with claim.running:
                if not self._working.take(claim) or self._stopped:
                    return
                self._execute(pending[i:i + BATCH])

    def _execute(self, resources: List[str]) -> None:
        owner = f"{self._session.name}/{uuid.uuid4().hex}"
        jobs = [Job(resource, owner, partial(self._select, resource)) for resource in resources]
        try:
            advance(self._session, jobs)
        finally:
            self._session.forget(owner)
            if any(job.election is not None for job in jobs):
                self._session.check_orphans()
        for job in jobs:
            if job.error is not None:
                logger.error("the completion of %s failed, and will be tried again", job.resource, exc_info=job.error)

    def _select(self, resource: str, kind: str) -> Optional[Complete]:
        return self.handler(resource) or self._classes.select(resource, kind)
