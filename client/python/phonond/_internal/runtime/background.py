"""Threads that exist only while they have work. Like the classes in claims, they are safe against interrupts."""

import logging
import os
import sys
import threading
from contextlib import suppress
from typing import Callable, Optional

from ...exceptions import ConfigError

logger = logging.getLogger("phonond")

# The pause after an unexpected exception, in seconds.
ERROR_PAUSE = 1.0


class Signal:
    """An event that one wait consumes."""

    def __init__(self) -> None:
        self._gate = threading.Lock()
        self._gate.acquire()

    def set(self) -> None:
        if self._gate.locked():
            with suppress(RuntimeError):  # another thread was faster
                self._gate.release()

    def wait(self, seconds: float) -> bool:
        return self._gate.acquire(timeout=max(seconds, 0))


def require_threads() -> None:
    """Refuses a uWSGI that keeps the GIL between requests, as it does by default before 2.0.27."""
    if not getattr(sys.modules.get("uwsgi"), "has_threads", True):
        raise ConfigError("uWSGI runs no threads between requests, so an idle worker would neither flush nor keep its "
                          "session: set its option enable-threads")


def start_thread(name: str, run: Callable[[], None]) -> bool:
    """Starts a daemon thread. Returns False if Python refuses: from 3.12 on, it does so in exit handlers."""
    try:
        threading.Thread(target=run, name="phonond " + name, daemon=True).start()
    except RuntimeError as error:
        if type(error) is not RuntimeError and "shutdown" not in str(error):  # raised by a signal handler
            raise
        return False
    return True


class Background:
    """Calls a function repeatedly in one thread. After a fork, create a new one.

    :param work: returns the seconds until its next call, or None to end the thread until the next start
    """

    def __init__(self, name: str, work: Callable[[], Optional[float]]) -> None:
        self._name = name
        self._work = work
        self._pid = os.getpid()
        self._signal = Signal()
        self._wanted = self._refused = False
        self._running = threading.Lock()

    def start(self) -> None:
        """Ensures that work is called again."""
        self._wanted = True
        if not self._running.locked():
            self._refused = not start_thread(self._name, self._run)

    def wake(self) -> None:
        """Like start, but ends the current pause."""
        self._signal.set()
        self.start()

    def end_pause(self) -> None:
        """Ends the current pause, if the thread is running."""
        self._signal.set()

    def help(self) -> None:
        """Calls work once in this thread, if Python has refused to start another."""
        if self._refused and self._running.acquire(blocking=False):
            try:
                self._work()
            finally:
                self._running.release()

    def _run(self) -> None:
        # start sets _wanted before it checks the lock, and this checks _wanted after it has released the lock.
        while self._wanted and self._running.acquire(blocking=False):
            try:
                self._loop()
            finally:
                self._running.release()

    def _loop(self) -> None:
        while True:
            self._wanted = False
            if self._pid != os.getpid():  # gevent's threads survive a fork
                return
            try:
                pause = self._work()
            except Exception:
                logger.exception("the %s thread failed, and continues", self._name)
                pause = ERROR_PAUSE
            if pause is None:
                return
            self._signal.wait(pause)
