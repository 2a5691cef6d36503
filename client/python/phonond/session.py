"""The session of a process: the lease on which its locks, permits and references depend.

A Lease is one session in the cluster. If it ends, all that it held is lost, and Session opens another one for the next
acquisition. A thread renews the lease as long as it lasts.
"""

import logging
import os
import threading
import uuid
from typing import Any, Callable, Dict, List, Optional, Sequence, Set, Tuple, TypeVar

import redis

from . import forks, replies
from .clock import Backoff, jitter, milliseconds, now
from .client import FIRST_PAUSE, LONGEST_PAUSE, Client
from .coroutines import Loop, resolve
from .exceptions import ClosedError, ConfigError, LostError, PhononError, SessionLostError
from .lease import Held, Lease
from .link import Command, Link

logger = logging.getLogger("phonond")

T = TypeVar("T")

DEFAULT_TTL = 30.0
SHORTEST_TTL, LONGEST_TTL = 1.0, 86400.0

# The lease is renewed after this part of its time to live. A request without a reply is given up after half of that,
# but not before SHORTEST_WAIT, in seconds. This leaves time to ask other nodes.
BEATS = 3
SHORTEST_WAIT = 0.25

# The thread looks at least this often, in seconds, whether there is something to do.
LOOK = 0.5

# After a request with an unknown outcome, the session may hold something that this process does not know, for this
# time in seconds: a node that was suspended may apply the request late.
STRAY_TIME = 600.0

# How long Session.close tries to tell the cluster, in seconds.
CLOSE_TIME = 5.0


class Session:
    """What a process holds in the cluster. Threads can share it."""

    def __init__(
        self, client: Client, name: str, ttl: float, meta: str,
        on_lost: Optional[Callable[[PhononError], object]], on_jeopardy: Optional[Callable[[bool], object]],
    ) -> None:
        if not SHORTEST_TTL <= ttl <= LONGEST_TTL:
            raise ConfigError(f"ttl is {ttl:g} s, and has to be from {SHORTEST_TTL:g} to {LONGEST_TTL:g} s")
        self.client = client
        self.name = name
        self.ttl = ttl
        self._meta = meta
        self._on_lost = on_lost
        self._on_jeopardy = on_jeopardy
        self._companions: List[Callable[[Lease], object]] = []
        # Returns the Process. What a program can hold keeps it, because the session ends when nobody has the process.
        self.owner: Callable[[], object] = lambda: None
        self.abandoned = False  # nobody has the process any more: the thread closes the session
        self.loop: Loop = None  # in which the program's coroutines run
        self._reset()
        forks.watch(self)

    def _reset(self) -> None:
        # The locks are reentrant, because a signal handler may use the session.
        self._opening = threading.RLock()
        self._mu = threading.RLock()
        self._wake = False  # has the thread renew the lease at once
        self._lease: Optional[Lease] = None
        self._closed = False
        self._held: Set[Held] = set()
        self._owners: Set[str] = set()  # the names under which this process holds or requests something
        self._strays = 0.0  # look for strays until then

    def _forked(self) -> None:
        lease, closed, held = self._lease, self._closed, self._held
        self._reset()
        self._closed = closed
        error = SessionLostError("it belongs to the process from which this one was forked")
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
    def wait_limit(self) -> float:
        """How long a call waits for others, in seconds: long enough for the session of a dead process to end."""
        return self.ttl + self.client.timeout

    def call(self, callback: Callable[..., object], *args: Any) -> None:
        """Calls a function of the program, and awaits its result if that is a coroutine."""
        resolve(callback(*args), self.loop)

    # Leases

    def lease(self, within: Optional[float] = None) -> Lease:
        """Returns the lease, and opens one if there is none."""
        with self._opening:
            lease = self._lease
            if self._closed:
                raise ClosedError("the process is closed")
            if lease is None or lease.error() is not None:
                opened = self._open(within)
                if self._lease is lease:  # else a signal handler has opened one, and this one expires unused
                    self._lease = opened
                lease = self._lease or opened
            if not lease.started:
                for run in self._keep, *self._companions:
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
        if lease.left() < self.ttl / 2:  # the opening took so long that much of the time may be over
            sent = now()
            self.client.persist("SESSION.KEEPALIVE", lease.id, within=within)
            lease.renewed(sent)
        return lease

    def accompany(self, companion: Callable[[Lease], object]) -> None:
        """Calls a function once with each lease, in a thread of its own. It has to return when the lease is over."""
        with self._opening:
            if companion not in self._companions:
                if self._lease is not None:
                    self._lease.started = False
                self._companions.append(companion)

    def hold(self, owner: str, ask: Callable[[Lease], T], within: Optional[float] = None) -> Tuple[T, Lease]:
        """Calls ask, which acquires something for an owner in a lease. ask must be safe to repeat.

        If the lease ends before there is a reply, hold calls ask again with the next one. forget has to be called
        when the owner does not hold it any more.
        """
        self.remember(owner)
        try:
            while True:
                lease = self.lease(within)
                try:
                    reply = ask(lease)
                except redis.ResponseError as error:
                    if not str(error).startswith("NOSESSION"):
                        raise
                    lease.end(SessionLostError(f"the session has ended: {error}"))
                    continue
                if lease.error() is None:
                    return reply, lease
        except BaseException as error:
            if not isinstance(error, redis.ResponseError):
                self.unsure()
            self.forget(owner)
            raise

    def persist(self, *args: Any, waits: float = 0.0, within: Optional[float] = None) -> Any:
        """Does the same as Client.persist for a command that acquires something for this session."""
        reply, attempts = self.client.attempts(*args, waits=waits, within=within)
        if attempts > 1:
            self.unsure()  # a node that hung may apply the first attempt after what it has acquired was released
        return reply

    def acquire_all(self, ask: Callable[[Lease], Sequence[Command]]) -> Tuple[List[Any], Lease]:
        """Does the same as hold for a pipeline, whose owners have to be remembered. Error replies are returned."""
        backoff = Backoff(self.wait_limit)
        while True:
            lease = self.lease()
            found = self.client.persist_all(ask(lease), self.unsure)
            for reply in found:
                if isinstance(reply, redis.ResponseError) and str(reply).startswith("NOSESSION"):
                    lease.end(SessionLostError(f"the session has ended: {reply}"))
            error = lease.error()
            if error is None:
                return found, lease
            if lease.pid != os.getpid() or not backoff.sleep():
                raise error

    def remember(self, owner: str) -> None:
        """Declares the name of an owner before it acquires something. Else that would be released as a stray."""
        with self._mu:
            self._owners.add(owner)

    def keep(self, held: Held) -> None:
        """Tells the program by on_lost if this is lost."""
        with self._mu:
            self._held.add(held)

    def drop(self, held: Held) -> bool:
        """Ends what keep has begun. It returns False if that was done already."""
        with self._mu:
            known = held in self._held
            self._held.discard(held)
        return known

    def forget(self, owner: str) -> None:
        """Gives up the name of an owner that holds nothing. What it still holds in the cluster is a stray."""
        with self._mu:
            self._owners.discard(owner)

    def unsure(self) -> None:
        """Starts looking for strays. Call it if the outcome of an acquisition or a release is unknown."""
        self._strays = now() + STRAY_TIME
        self._wake = True

    def close(self) -> None:
        """Ends the lease, and with it all that the process holds."""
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
                logger.warning("session %s will end after its time to live, since it could not be closed: %s",
                               lease.id, error)
        keeper = lease.threads.get(self._keep)
        if keeper is not None and keeper is not threading.current_thread():
            keeper.join(CLOSE_TIME)

    # The thread that keeps a lease

    def _keep(self, lease: Lease) -> None:
        """Renews a lease until it ends."""
        # They are its own, so that nothing else delays a renewal: one to ask, and one on which it hears of losses.
        line: Optional[Link] = None
        ear: Optional[Link] = None
        due, jeopardy, pause = now(), False, FIRST_PAUSE
        try:
            while lease.error() is None:
                if self.abandoned:
                    self.close()
                    break
                try:
                    if line is None:
                        line = self._connect(lease)
                    if ear is None:
                        ear = self._connect(lease)
                        ear.call("SUBSCRIBE", "__session__:" + lease.id, within=self._patience(lease))
                        due = now()  # messages may have been missed before
                    if now() >= due or self._wake:
                        self._wake = False
                        self._beat(lease, line)
                        due = now() + jitter(self.ttl / BEATS)
                        # This finds out whether the node of this connection hangs.
                        ear.call("PING", within=self._patience(lease))
                    elif ear.hears(max(min(LOOK, due - now()), 0.001)):
                        self._wake = True
                except (PhononError, redis.RedisError) as error:
                    logger.info("session %s was not renewed: %s", lease.id, error)
                    line, ear, due = self._whole(line), self._whole(ear), now()
                    lease.over.wait(min(pause, max(lease.left(), 0)))
                    pause = min(2 * pause, LONGEST_PAUSE)
                else:
                    pause = FIRST_PAUSE
                if jeopardy != (lease.left() < self.ttl / 2):
                    jeopardy = not jeopardy
                    if self._on_jeopardy is not None and lease.left() > 0:
                        _start("callback", self.call, self._on_jeopardy, jeopardy)
        finally:
            for link in line, ear:
                if link is not None:
                    link.close()
            lease.end(SessionLostError("the thread that renews the session has failed"))  # if nothing else has ended it
            self._over(lease)

    def _connect(self, lease: Lease) -> Link:
        link = self.client.connect(lease.left(), self._patience(lease))
        lease.links = [link, *(each for each in lease.links if not each.closed)]
        return link

    def _whole(self, link: Optional[Link]) -> Optional[Link]:
        """Returns a connection if it still works. Else it turns to other nodes."""
        if link is not None and link.closed:
            self.client.leave(link.address)
            return None
        return link

    def _patience(self, lease: Lease) -> float:
        """Returns how long a node may take to answer the thread."""
        return min(lease.left(), max(self.ttl / BEATS / 2, SHORTEST_WAIT))

    def _beat(self, lease: Lease, link: Link) -> None:
        """Renews the lease once. If the cluster reports losses, it finds out what is lost."""
        sent = now()
        try:
            reply = link.call("SESSION.KEEPALIVE", lease.id, within=self._patience(lease))
            losses = replies.numbers(reply)[1]
            if losses > lease.losses or now() < self._strays:
                self._compare(lease, link)
        except redis.ResponseError as error:
            if not str(error).startswith("NOSESSION"):
                raise
            lease.end(SessionLostError(f"the session has ended: {error}"))
            return
        lease.losses = losses
        lease.renewed(sent)

    def _compare(self, lease: Lease, link: Link) -> None:
        """Compares what the session holds with what this process knows."""
        with self._mu:
            held = [each for each in self._held if each.lease is lease and each.token is not None]
        owns = [replies.mapping(each) for each in
                replies.mapping(link.call("SESSION.INFO", lease.id, within=lease.left())).get("owns") or []]
        there = {(replies.text(each["key"]), int(each["token"])) for each in owns}
        for each in held:
            missing = [key for key in each.keys if (key, each.token) not in there]
            if missing and self.drop(each):
                each.lose(LostError(f"{missing[0]} was taken away"))
                self._tell([each])
        for other in owns:
            with self._mu:
                known = replies.text(other["owner"]) in self._owners
            if not known:
                _give_back(link, other)

    def _over(self, lease: Lease) -> None:
        """Reports the end of a lease."""
        if lease.pid != os.getpid():
            return  # gevent's threads survive a fork, and the parent's session goes on
        with self._mu:
            lost = [each for each in self._held if each.lease is lease]
            self._held.difference_update(lost)
        error = lease.error()
        if isinstance(error, ClosedError):
            return
        self._tell(lost)
        try:  # what the cluster still holds for this process is free for others sooner
            self.client.execute("SESSION.CLOSE", lease.id)
        except (PhononError, redis.RedisError):
            pass

    def _tell(self, lost: List[Held]) -> None:
        """Calls on_lost once for all that was lost together."""
        for each in lost:
            if each.notify is not None:
                each.notify()
        error = next((each.error() for each in lost), None)
        if error is None:
            return
        logger.warning("lost %s: %s", ", ".join(key for each in lost[:10] for key in each.keys), error)
        if self._on_lost is not None:
            _start("callback", self.call, self._on_lost, error)  # the program may take long


def _once(lease: Lease, run: Callable[[Lease], object]) -> None:
    """Calls a function, unless another thread has done so for this lease."""
    if lease.threads.setdefault(run, threading.current_thread()) is threading.current_thread():
        run(lease)


def _start(name: str, f: Callable[..., object], *args: Any) -> None:
    """Calls a function in a thread of its own, which does not keep the program from ending."""
    def run() -> None:
        try:
            f(*args)
        except Exception:
            logger.exception("the %s thread failed", name)
    try:
        threading.Thread(target=run, name="phonond " + name, daemon=True).start()
    except RuntimeError as error:  # Python 3.12 starts none in atexit, where a flush may need a new lease
        if "shutdown" not in str(error):
            raise


def _give_back(link: Link, stray: Dict[str, Any]) -> None:
    """Releases something that the session holds, and that nobody in this process knows."""
    key, owner, token = replies.text(stray["key"]), replies.text(stray["owner"]), int(stray["token"])
    kind = replies.text(stray["mode"])
    if kind == "semaphore":
        link.call("SEM.RELEASE", key, token)
    elif kind == "references":
        resource = _resource(key, ".nodelist")
        reply = link.call("REF.RELEASE", resource, owner)
        if reply is not None and reply[4] is not None:
            link.call("REF.YIELD", resource, reply[4])
    elif kind == "completions":
        link.call("REF.YIELD", _resource(key, ".completions"), token)
    else:
        link.call("LOCK.RELEASE", key, token)


def _resource(key: str, suffix: str) -> str:
    """Returns the resource to which a key with phonon's prefix belongs."""
    return key[len("phonon_"):-len(suffix)]
