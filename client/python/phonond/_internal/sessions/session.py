"""Session manages the lease on which a process's locks, permits and references depend.

A Lease is one server-side session, renewed by a keepalive thread. When it expires, everything held under it is lost,
and Session opens a new one for the next acquisition.
"""

import logging
import os
import threading
import uuid
import weakref
from typing import Any, Callable, List, Optional, Protocol, Sequence, Set, Tuple, TypeVar

import redis

from ...exceptions import ClosedError, ConfigError, LostError, PhononError, SessionLostError
from ..runtime import forks
from ..runtime.clock import Backoff, jitter, milliseconds, now
from ..runtime.coroutines import Loop, resolve
from ..transport import replies
from ..transport.link import Command, Link
from ..transport.pool import FIRST_PAUSE, LONGEST_PAUSE, Pool
from .lease import Held, Lease
from .orphans import Orphans, grants
from .subscription import Subscription

logger = logging.getLogger("phonond")

T = TypeVar("T")

DEFAULT_TTL = 30.0
SHORTEST_TTL, LONGEST_TTL = 1.0, 86400.0

# The lease is renewed this many times per TTL. A keepalive times out after half of that interval, but no sooner than
# SHORTEST_WAIT seconds, which leaves time to try other nodes.
KEEPALIVES_PER_TTL = 3
SHORTEST_WAIT = 0.25

# The keepalive thread checks for work at least this often, in seconds.
POLL_INTERVAL = 0.5

# Timeout of SESSION.CLOSE in Session.close, in seconds.
CLOSE_TIME = 5.0


class Session:
    """Tracks what a process holds in the cluster. It is thread-safe."""

    def __init__(
        self, client: Pool, name: str, ttl: float, meta: str,
        on_lost: Optional[Callable[[PhononError], object]], on_jeopardy: Optional[Callable[[bool], object]],
    ) -> None:
        if not SHORTEST_TTL <= ttl <= LONGEST_TTL:
            raise ConfigError(f"invalid ttl {ttl:g} s: must be from {SHORTEST_TTL:g} to {LONGEST_TTL:g} s")
        self.client = client
        self.name = name
        self.ttl = ttl
        self._meta = meta
        self._on_lost = on_lost
        self._on_jeopardy = on_jeopardy
        self._lease_threads: List[Callable[[Lease], object]] = []
        # A weak reference to the Process. Locks and references hold a strong one, because the session is closed when
        # the Process is garbage-collected.
        self.owner: Callable[[], object] = lambda: None
        self.abandoned = False  # the Process was garbage-collected: the keepalive thread closes the session
        self.loop: Loop = None  # the event loop for coroutine callbacks
        self._reset()
        forks.watch(self)

    def _reset(self) -> None:
        # The locks are reentrant, because a signal handler may use the session.
        self._opening = threading.RLock()
        self._mu = threading.RLock()
        self._wake = False  # requests an immediate keepalive
        self._lease: Optional[Lease] = None
        self._closed = False
        self._held: Set[Held] = set()
        self._multiple: "weakref.WeakSet[Held]" = weakref.WeakSet()  # the grants of several keys
        self._owners: Set[str] = set()  # the owner names with held or pending acquisitions
        self._orphans = Orphans(self.client, self._owners)

    def _forked(self) -> None:
        lease = self._lease
        closed = self._closed
        held = self._held
        self._reset()
        self._closed = closed
        error = SessionLostError("the session belongs to the parent process and cannot be used after fork")
        for each in held:
            each.lose(error)

        if lease is not None:
            lease._mu = threading.RLock()
            lease.end(error)
            for link in lease.links:  # gevent's threads survive a fork, and would read the parent's replies
                link.close()

    @property
    def closed(self) -> bool:
        return self._closed

    @property
    def used(self) -> bool:
        """Whether a lease was ever opened."""
        return self._lease is not None

    @property
    def wait_limit(self) -> float:
        """How long a call waits for other holders, in seconds: long enough for a dead process's session to expire."""
        return self.ttl + self.client.timeout

    def call(self, callback: Callable[..., object], *args: Any) -> None:
        """Calls a user callback, and awaits its result if that is a coroutine."""
        resolve(callback(*args), self.loop)

    # Leases

    def lease(self, within: Optional[float] = None) -> Lease:
        """Returns the current lease, opening one if needed."""
        forks.check()
        with self._opening:
            lease = self._lease
            if self._closed:
                raise ClosedError("the process is closed")

            if lease is None or lease.error() is not None:
                opened = self._open(within)
                if self._lease is lease:  # otherwise a signal handler opened one first, and this one expires unused
                    self._lease = opened
                lease = self._lease or opened

            if not lease.started:
                for run in self._keepalive_loop, *self._lease_threads:
                    _start("session", _once, lease, run)
                lease.started = True
            return lease

    def _open(self, within: Optional[float]) -> Lease:
        # The client chooses the id, so that a repeated request does not open a second session.
        sent = now()
        reply = self.client.persist("SESSION.OPEN", milliseconds(self.ttl), "ID", uuid.uuid4().hex,
                                    "NAME", self.name, "META", self._meta, within=within)
        lease = Lease(replies.text(reply), self.ttl)
        lease.renewed(sent)
        if lease.left() < self.ttl / 2:  # opening was slow, so much of the TTL may have elapsed
            sent = now()
            self.client.persist("SESSION.KEEPALIVE", lease.id, within=within)
            lease.renewed(sent)
        return lease

    def add_lease_thread(self, run: Callable[[Lease], object]) -> None:
        """Calls run once per lease, in its own thread. It must return when the lease expires."""
        with self._opening:
            if run not in self._lease_threads:
                if self._lease is not None:
                    self._lease.started = False
                self._lease_threads.append(run)

    def hold(self, owner: str, request: Callable[[Lease], T], within: Optional[float] = None) -> Tuple[T, Lease]:
        """Calls request, which acquires something for owner under a lease and must be idempotent.

        If the lease expires before the reply, retries with a new lease. The caller must call forget once the owner
        holds nothing.
        """
        self.remember(owner)
        try:
            while True:
                lease = self.lease(within)
                try:
                    reply = request(lease)
                except redis.ResponseError as error:
                    if not str(error).startswith("NOSESSION"):
                        raise
                    lease.end(SessionLostError(f"session expired or closed: {error}"))
                    continue
                if lease.error() is None:
                    return reply, lease
        except BaseException as error:
            if not isinstance(error, redis.ResponseError):
                self.check_orphans()
            self.forget(owner)
            raise

    def persist(self, *args: Any, waits: float = 0.0, within: Optional[float] = None) -> Any:
        """Like Pool.persist, for a command that acquires something for this session."""
        reply, attempts = self.client.attempts(*args, waits=waits, within=within)
        if attempts > 1:
            self.check_orphans()  # a hung node may apply the first attempt after the grant has been released
        return reply

    def acquire_all(self, request: Callable[[Lease], Sequence[Command]]) -> Tuple[List[Any], Lease]:
        """Like hold, for a pipeline. Pass its owners to remember first. Error replies are returned, not raised."""
        backoff = Backoff(self.wait_limit)
        while True:
            lease = self.lease()
            found = self.client.persist_all(request(lease), self.check_orphans)
            for reply in found:
                if isinstance(reply, redis.ResponseError) and str(reply).startswith("NOSESSION"):
                    lease.end(SessionLostError(f"session expired or closed: {reply}"))
            error = lease.error()
            if error is None:
                return found, lease
            if lease.pid != os.getpid() or not backoff.sleep():
                raise error

    def remember(self, owner: str) -> None:
        """Registers an owner name before it acquires anything, so that its grants are not released as orphans."""
        with self._mu:
            self._owners.add(owner)

    def keep(self, held: Held) -> None:
        """Tracks held, so that its loss triggers on_lost."""
        with self._mu:
            self._held.add(held)
            if len(held.keys) > 1:
                self._multiple.add(held)

    def lock_with(self, *keys: str) -> Optional[Held]:
        """Returns a grant that is held on all of several keys, if any."""
        with self._mu:
            return next((each for each in self._multiple if set(keys) <= set(each.keys) and each.error() is None), None)

    def drop(self, held: Held) -> bool:
        """Stops tracking held. Returns False if it was not tracked."""
        with self._mu:
            known = held in self._held
            self._held.discard(held)
        return known

    def forget(self, owner: str) -> None:
        """Unregisters an owner name. Anything that it still holds in the cluster becomes an orphan."""
        with self._mu:
            self._owners.discard(owner)

    def check_orphans(self) -> None:
        """Starts checking for orphaned grants. Call it when the outcome of an acquire or release is unknown."""
        self._orphans.suspect()
        self._wake = True

    def close(self) -> None:
        """Closes the lease, which releases everything the process holds."""
        with self._opening:
            self._closed = True
            lease = self._lease

        self._wake = True
        if lease is None:
            return

        alive = lease.error() is None
        lease.end(ClosedError("the process is closed"))
        if alive:
            try:
                self.client.persist("SESSION.CLOSE", lease.id, within=CLOSE_TIME)
            except (PhononError, redis.RedisError) as error:
                logger.warning("failed to close session %s, it will expire after its TTL: %s",
                               lease.id, error)

        thread = lease.threads.get(self._keepalive_loop)
        if thread is not None and thread is not threading.current_thread():
            thread.join(CLOSE_TIME)

    # The keepalive thread

    def _keepalive_loop(self, lease: Lease) -> None:
        """Renews a lease until it expires or is closed."""
        # Dedicated connections, so that nothing delays a renewal: one for keepalives, one for loss notifications.
        control: Optional[Link] = None
        subscriber: Optional[Link] = None
        subscription = Subscription(lease.id)
        due = now() + self.ttl / KEEPALIVES_PER_TTL - (self.ttl - lease.left())
        jeopardy = False
        pause = FIRST_PAUSE
        try:
            while lease.error() is None:
                if self.abandoned:
                    self.close()
                    break

                try:
                    for link in control, subscriber:
                        if link is not None:
                            link.follow_name()
                    if control is None:  # hung nodes must not keep the loop from reporting jeopardy
                        until_jeopardy = max(lease.left() - self.ttl / 2, self._request_timeout(lease))
                        control = self._connect(lease, lease.left() if jeopardy else until_jeopardy)

                    # A due keepalive goes first. Each step of subscribing delays the next by one timeout at most.
                    if now() >= due or self._wake:
                        self._wake = False
                        self._keepalive(lease, control)
                        due = now() + jitter(self.ttl / KEEPALIVES_PER_TTL)
                        if subscriber is not None:  # detect a hung node on that connection
                            subscriber.call("PING", within=self._request_timeout(lease))
                    elif subscriber is None:
                        subscriber = self._connect(lease, self._request_timeout(lease))
                        subscription.reset()
                    elif subscription.attempt(subscriber, self._request_timeout(lease)):
                        due = now()  # notifications may have been missed while unsubscribed
                    elif subscriber.poll(max(min(POLL_INTERVAL, due - now()), 0.001)):
                        self._wake = True
                except (PhononError, redis.RedisError) as error:
                    logger.log(replies.log_level(error), "session %s was not renewed: %s", lease.id, error)
                    control = self._if_open(control)
                    subscriber = self._if_open(subscriber)
                    due = now()
                    lease.over.wait(min(pause, max(self._request_timeout(lease), 0)))
                    pause = min(2 * pause, LONGEST_PAUSE)
                else:
                    if subscriber is not None:
                        pause = FIRST_PAUSE

                if jeopardy != (lease.left() < self.ttl / 2):
                    jeopardy = not jeopardy
                    if self._on_jeopardy is not None and lease.left() > 0:
                        _start("callback", self.call, self._on_jeopardy, jeopardy)
        finally:
            for link in control, subscriber:
                if link is not None:
                    link.close()
            lease.end(SessionLostError("the session's keepalive thread failed"))  # no-op if already ended
            self._handle_expiry(lease)

    def _connect(self, lease: Lease, within: float) -> Link:
        link = self.client.connect(within, self._request_timeout(lease))
        lease.links = [link, *(each for each in lease.links if not each.closed)]
        return link

    def _if_open(self, link: Optional[Link]) -> Optional[Link]:
        """Returns link if it is still open. Otherwise marks its node as failed and returns None."""
        if link is not None and link.closed:
            self.client.leave(link.address)
            return None
        return link

    def _request_timeout(self, lease: Lease) -> float:
        """Returns the keepalive thread's timeout per request."""
        return min(lease.left(), max(self.ttl / KEEPALIVES_PER_TTL / 2, SHORTEST_WAIT))

    def _keepalive(self, lease: Lease, link: Link) -> None:
        """Sends one keepalive. If the cluster reports new losses, the reply counts only once they are known."""
        sent = now()
        try:
            reply = link.call("SESSION.KEEPALIVE", lease.id, within=self._request_timeout(lease))
            losses = replies.numbers(reply)[1]
            if losses > lease.losses:
                self._orphans.suspect()  # a recovery counts as a loss, and can bring back what was released
                self._find_losses(lease, link)
        except redis.ResponseError as error:
            if not str(error).startswith("NOSESSION"):
                raise
            lease.end(SessionLostError(f"session expired or closed: {error}"))
            return
        lease.losses = losses
        lease.renewed(sent)
        self._orphans.search(lease)

    def _find_losses(self, lease: Lease, link: Link) -> None:
        """Reports the grants that SESSION.INFO no longer lists."""
        with self._mu:
            held = [each for each in self._held if each.lease is lease and each.token is not None]
        owns = grants(link.call("SESSION.INFO", lease.id, within=lease.left()))
        there = {(replies.text(each["key"]), int(each["token"])) for each in owns}
        for each in held:
            missing = [key for key in each.keys if (key, each.token) not in there]
            if missing and self.drop(each):
                each.lose(LostError(f"{missing[0]} was revoked"))
                self._notify_lost([each])

    def _handle_expiry(self, lease: Lease) -> None:
        """Reports everything held under an expired lease as lost."""
        if lease.pid != os.getpid():
            return  # gevent's threads survive a fork, and must not close the parent's session
        with self._mu:
            lost = [each for each in self._held if each.lease is lease]
            self._held.difference_update(lost)

        error = lease.error()
        if isinstance(error, ClosedError):
            return

        if not lost and self._owners:  # such as claims, whose records may now be stored twice
            logger.warning("lost session %s: %s", lease.id, error)
        self._notify_lost(lost)
        if any(each.delayed for each in lost):
            return  # closing the session would count as a release, which has no delay
        try:  # release whatever the cluster still holds without waiting for the TTL
            self.client.execute("SESSION.CLOSE", lease.id)
        except (PhononError, redis.RedisError):
            pass

    def _notify_lost(self, lost: List[Held]) -> None:
        """Notifies each lost item, and calls on_lost once for all of them."""
        for each in lost:
            if each.notify is not None:
                each.notify()
        error = next((each.error() for each in lost), None)
        if error is None:
            return
        logger.warning("lost %s: %s", ", ".join(key for each in lost[:10] for key in each.keys), error)
        if self._on_lost is not None:
            _start("callback", self.call, self._on_lost, error)  # the callback may be slow


class SessionOwner(Protocol):
    """A Process, for the modules that need only its session."""

    _session: Session


def _once(lease: Lease, run: Callable[[Lease], object]) -> None:
    """Calls run, unless another thread has already done so for this lease."""
    if lease.threads.setdefault(run, threading.current_thread()) is threading.current_thread():
        run(lease)


def _start(name: str, f: Callable[..., object], *args: Any) -> None:
    """Calls a function in a new daemon thread."""
    def run() -> None:
        try:
            f(*args)
        except Exception:
            logger.exception("the %s thread failed", name)
    try:
        threading.Thread(target=run, name="phonond " + name, daemon=True).start()
    except RuntimeError as error:  # Python 3.12 cannot start threads in atexit, where a flush may need a new lease
        if "shutdown" not in str(error):
            raise
