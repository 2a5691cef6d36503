"""Turns the SIGTERM of Pool.terminate, which ends every "with Pool()" block, into a normal exit of the worker."""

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

# A terminated worker ends after this many seconds in any case, because its parent waits for it.
GRACE_PERIOD = 10.0

STATUS = 128 + signal.SIGTERM


def exit_on_sigterm(on_timeout: Callable[[], None]) -> None:
    """Does nothing outside a pool's worker, or if the program handles signals itself."""
    if (not _is_working(sys._getframe()) or threading.current_thread() is not threading.main_thread()
            or signal.getsignal(signal.SIGTERM) != signal.SIG_DFL or not hasattr(os, "register_at_fork")):
        return
    signals, wakeup = socket.socketpair()
    wakeup.setblocking(False)
    if (previous := signal.set_wakeup_fd(wakeup.fileno())) != -1:
        signal.set_wakeup_fd(previous)
        return

    def watch() -> None:
        """Python runs no handler while the main thread is blocked in a C library, but it writes to the socket."""
        with signals, wakeup:
            while signal.SIGTERM not in signals.recv(64):
                pass
            time.sleep(GRACE_PERIOD)
            on_timeout()
            os._exit(STATUS)

    start_thread("pool watchdog", watch)
    signal.signal(signal.SIGTERM, _exit)
    os.register_at_fork(after_in_child=_restore)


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
