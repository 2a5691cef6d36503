"""Process owns the locks, permits and references of an application, or of a part of one."""

import threading
import uuid
import weakref
from typing import Any, Callable, List, Optional, Protocol, Sequence, Union

from . import connections
from ._internal.jobs.scheduler import Scheduler
from ._internal.records.kinds import Kind
from ._internal.records.records import Classes
from ._internal.runtime.background import require_threads
from ._internal.sessions import exits
from ._internal.sessions.grant import name_of
from ._internal.sessions.session import DEFAULT_TTL, LONGEST_TTL, SHORTEST_TTL, Session
from ._internal.updates.outbox import Outbox, report_jobs
from ._internal.updates.takeover import Takeover
from .client import Client
from .completion import Complete, Completion, NotMineError
from .connections import ClientLike
from .election import Election
from .exceptions import NotAcquiredError, PhononError
from .lock import Lock
from .reference import Reference, _set_default_process
from .semaphore import Semaphore

# phonon considers a process dead after this many missed heartbeats.
_MISSED_HEARTBEATS = 5


class _Sample(Protocol):
    """Any Update."""

    def _register(self, classes: Classes) -> None: ...


def _ttl_for(heartbeat_interval: Optional[float]) -> float:
    if heartbeat_interval is None:
        return DEFAULT_TTL
    return min(max(_MISSED_HEARTBEATS * heartbeat_interval, SHORTEST_TTL), LONGEST_TTL)


def _abandon(session: Session) -> None:
    """Finalizes an unreferenced Process. The garbage collector may call it anywhere, so it takes no lock."""
    session.abandoned = True


class Process:
    """Holds an application's locks, permits and references. It is thread-safe.

    The first acquisition opens a session in the cluster, which a background thread keeps alive. If the application
    dies, or reaches no node for the session TTL, the cluster releases everything it held. The Process remains usable
    after that, but the locks that it held stay lost.

    In a forked child, the Process holds nothing and opens its own session.

    :param client: a Client, or the URL or directory for a new one. Default: the one from phonond.configure
    :param name: shown to operators
    :param ttl: the session TTL, in seconds
    :param meta: free text shown to operators
    :param on_lost: called with the reason, in its own thread, when the process loses anything it holds
    :param on_jeopardy: called with True when no keepalive has succeeded for half of the TTL, and with False when one
        succeeds again
    :param recover_failed_processes: whether to execute records that other processes left behind

    The other arguments are phonon's. host or hosts, with the options of Client, create a client. heartbeat_interval
    stands for a fifth of ttl. process_ttl and session_length are ignored.
    """

    AlreadyLocked = NotAcquiredError

    def __init__(
        self, client: Union[ClientLike, float] = None, host: Optional[str] = None, *,
        hosts: Optional[Sequence[str]] = None, name: Optional[str] = None, ttl: Optional[float] = None, meta: str = "",
        on_lost: Optional[Callable[[PhononError], object]] = None,
        on_jeopardy: Optional[Callable[[bool], object]] = None, heartbeat_interval: Optional[float] = None,
        recover_failed_processes: bool = True, process_ttl: float = 900, session_length: float = 900, **options: Any,
    ) -> None:
        require_threads()
        if host or hosts:
            options["host"] = host or hosts
        if isinstance(client, (int, float)):  # phonon's Process(process_ttl)
            process_ttl = session_length = client
            client = None
        if ttl is None:
            ttl = _ttl_for(heartbeat_interval)

        self.client: Client = connections._resolve(client, **options)
        self.process_ttl = process_ttl
        self.session_length = session_length
        self.heartbeat_interval = heartbeat_interval or ttl / _MISSED_HEARTBEATS
        self._session = Session(self.client._pool, name or uuid.uuid4().hex, ttl, meta, on_lost, on_jeopardy)
        self._session.owner = weak = weakref.ref(self)
        self._facade: Callable[[], Any] = lambda: None  # returns the phonond.asyncio.Process that wraps this one

        # Use a weak reference: the session's threads must not keep the Process alive.
        def load(kind: Kind, done: Completion) -> object:
            process = weak()
            if process is None:
                raise NotMineError("the Process was garbage-collected")
            return kind.cls._load_orphaned(process, done)

        def outbox() -> Optional[Outbox]:
            process = weak()
            return None if process is None else process._outbox

        classes = Classes(load)
        self._scheduler = Scheduler(self._session, report_jobs)
        self._takeover = Takeover(self._session, self._scheduler, classes, outbox)
        self._outbox: Outbox = Outbox(self._session, self._scheduler, classes, self._takeover, recover_failed_processes)
        weakref.finalize(self, _abandon, self._session).atexit = False
        exits.watch(self._session)

    @property
    def id(self) -> str:
        """The process name that operators see."""
        return self._session.name

    def close(self, timeout: Optional[float] = None) -> None:
        """Flushes the process's updates from all caches, and releases everything it holds. It is unusable afterwards.

        Updates that could not be merged stay in their caches. Raises the first error, unless an earlier call already
        raised one for the same update.

        It also stores records that other workers have abandoned, for up to five seconds. Updates that other threads add
        meanwhile are flushed too, and later ones raise ClosedError.

        A normal exit and SIGTERM flush as well. For the workers of RQ and Celery, the package wraps os._exit to do so;
        calls from other code still exit at once.

        :param timeout: seconds after which it raises PendingError, and leaves unstored records to other processes.
            Merging, without which updates would be lost, may take longer.
        """
        if self._session.closed:
            return
        error = self._outbox.close(timeout)
        self._session.close()
        if error is not None:
            raise error

    stop = close  # phonon's name

    def unknown(self, clear: bool = False) -> List[Any]:
        """Like LruCache.unknown, for updates that belong to no cache. Returns the Update objects."""
        found = self._outbox.unknown()
        if clear:
            self._outbox.given_up = [each for each in self._outbox.given_up if each not in found]
        return [each.update for each in found]

    def __enter__(self) -> "Process":
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def lock(
        self, name: str, *more: Any, ttl: Optional[float] = None, shared: bool = False, delay: float = 0.0,
        meta: str = "", blocking: bool = True, blocking_timeout: Optional[float] = None, block: bool = True,
    ) -> Lock:
        """Returns a lock, which a with statement acquires.

        :param name: the key. On a client from one of phonon's forms, it also takes phonon's lock, the key NAME.lock
        :param more: further keys, acquired atomically with the same token
        :param ttl: the maximum hold time, in seconds. Default: as long as the session
        :param shared: whether other shared holders may hold the lock concurrently
        :param delay: how long the lock stays unavailable after it is lost rather than released, in seconds
        :param meta: free text shown to operators
        :param blocking: whether to wait for the lock. If false, with raises NotAcquiredError when the lock is held.
        :param blocking_timeout: how long to wait, in seconds. Default: forever
        :param block: phonon's name for blocking
        """
        if len(more) == 1 and isinstance(more[0], bool):  # phonon's lock(name, block)
            block, more = more[0], ()
        keys = [name_of(each) for each in (name, *more)]
        if self._session.client.for_phonon:
            keys += [each + ".lock" for each in keys if not each.endswith(".lock") and each + ".lock" not in keys]
        return Lock(self._session, tuple(keys), ttl=ttl, shared=shared, delay=delay, meta=meta,
                    blocking=blocking and block, blocking_timeout=blocking_timeout)

    def semaphore(
        self, name: str, limit: int, *, permits: int = 1, blocking: bool = True,
        blocking_timeout: Optional[float] = None,
    ) -> Semaphore:
        """Returns a semaphore, whose permits a with statement acquires.

        :param limit: the total number of permits. Each request is granted by its own limit, so a rolling deployment can
            change it. A limit that an operator has set with SEM.LIMIT prevails.
        :param permits: how many to acquire
        """
        return Semaphore(self._session, name, limit, permits=permits, blocking=blocking,
                         blocking_timeout=blocking_timeout)

    def election(self, name: str, value: str = "") -> Election:
        """Returns a leader election in which this process can campaign.

        :param value: what other processes see while this one is the leader, such as its address
        """
        return Election(self._session, name, value)

    def reference(self, resource: str) -> Reference:
        """Acquires a reference to a resource. Each reference is counted separately and must be released."""
        return Reference(self._session, resource)

    def create_reference(self, resource: str, block: bool = True) -> Reference:
        """Acquires a reference under the resource's lock, for deployments that still run phonon clients.

        :param block: whether to wait for the lock. If false, raises AlreadyLocked when the lock is held.
        """
        key = resource + ".lock"
        held = self._session.lock_with(resource, key)  # as in phonon's "with process.lock(resource)"
        if held is not None:
            reference = Reference(self._session, resource)
            if held.error() is None:
                return reference
            reference.release()
        with Lock(self._session, (key,), blocking=block):
            return Reference(self._session, resource)

    def on_completion(self, wants: Union[str, Callable[[str], bool]], complete: Complete) -> None:
        """Registers complete as the handler of orphaned completions, such as those whose process has died.

        :param wants: a prefix of resource names, or a predicate on the name
        """
        if isinstance(wants, str):
            prefix = wants
            self._takeover.add(prefix, lambda name: name.startswith(prefix), complete)
        else:
            self._takeover.add("", wants, complete)

    def take_over(self, sample: _Sample) -> None:
        """Starts to execute the orphaned records of an update's class and collection, as its first use would.

        Call it when a worker starts, in case it gets no such update. The sample is not merged.
        """
        sample._register(self._outbox.classes)
        self._takeover.start()
        self._session.lease()


_default: Optional[Process] = None
_default_mu = threading.RLock()


def _default_process() -> Process:
    """Returns the Process for updates and references that are created without one."""
    global _default
    with _default_mu:
        if _default is None or _default._session.closed:
            _default = Process()
        return _default


_set_default_process(_default_process)
