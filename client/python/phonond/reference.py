"""Distributed reference counting. A Reference declares that a process is using a resource."""

import logging
from typing import Any, Callable, List, Mapping, Optional, Sequence, Union

from ._internal.jobs.job import Handler, Job, Purpose, Select, callback_handler
from ._internal.records import records
from ._internal.sessions.grant import name_of
from ._internal.sessions.lease import Held
from ._internal.sessions.owners import new_owner
from ._internal.sessions.session import Session, SessionOwner
from ._internal.transport import replies
from ._internal.transport.link import checked
from .completion import Complete, Completion, NotMineError
from .exceptions import LostError, NotAppliedError, PendingError, PhononError, UnknownOutcomeError
from .lock import Lock

logger = logging.getLogger("phonond")

_default_process: Optional[Callable[[], SessionOwner]] = None


def _set_default_process(provider: Callable[[], SessionOwner]) -> None:
    """Supplies the Process for phonon's Reference(resource). The module process, which builds on this one, calls it."""
    global _default_process
    _default_process = provider


class Reference:
    """A reference to a resource. Create it with Process.reference.

    The cluster counts the references of all processes, including phonon's clients and the Go client. The key named
    after the resource may hold its payload, the data that the processes build together. A reference is released at the
    latest when its process's session expires.

    phonon's clients remove references that have been unused for half an hour. If such clients share the resource, call
    refresh_session regularly to keep a reference for longer.
    """

    def __init__(
        self, session: Union[Session, SessionOwner, str, bytes, None] = None, resource: Union[str, bytes, None] = None,
        block: bool = True,
    ) -> None:
        if session is None or isinstance(session, (str, bytes)):
            resource = resource if session is None else session
            assert _default_process is not None
            session = _default_process()

        self._prepare(session if isinstance(session, Session) else session._session, name_of(resource))
        self.block = block
        try:
            self._take()
        except BaseException:
            self._session.forget(self.owner)
            self._session.check_orphans()
            raise

    @classmethod
    def _prepared(cls, session: Session, resource: str) -> "Reference":
        """Returns a reference that has an owner name but is not acquired yet."""
        reference = cls.__new__(cls)
        reference._prepare(session, resource)
        return reference

    def _prepare(self, session: Session, resource: str) -> None:
        self.resource = resource
        self._session = session
        self._process: Any = session.owner()
        self.owner = new_owner(session.name)
        self.block = True  # the default for lock()
        self.force_expiry = False  # whether release completes the generation even if other references remain
        self._missing = False  # whether the cluster has reported that the reference does not exist
        self.released = False
        self._held: Optional[Held] = None
        self._generation = 0

    def _take(self) -> None:
        """Acquires the reference. It is idempotent while the reference exists."""
        checked(_acquire_references(self._session, [self]))

    def __enter__(self) -> "Reference":
        return self

    def __exit__(self, *exc: object) -> None:
        self.release()

    @property
    def generation(self) -> int:
        """The reference's generation. A new, higher generation starts when an unreferenced resource is acquired."""
        return self._generation

    def count(self) -> int:
        """Returns the number of references to the resource."""
        return int(self._session.client.persist("REF.COUNT", self.resource))

    def lock(self, block: Optional[bool] = None, *, blocking_timeout: Optional[float] = None) -> Lock:
        """Returns the resource's lock, which phonon's clients and the Go client also use.

        :param block: whether to wait for it. If false, with raises Process.AlreadyLocked when the lock is held.
        """
        block = self.block if block is None else block
        return Lock(self._session, (self.resource + ".lock",), blocking=block, blocking_timeout=blocking_timeout)

    @property
    def lost(self) -> bool:
        """Whether the reference was released or its session was lost."""
        return self.released or self._held is None or self._held.error() is not None

    def error(self) -> Optional[PhononError]:
        """Returns why the reference is not held, or None if it is held."""
        if self.released or self._held is None:
            return LostError(f"the reference to {self.resource} was released")
        return self._held.error()

    def _over(self) -> None:
        """Records that the cluster has released the reference."""
        self.released = True
        if self._held is not None:
            self._session.drop(self._held)

    def modified(self) -> int:
        """Increments and returns the resource's modification count.

        After an UnknownOutcomeError the modification may have been counted.
        """
        return self._touch(self._session.client.execute("REF.TOUCH", self.resource, self.owner, "MODIFIED"))

    def times_modified(self) -> int:
        """Returns the resource's modification count in this generation."""
        return self._touch(self._session.client.persist("REF.TOUCH", self.resource, self.owner))

    def _touch(self, reply: Any) -> int:
        if reply is None:
            raise self.error() or LostError(f"the reference to {self.resource} does not exist any more")
        return replies.numbers(reply)[1]

    def release(self, complete: Optional[Complete] = None) -> bool:
        """Releases the reference, and returns whether it was the resource's last one.

        If it was, calls complete with the completion. Without complete, any payload is left to a Process.on_completion
        handler or to the next generation. A second release does nothing. After a NotAppliedError the reference is still
        held, and release can be retried.
        """
        if complete is not None:
            handler = callback_handler(complete)
            return self._release(lambda kind: handler, handler, wait=True)
        return self._release(None, _DISCARD_IF_EMPTY)

    def _release(self, select: Optional[Select], own: Optional[Handler], wait: bool = False) -> bool:
        """Releases the reference. own handles its completion; select handles older ones, or None skips them."""
        if self.released:
            return False
        error = self.error()
        self.released = True  # prevents a concurrent release
        clean = False
        try:
            try:
                reply = self._send_release(defer=select is None) if error is None else None
            except NotAppliedError:
                self.released = False
                raise
            self._over()

            lease = self._held.lease if self._held else None
            select_older = select or (lambda kind: _DISCARD_IF_EMPTY)
            job = Job.after_release(Purpose.REFERENCE, self.resource, self.owner, reply, lease, select_older, own)
            # A forced completion is not deferred, so empty ones would accumulate behind an older one.
            if job is not None and (select is not None or job.task is not None or self.force_expiry):
                self._finish(job, wait)
            clean = True
            return job is not None
        finally:
            if self.released:
                self._over()
                self._session.forget(self.owner)
                if not clean:
                    self._session.check_orphans()

    def _send_release(self, defer: bool) -> Any:
        """Sends REF.RELEASE and returns the reply. Retries are safe: the last owner gets the same reply again."""
        client = self._session.client
        command = ("REF.RELEASE", self.resource, self.owner)
        if self.force_expiry:
            return client.persist(*command, "COMPLETE")
        # Defer only if there is a payload or an older completion; otherwise finish the completion immediately.
        if defer and client.persist("EXISTS", self.resource, f"phonon_{self.resource}.completions"):
            return client.persist(*command, "DEFER")
        return client.persist(*command)

    def _finish(self, job: Job, wait: bool) -> None:
        """Runs the handlers in this thread, which may hold the resource's lock."""
        error = self._process._scheduler.finish([job], self._session.wait_limit if wait else 0, inline=True).get(job)
        if job.may_hold_claim():
            self._session.forget(self.owner)
            self._session.check_orphans()
        if error is None:
            return

        only_delayed = isinstance(error, PendingError) and not isinstance(error, UnknownOutcomeError)
        if error is job.error or not only_delayed:
            raise error
        if wait:
            logger.warning("leaving the completion of %s to others: %s", self.resource, job.wait_reason)

    # Compatibility with phonon

    @property
    def resource_key(self) -> str:
        return self.resource

    def dereference(
        self, callback: Optional[Callable[..., object]] = None, args: Optional[Sequence[Any]] = None,
        kwargs: Optional[Mapping[str, Any]] = None, block: Optional[bool] = None,
    ) -> bool:
        """Like release, but passes args and kwargs to the callback instead of the completion.

        Without a callback, the last reference deletes the payload, as in phonon, with two exceptions: a cache's record
        is left to its Update class, and a matching on_completion handler of this process receives the payload. block is
        ignored, because no lock is needed.
        """
        if callback is not None:
            function = callback
            return self.release(lambda done: function(*(args or ()), **(kwargs or {})))
        registered = self._process._takeover.callback(self.resource)

        def discard(done: Completion) -> object:
            if records.is_record(done):
                raise NotMineError("the payload is an LruCache record")
            return registered.complete(done) if registered is not None and done.payload is not None else None
        return self._release(lambda kind: None if kind else callback_handler(discard), None)

    def refresh_session(self) -> None:
        """Marks the reference as still in use."""
        self.times_modified()

    increment_times_modified = modified
    get_times_modified = times_modified


def _discard_if_empty(done: Completion) -> None:
    if done.payload is not None:
        raise NotMineError("another process may need the payload")


_DISCARD_IF_EMPTY = callback_handler(_discard_if_empty)


def _acquire_references(session: Session, references: Sequence[Reference]) -> List[Optional[Exception]]:
    """Acquires references in one pipeline, and returns the error reply for each, or None."""
    if not references:
        return []
    for each in references:
        session.remember(each.owner)

    found, lease = session.acquire_all(
        lambda lease: [("REF.ACQUIRE", each.resource, each.owner, "SESSION", lease.id) for each in references])
    for each, reply in zip(references, found):
        if not isinstance(reply, Exception):
            if each._held is not None:
                session.drop(each._held)
            each._generation = replies.numbers(reply)[1]
            each._held = Held(lease, each.owner, (each.resource,))
            each._missing = False
            session.keep(each._held)
    return [reply if isinstance(reply, Exception) else None for reply in found]
