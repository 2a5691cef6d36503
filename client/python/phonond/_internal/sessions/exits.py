"""Flushes caches and aggregators when the program, or a worker that a framework has forked, exits or gets SIGTERM."""

import atexit
import ctypes
import importlib
import logging
import os
import sys
import threading
import weakref
from contextlib import suppress
from typing import Any, Callable, Dict, List, NoReturn, Optional, Protocol, cast

from ...exceptions import ClosedError
from ..runtime import forks
from ..runtime.termination import Termination
from .session import Session

logger = logging.getLogger("phonond")

# multiprocessing runs finalizers with higher priorities first. Its queues, which execute may use, close at 10.
FINALIZER_PRIORITY = 100

# These packages end their children with os._exit, which skips atexit.
EXITING_DIRECTLY = "billiard", "rq"

# How many lost updates are named in the log.
LOGGED_LOSSES = 20


class Outbox(Protocol):
    session: Session

    def flush_caches(self) -> None:
        """Flushes, and leaves the process usable."""

    def merge_caches(self) -> None:
        """Like flush_caches, but does not wait for execute."""

    def has_work(self) -> bool:
        """Whether a flush would do anything."""

    def unmerged(self) -> List[str]:
        """Returns the resources of the updates that are not in the cluster."""


class Process(Protocol):
    @property
    def _outbox(self) -> Outbox: ...
    def close(self) -> None: ...


class Aggregator(Protocol):
    name: str
    _closed: bool

    def _exit(self, close: bool) -> None:
        """Flushes, and closes if close is set."""

    def _unsent(self) -> bool:
        """Whether it holds events that are not in the cluster."""


_aggregators: Dict[Aggregator, None] = {}
_sessions: "weakref.WeakSet[Session]" = weakref.WeakSet()
_checked_pid = 0
_os_exit: Optional[Callable[[int], NoReturn]] = None  # the function that _exit has replaced
_ending = False
_failed = False  # whether the flush at exit has lost data
_c_handler: Any = None  # keeps the callback alive


def watch(session: Session) -> None:
    _sessions.add(session)  # first: either the last flush sees it, or it is refused
    if termination.sealed:
        raise ClosedError("the program is ending")
    termination.install()
    session.add_lease_thread(lambda _: termination.watch())


def watch_aggregator(aggregator: Aggregator) -> None:
    _aggregators[aggregator] = None


def forget_aggregator(aggregator: Aggregator) -> None:
    _aggregators.pop(aggregator, None)


def watch_child() -> None:
    """Registers the flush in a child, whose handler of SIGTERM is inactive, and which may skip atexit.

    A child of multiprocessing drops all finalizers when it starts, so call this on every use.
    """
    global _checked_pid
    termination.install()
    termination.watch()
    if not sys.modules.keys().isdisjoint(EXITING_DIRECTLY):
        _replace_os_exit()
    if _checked_pid == os.getpid():
        return
    if "celery.worker" in sys.modules:
        # The signal comes before the child reports its end, which its parent answers with SIGTERM.
        importlib.import_module("celery.signals").worker_process_shutdown.connect(_end_celery_child)
        _checked_pid = os.getpid()
    if forks.uwsgi_worker_id():
        _watch_uwsgi_worker()
        _checked_pid = os.getpid()

    if "multiprocessing.util" in sys.modules:
        import multiprocessing.util
        if multiprocessing.parent_process() is not None:
            multiprocessing.util.Finalize(None, _end_child, exitpriority=FINALIZER_PRIORITY)
            _checked_pid = os.getpid()


def _watch_uwsgi_worker() -> None:
    """Registers the flush with C's exit, which calls the latest handler first.

    uWSGI runs Python's atexit in such a handler too. With lazy-apps, OpenSSL's runs earlier, so a flush would crash.
    """
    global _c_handler
    _c_handler = ctypes.CFUNCTYPE(None, ctypes.c_void_p)(lambda _: _end())
    _at_c_exit(_c_handler, 0)


def _at_c_exit(function: Any, argument: int) -> None:
    register = getattr(ctypes.CDLL(None), "__cxa_atexit", None)
    if register is not None:
        register(function, ctypes.c_void_p(argument), None)


def _fail() -> None:
    """Makes the exit status 1. An exit handler cannot change it, and must let the remaining handlers run."""
    global _failed
    _failed = True
    _replace_os_exit()
    if os.name == "posix":
        _at_c_exit(ctypes.CDLL(None)._exit, 1)


def _replace_os_exit() -> None:
    global _os_exit
    if _os_exit is None:
        _os_exit, os._exit = os._exit, _exit


def _exit(status: int) -> NoReturn:
    """Replaces os._exit, because RQ has no hook for the end of a job's process. Other callers still exit at once."""
    global _ending
    assert _os_exit is not None
    try:
        caller = sys._getframe(1).f_globals.get("__name__", "")
        if caller.partition(".")[0] in EXITING_DIRECTLY:
            again, _ending = _ending, True
            if again:  # a second call comes from a signal handler
                _log_losses()
            else:
                _end()
    finally:
        _os_exit(status or int(_failed))


def _end_celery_child(**_: Any) -> None:
    _end()


def _end_child() -> None:
    """Finalizers run before Python joins the application's threads, which may still add updates or need their locks."""
    if not _application_threads():
        return _end()
    _end(close=False)
    with suppress(RuntimeError):  # Python may refuse to start threads at this point
        threading.Thread(target=_end_after_threads, name="phonond exit", daemon=False).start()


def _end_after_threads() -> None:
    while threads := _application_threads():
        threads[0].join()
    _end()


def _application_threads() -> List[threading.Thread]:
    return [each for each in threading.enumerate()
            if not each.daemon and each not in (threading.current_thread(), threading.main_thread())]


@atexit.register
def _end(close: bool = True) -> None:
    termination.exiting = True
    forks.check()
    # If the program has closed one itself, it has got the error, and may have saved the data elsewhere.
    outboxes = [each for each in _outboxes() if not each.session.closed]
    aggregators = [each for each in list(_aggregators) if not each._closed]
    try:
        if termination.requested:  # time is short, so a slow database must not delay any merge
            _merge_everything()
        with termination.flushing:
            _end_everything(close)
    finally:  # also after a signal
        _log_losses()
        if close:
            termination.finish()
            if any(each.unmerged() for each in outboxes) or any(each._unsent() for each in aggregators):
                _fail()


def _end_everything(close: bool) -> None:
    for session in list(_sessions):
        _end_session(session, close)

    # Flush all aggregators first: storing one must not delay the flush of another.
    _end_aggregators(close=False)
    if close:
        _end_aggregators(close=True)
    if close and termination.requested:  # other threads go on, and replace a default Process that is closed
        termination.sealed = True
        for session in [each for each in list(_sessions) if not each.closed]:
            _end_session(session, close)


def _merge_everything() -> None:
    for outbox in _outboxes():
        with suppress(Exception):  # the close repeats the attempt, and logs its error
            outbox.merge_caches()
    _end_aggregators(close=False)


def _has_work() -> bool:
    try:
        return bool(_aggregators) or any(each.has_work() for each in _outboxes())
    except RuntimeError:  # another thread has just created a Process
        return True


def _outboxes() -> List[Outbox]:
    return [process._outbox for process in map(_process_of, list(_sessions)) if process is not None]


def _process_of(session: Session) -> Optional[Process]:
    """Returns None if the Process was garbage-collected."""
    return cast(Optional[Process], session.owner())


def _end_session(session: Session, close: bool) -> None:
    process = _process_of(session)
    try:
        if close:
            if process is not None:
                process.close()
            session.close()
        elif process is not None:
            process._outbox.flush_caches()
    except Exception as error:
        logger.error("failed to flush updates at exit: %r", error)


def _end_aggregators(close: bool) -> None:
    for aggregator in list(_aggregators):
        try:
            if not close or not aggregator._unsent():
                aggregator._exit(close)
        except Exception as error:
            logger.error("failed to close the aggregator %s at exit: %r", aggregator.name, error)


def _log_losses() -> None:
    for aggregator in list(_aggregators):
        if aggregator._unsent():
            logger.error("exiting with unsent events of the aggregator %s, which are lost unless they have a source",
                         aggregator.name)
    for outbox in _outboxes():
        lost = outbox.unmerged()
        if lost:
            more = f" and {len(lost) - LOGGED_LOSSES} more" if len(lost) > LOGGED_LOSSES else ""
            logger.error("exiting with %d unmerged updates, which are lost: %s%s",
                         len(lost), ", ".join(lost[:LOGGED_LOSSES]), more)


termination = Termination(_has_work, flush=_end, on_timeout=_log_losses)
