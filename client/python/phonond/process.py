"""Process is a program, or a part of it, that holds locks, permits and references."""

import atexit
import logging
import threading
import uuid
import weakref
from typing import TYPE_CHECKING, Any, Callable, List, Optional, Sequence, Type, Union

from . import connections, forks
from .client import Client
from .completion import Complete, Completion, NotMineError
from .election import Election
from .exceptions import NotAcquiredError, PhononError
from .lock import Lock
from .outbox import Outbox
from .records import Classes
from .reference import Reference
from .semaphore import Semaphore
from .session import DEFAULT_TTL, LONGEST_TTL, SHORTEST_TTL, Session
from .takeover import Takeover

if TYPE_CHECKING:
    from .update import Update

logger = logging.getLogger("phonond")

# phonon takes a process for dead when this many of its heartbeats are missing.
MISSED_HEARTBEATS = 5

_sessions: "weakref.WeakSet[Session]" = weakref.WeakSet()


@atexit.register
def _close_all() -> None:
    """Flushes the caches at the end of the program, and releases what it holds."""
    for session in list(_sessions):
        process = session.owner()
        try:
            if isinstance(process, Process):
                process.close()
            session.close()
        except Exception as error:
            logger.error("updates were not stored at the end of the program: %r", error)


def _abandon(session: Session) -> None:
    """Is called when nobody has a process any more. The garbage collector may call it anywhere, so it takes no lock."""
    session.abandoned = True


class Process:
    """Holds locks, permits and references for this program. Threads can share it.

    The first of them opens a session in the cluster, which a thread renews. If the program dies, or no node hears from
    it for the time to live, the cluster gives all that it held to others. The process can still be used after that,
    but each lock that it held is lost for good.

    In a forked child, the process holds nothing, and opens a session of its own.

    :param client: the connections. Default: those of phonond.configure. A number is phonon's process_ttl.
    :param host: one node, for a Client of its own
    :param hosts: several nodes, for a Client of its own
    :param name: is shown to operators
    :param ttl: the time to live, in seconds
    :param meta: is shown to operators, too
    :param on_lost: is called in a thread of its own with the reason, if the process loses anything that it holds
    :param on_jeopardy: is called with True when no node has confirmed the session for half of the time to live, and
        with False when a node confirms it again
    :param heartbeat_interval: phonon's way to give ttl, which is five times as long
    :param recover_failed_processes: whether to execute the records of updates that other processes have left
    :param process_ttl: has no effect, because a reference lasts as long as the session. Nor has session_length.
    :param options: the options of a Client of its own, such as port
    """

    AlreadyLocked = NotAcquiredError

    def __init__(
        self, client: Union[Client, float, None] = None, host: Optional[str] = None, *,
        hosts: Optional[Sequence[str]] = None, name: Optional[str] = None, ttl: Optional[float] = None, meta: str = "",
        on_lost: Optional[Callable[[PhononError], object]] = None,
        on_jeopardy: Optional[Callable[[bool], object]] = None, heartbeat_interval: Optional[float] = None,
        recover_failed_processes: bool = True, process_ttl: float = 900, session_length: float = 900, **options: Any,
    ) -> None:
        if host or hosts:
            options["host"] = host or hosts
        if isinstance(client, (int, float)):
            process_ttl = session_length = client
            client = None
        if client is None:
            client = connections.client(**options)
        elif options:
            raise TypeError(f"{', '.join(options)} cannot be given together with a client")
        if ttl is None:
            ttl = DEFAULT_TTL if heartbeat_interval is None else min(
                max(MISSED_HEARTBEATS * heartbeat_interval, SHORTEST_TTL), LONGEST_TTL)
        self.client = client
        self.process_ttl, self.session_length = process_ttl, session_length
        self.heartbeat_interval = heartbeat_interval or ttl / MISSED_HEARTBEATS
        self._session = Session(client, name or uuid.uuid4().hex, ttl, meta, on_lost, on_jeopardy)
        self._session.owner = weak = weakref.ref(self)
        self._facade: Callable[[], Any] = lambda: None  # returns its Process of phonond.asyncio

        # The threads of the session must not keep the process alive.
        def execute(kind: Type["Update"], done: Completion) -> object:
            process = weak()
            if process is None:
                raise NotMineError("the process has ended")
            return kind._execute_left(process, done)

        def resume() -> List[str]:
            process = weak()
            return [] if process is None else process._outbox.resume()
        classes = Classes(execute)
        self._takeover = Takeover(self._session, classes, resume)
        self._outbox: Outbox = Outbox(self._session, classes, self._takeover, recover_failed_processes)
        forks.watch(self._takeover)
        weakref.finalize(self, _abandon, self._session).atexit = False
        _sessions.add(self._session)

    @property
    def id(self) -> str:
        """The name of the process, by which operators see it."""
        return self._session.name

    def close(self) -> None:
        """Flushes the process's updates from all caches, and releases all that it holds. It cannot be used any more.

        Updates that could not be merged stay in their caches. The first error is raised, unless an earlier call has
        raised one about the same update.
        """
        if self._session.closed:
            return
        error = self._outbox.close()
        self._session.close()
        if error is not None:
            raise error

    def unknown(self, clear: bool = False) -> List["Update"]:
        """Does the same as LruCache.unknown for updates without a cache."""
        found = self._outbox.unknown()
        if clear:
            self._outbox.given_up = [each for each in self._outbox.given_up if each not in found]
        return [each.update for each in found]

    stop = close  # phonon's name

    def __enter__(self) -> "Process":
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def lock(
        self, name: str, *more: Any, ttl: Optional[float] = None, shared: bool = False, delay: float = 0.0,
        meta: str = "", blocking: bool = True, blocking_timeout: Optional[float] = None, block: bool = True,
    ) -> Lock:
        """Returns a lock for use in a with statement, which waits for it.

        :param name: the key. phonon adds ".lock" to it, and this does not.
        :param more: further keys, which are acquired in the same step, with the same token
        :param ttl: how long the lock is held at most, in seconds. Default: as long as the session
        :param shared: whether others can hold the lock at the same time, if they share it, too
        :param delay: for how many seconds nobody gets the lock after it was lost rather than released
        :param meta: is shown to operators
        :param blocking: whether to wait if others hold the lock. Without waiting, with raises NotAcquiredError.
        :param blocking_timeout: how long to wait, in seconds. Default: without a limit
        :param block: phonon's name for blocking, which may also be the second argument
        """
        if len(more) == 1 and isinstance(more[0], bool):
            block, more = more[0], ()
        return Lock(self._session, (name, *more), ttl=ttl, shared=shared, delay=delay, meta=meta,
                    blocking=blocking and block, blocking_timeout=blocking_timeout)

    def semaphore(
        self, name: str, limit: int, *, permits: int = 1, blocking: bool = True,
        blocking_timeout: Optional[float] = None,
    ) -> Semaphore:
        """Returns permits for use in a with statement, which waits for them.

        :param limit: the number of permits that there are. All users have to give the same one.
        :param permits: how many to acquire
        """
        return Semaphore(self._session, name, limit, permits=permits, blocking=blocking,
                         blocking_timeout=blocking_timeout)

    def election(self, name: str, value: str = "") -> Election:
        """Returns an election, in which this process can be a candidate.

        :param value: what the others learn of the leader, such as its address
        """
        return Election(self._session, name, value)

    def reference(self, resource: str) -> Reference:
        """Acquires a reference to a resource. Each reference counts, and has to be released."""
        return Reference(self._session, resource)

    def create_reference(self, resource: str, block: bool = True) -> Reference:
        """Acquires a reference as phonon does: under the lock of the resource, for fleets with phonon's old clients.

        :param block: whether to wait for the lock. Else this raises AlreadyLocked if others hold it.
        """
        with Lock(self._session, (resource + ".lock",), blocking=block):
            return Reference(self._session, resource)

    def on_completion(self, wants: Union[str, Callable[[str], bool]], complete: Complete) -> None:
        """Calls complete for completions that no process executes, for example because their process has died.

        :param wants: the beginning of the names of the resources, or a function that accepts a name
        """
        if isinstance(wants, str):
            prefix = wants
            self._takeover.add(lambda name: name.startswith(prefix), complete)
        else:
            self._takeover.add(wants, complete)


_default: Optional[Process] = None
_default_mu = threading.RLock()


def default_process() -> Process:
    """Returns the process of updates and references that are made without one."""
    global _default
    with _default_mu:
        if _default is None or _default._session.closed:
            _default = Process()
        return _default
