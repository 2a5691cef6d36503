"""Notifies objects in the child process after a fork.

A child of os.fork, such as a gunicorn or Celery worker, inherits copies of its parent's connections, locks and session,
but none of its threads. It must not use these copies.
"""

import mmap
import os
import sys
import threading
import weakref
from contextlib import suppress
from typing import Optional, Protocol


class Forkable(Protocol):
    def _forked(self) -> None:
        """Called in the child before it uses the object, possibly twice."""


MADV_WIPEONFORK = 18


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


def uwsgi_worker_id() -> Optional[int]:
    """Returns None outside uWSGI, and 0 in its master, which loads the application before it forks the workers."""
    worker_id = getattr(sys.modules.get("uwsgi"), "worker_id", None)
    return None if worker_id is None else int(worker_id())


def _reset() -> None:
    global _reset_for
    for what in list(_watched):
        what._forked()
    _reset_for = os.getpid(), threading.Lock


def _in_child() -> None:
    global _mu
    _mu = threading.RLock()
    _reset()


if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=_in_child)
