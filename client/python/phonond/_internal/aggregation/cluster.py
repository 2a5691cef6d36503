"""Sends an aggregator's commands."""

import logging
from typing import Any, Callable, List, Optional, Sequence

import redis

from ...exceptions import ConfigError, MismatchError, NotAppliedError, UnknownOutcomeError
from ..runtime.background import start_thread
from ..runtime.claims import Latch
from ..runtime.clock import Backoff
from ..transport.link import Command, checked
from ..transport.pool import Pool
from ..transport.replies import is_too_old
from .rows import Schema

logger = logging.getLogger("phonond")

# How long a process that starts or exits waits for a node to answer at all, in seconds.
CONTACT_TIME = 1.0


def is_reply(error: object, prefix: str) -> bool:
    return isinstance(error, redis.ResponseError) and str(error).startswith(prefix)


class Cluster:
    """The cluster, as one aggregator uses it.

    :param stores: whether this process stores the aggregator
    :param destination: where it expects the rows to be stored, as AGG.BIND takes it, or None if it only adds
    """

    def __init__(
        self, client: Pool, schema: Schema, stores: bool, destination: Optional[str],
        on_error: Optional[Callable[[Exception], object]],
    ) -> None:
        self.client = client
        self.schema = schema
        self.binding_key = 0  # selects the bindings in the guard's table. It is known once reached is set
        self._destination = destination
        self._on_error = on_error
        self.reached = False  # whether a declaration has ever succeeded
        self._declared = False
        # Whether the database may be ahead of a cluster that does not know the aggregator, so that it has to confirm
        # the sources' positions.
        self._confirm = stores

    @property
    def forgotten(self) -> bool:
        """Whether the cluster has said that it has lost the aggregator, which is not declared again yet."""
        return self.reached and not self._declared

    def declare_promptly(self) -> None:
        """Like declare, but does not wait for a cluster that is down. It uses a thread: DNS has no timeout."""
        answered, ended = Latch(), Latch()
        errors: List[Exception] = []

        def run() -> None:
            try:
                with self.client.link(CONTACT_TIME) as link:
                    link.greet()
                answered.set()
                self.declare(self.client.reply_timeout)
            except Exception as error:
                errors.append(error)
            finally:
                ended.set()
                answered.set()

        if not start_thread("aggregator declaration", run):
            run()
        if not answered.wait(CONTACT_TIME) or not ended.wait(self.client.reply_timeout):
            raise UnknownOutcomeError("no node has answered in time")
        if errors:
            raise errors[0]

    def declare(self, within: Optional[float] = None) -> None:
        """Declares and binds the aggregator, unless that is done. It makes one attempt."""
        if self._declared:
            return
        options = ["CONFIRM"] if self._confirm else []
        try:
            with self.client.link(within) as link:
                link.call("AGG.DECLARE", self.schema.resource, *self.schema.declaration, *options)
                if self._destination is not None:
                    self.binding_key = link.call("AGG.BIND", self.schema.resource, self._destination)
        except redis.ResponseError as error:
            if is_full(error) or is_reply(error, "NOAGGREGATOR"):
                raise NotAppliedError(str(error)) from error
            _raise_refusal(error)
            raise ConfigError(f"cannot declare the aggregator {self.schema.name}: {error}") from error
        self.reached = self._declared = self._confirm = True

    def check_binding(self) -> None:
        """Raises MismatchError if the aggregator has been given another destination since it was declared."""
        self.call("AGG.BIND", self._destination)

    def pipeline(self, commands: Sequence[Command]) -> List[Any]:
        """Sends commands once, and returns a reply or an exception for each. If it raises, nothing was sent."""
        self.declare()
        with self.client.link() as link:
            replies = link.pipeline(commands, binary=range(len(commands)))
        if any(is_reply(reply, "NOAGGREGATOR") for reply in replies):  # the cluster has lost it
            self._declared = False
        return replies

    def call(self, name: str, *args: Any, within: Optional[float] = None) -> Any:
        """Sends a command about the aggregator until the cluster replies. It must be idempotent."""
        backoff = Backoff(self.client.timeout if within is None else within)
        while True:
            try:
                return checked(self.pipeline([(name, self.schema.resource, *args)]))[0]
            except (NotAppliedError, UnknownOutcomeError, redis.ResponseError) as error:
                _raise_refusal(error)
                final = isinstance(error, redis.ResponseError) and not is_reply(error, "NOAGGREGATOR")
                if final or not backoff.sleep():
                    raise

    def report(self, error: Exception) -> None:
        """Reports an error that has occurred in the background."""
        if self._on_error is None:
            logger.error("aggregator %s: %s", self.schema.name, error, exc_info=error.__cause__)
            return
        try:
            self._on_error(error)
        except (Exception, SystemExit):  # which would only end this thread
            logger.exception("on_error of the aggregator %s failed", self.schema.name)


def _raise_refusal(error: Exception) -> None:
    """Raises this package's exception for a reply that only an operator can change."""
    if is_reply(error, "MISMATCH"):
        raise MismatchError(str(error)) from error
    if is_too_old(error):
        raise ConfigError(
            f"the cluster is older than this client, so finish the upgrade of the nodes first: {error}") from error


def is_full(error: object) -> bool:
    """Whether a command was refused for lack of memory. Newer versions of redis-py strip the prefix."""
    return is_reply(error, "OOM") or type(error).__name__ == "OutOfMemoryError"
