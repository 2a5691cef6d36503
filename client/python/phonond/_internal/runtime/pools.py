"""Turns the SIGTERM of Pool.terminate, which ends every "with Pool()" block, into a normal exit of the worker."""

import logging
import os
import signal
import socket
import sys
import threading
import time
import traceback
from types import FrameType
from typing import Callable, Optional

from .background import start_thread

logger = logging.getLogger("phonond")

ADVICE = "end the pool with close() and join()"

# A terminated worker ends after this many seconds, because its parent waits for it. That needs the GIL.
GRACE_PERIOD = 10.0

STATUS = 128 + signal.SIGTERM


def exit_on_sigterm(on_timeout: Callable[[], None]) -> None:
    """Does nothing outside a pool's worker, or if the program handles SIGTERM itself."""
    main = threading.main_thread()
    if not hasattr(os, "register_at_fork") or signal.getsignal(signal.SIGTERM) != signal.SIG_DFL:
        return
    if not _is_working(sys._current_frames().get(main.ident or 0)):
        return
    if threading.current_thread() is not main or _has_wakeup_fd():
        return logger.warning("this worker cannot flush if its pool is terminated: " + ADVICE)

    signals, wakeup = socket.socketpair()
    wakeup.setblocking(False)
    signal.set_wakeup_fd(wakeup.fileno())

    def watch() -> None:
        """Python runs no handler while the main thread is blocked in a C library, but it writes to the socket."""
        with signals, wakeup:
            while signal.SIGTERM not in signals.recv(64) or signal.getsignal(signal.SIGTERM) is not _exit:
                pass
            time.sleep(GRACE_PERIOD)
            on_timeout()
            logger.error("a terminated worker has run out of time, and leaves its merged records to others: " + ADVICE)
            os._exit(STATUS)

    start_thread("pool watchdog", watch)
    signal.signal(signal.SIGTERM, _exit)
    os.register_at_fork(after_in_child=_restore)


def _has_wakeup_fd() -> bool:
    """Whether an event loop watches signals. A process has only one such descriptor."""
    previous = signal.set_wakeup_fd(-1)
    signal.set_wakeup_fd(previous)
    return previous != -1


def _is_working(frame: Optional[FrameType]) -> bool:
    """Whether a frame is inside the loop of a pool's worker."""
    return frame is not None and any(
        each.f_code.co_name == "worker" and each.f_globals.get("__name__") == "multiprocessing.pool"
        for each, _ in traceback.walk_stack(frame))


def _exit(_: int, frame: Optional[FrameType]) -> None:
    """Unwinds the task first, so that the flush does not run inside its transaction."""
    if _is_working(frame):  # otherwise the flush may have begun
        sys.exit(STATUS)


def _restore() -> None:
    if signal.getsignal(signal.SIGTERM) is _exit:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.set_wakeup_fd(-1)
