"""Flushes all caches when the program, or a child of multiprocessing, exits normally."""

import atexit
import logging
import os
import sys
import threading
import weakref

from .session import Session

logger = logging.getLogger("phonond")

# multiprocessing runs finalizers with higher priorities first. Its queues, which execute may use, close at 10.
FINALIZER_PRIORITY = 100

_sessions: "weakref.WeakSet[Session]" = weakref.WeakSet()
_checked_pid = 0


def watch(session: Session) -> None:
    _sessions.add(session)


def watch_child() -> None:
    """Registers the flush in a child of multiprocessing, which skips atexit.

    A child drops all finalizers when it starts, so call this on every use.
    """
    global _checked_pid
    if _checked_pid != os.getpid() and "multiprocessing.util" in sys.modules:
        import multiprocessing.util
        if multiprocessing.parent_process() is not None:
            multiprocessing.util.Finalize(None, _end_child, exitpriority=FINALIZER_PRIORITY)
            _checked_pid = os.getpid()


def _end_child() -> None:
    # Finalizers run before Python joins the application's threads, which may still need their locks.
    _end(close=all(each.daemon or each is threading.current_thread() for each in threading.enumerate()))


@atexit.register
def _end(close: bool = True) -> None:
    from .process import Process  # avoids an import cycle
    for session in list(_sessions):
        process = session.owner()
        try:
            if isinstance(process, Process):
                process.close() if close else process._outbox.flush_caches()
            if close:
                session.close()
        except Exception as error:
            logger.error("failed to flush updates at exit: %r", error)
