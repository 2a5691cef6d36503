"""Notifies objects in the child process after a fork.

A child of os.fork, such as a gunicorn or Celery worker, inherits copies of its parent's connections, locks and session,
but none of its threads. It must not use these copies.
"""

import mmap
import os
import sys
import threading
import time
import weakref
from contextlib import contextmanager, suppress
from typing import Dict, Iterator, Optional, Protocol, Tuple


class Forkable(Protocol):
    def _forked(self) -> None:
        """Called in the child before it uses the object, possibly twice."""


MADV_WIPEONFORK = 18

# How often a fork and the calls that postpone it check for each other, and for how long at most, in seconds.
POLL_INTERVAL, LONGEST_WAIT = 0.001, 3.0


def _wiped_page() -> Optional[mmap.mmap]:
    """Returns memory that the kernel zeroes in the child of any fork, or None if it cannot."""
    if sys.platform != "linux":
        return None
    page = mmap.mmap(-1, 1, mmap.MAP_PRIVATE)
    with suppress(OSError):
        page.madvise(-1)
        return None  # QEMU accepts all advice, and ignores it
    with suppress(OSError):
        page.madvise(MADV_WIPEONFORK)
        return page
    return None


_checked = _wiped_page()  # nonzero after check in this process; reading it is much cheaper than getpid
_watched: "weakref.WeakSet[Forkable]" = weakref.WeakSet()
_mu = threading.RLock()
_used_pid = os.getpid()  # the process in which the objects are ready for use
_reset_for = _used_pid, threading.Lock  # the process and the kind of locks that they were last reset for

# These take no lock, and their entries expire, because an interrupt can skip a removal.
_postponing: Dict[object, Tuple[int, float]] = {}  # the thread and the deadline of each call that postpones forks
_forking: Dict[int, float] = {}  # the deadline of each thread that is about to fork


def watch(what: Forkable) -> None:
    _watched.add(what)


def check() -> None:
    """Resets the objects before their first use in a child, if the hook below was not enough.

    uWSGI forks without running hooks. gunicorn applies gevent's patches after them, and waiting for a lock from before
    the patches would block all greenlets.
    """
    global _used_pid
    if _checked is not None and _checked[0]:
        return
    if _used_pid != os.getpid():
        with _mu:
            if _used_pid != os.getpid() and _reset_for != (os.getpid(), threading.Lock):
                _reset()
            _used_pid = os.getpid()
    if _checked is not None:
        _checked[0] = 1


@contextmanager
def postponed(seconds: float) -> Iterator[None]:
    """Makes other threads' forks wait for the block, during its first seconds.

    It is for code that takes locks which a child cannot reset, such as those of getaddrinfo or of a module's import.
    """
    key = object()
    thread = threading.get_ident()
    try:
        while True:
            _postponing[key] = thread, time.monotonic() + seconds
            if not any(other != thread and time.monotonic() < end for other, end in _forking.copy().items()):
                break
            _postponing.pop(key, None)
            time.sleep(POLL_INTERVAL)
        yield
    finally:
        _postponing.pop(key, None)


def _before_fork() -> None:
    thread = threading.get_ident()
    _forking[thread] = time.monotonic() + LONGEST_WAIT
    while any(other != thread and time.monotonic() < end for other, end in _postponing.copy().values()):
        time.sleep(POLL_INTERVAL)


def _in_parent() -> None:
    _forking.pop(threading.get_ident(), None)


def uwsgi_worker_id() -> Optional[int]:
    """Returns None outside uWSGI, and 0 in its master, which loads the application before it forks the workers."""
    worker_id = getattr(sys.modules.get("uwsgi"), "worker_id", None)
    return None if worker_id is None else int(worker_id())


def _reset() -> None:
    global _reset_for
    _postponing.clear()
    _forking.clear()
    for what in list(_watched):
        what._forked()
    _reset_for = os.getpid(), threading.Lock


def _in_child() -> None:
    global _mu
    _mu = threading.RLock()
    _reset()


if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(before=_before_fork, after_in_parent=_in_parent, after_in_child=_in_child)
