"""Flushes when SIGTERM ends a program that has no handler of its own. The program then dies of that signal.

The handler raises SystemExit, so that the program stops adding updates, rolls back its transactions, and flushes at
exit. A thread flushes in its place if that takes long: the program may have other threads, catch the exception, or be
blocked in a C library, where Python runs no handler.
"""

import ctypes
import logging
import os
import signal
import socket
import sys
import threading
import time
import traceback
from contextlib import suppress
from types import FrameType
from typing import Callable, NoReturn, Optional, Tuple

from .background import start_thread
from .claims import Latch

logger = logging.getLogger("phonond")

# The program dies after this many seconds in any case. Kubernetes kills it after 30.
DEADLINE = 25.0

# The deadline of a child of multiprocessing, whose parent waits for it.
CHILD_DEADLINE = 10.0

# How many seconds the main thread has to reach its exit.
UNWIND_TIME = 2.0

# How often the main thread is interrupted in that time. Python leaves a signal pending if it arrives just before a
# blocking call, and such a call is what lets another thread run and send one.
QUESTIONS = 10

STATUS = 128 + signal.SIGTERM

_raise_signal = signal.raise_signal

# Unlike signal.signal, these work in any thread, and leave Python's handler as it is. None is the default action.
_get_c_handler = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int)(("PyOS_getsig", ctypes.pythonapi))
_set_c_handler = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int, ctypes.c_void_p)(("PyOS_setsig", ctypes.pythonapi))


class Termination:
    """:param has_work: whether there is anything to flush
    :param flush: flushes, and calls finish
    :param on_timeout: called before the program dies at the deadline
    """

    def __init__(
        self, has_work: Callable[[], bool], flush: Callable[[], None], on_timeout: Callable[[], None],
    ) -> None:
        self._has_work = has_work
        self._flush = flush
        self._on_timeout = on_timeout
        self._sockets: Optional[Tuple[socket.socket, socket.socket]] = None  # Python writes each signal to the second
        self._inactive: Optional[int] = None  # the C function by which Python handles signals
        self._reset()
        self._possible = hasattr(os, "register_at_fork")
        if self._possible:
            os.register_at_fork(before=self._before_fork, after_in_parent=self._unblock, after_in_child=self._in_child)

    def _reset(self) -> None:
        self.requested = False  # whether the signal has arrived
        self.exiting = False  # whether the flush at exit has begun, which the handler must not interrupt
        self.sealed = False  # whether the last flush has begun, after which no Process may be created
        self.flushing = threading.RLock()  # a second flush would find nothing left, and end the program mid-store
        self._installed = False
        self._creating = threading.RLock()
        self._watching = threading.Lock()
        self._answered = Latch()

    def install(self) -> None:
        """Installs the handler. It does nothing outside the main thread, or if anything else handles the signal.

        The handler is inactive until watch: without the thread, a program that is blocked in C would not die.
        """
        if self._installed or not self._possible:
            return
        if "uvicorn" in sys.modules:
            setattr(signal, "raise_signal", self._raise_again)
        if threading.current_thread() is not threading.main_thread():
            return
        if "uwsgi" not in sys.modules and _has_default(signal.SIGTERM):
            signal.signal(signal.SIGTERM, self._handle)
            self._deactivate()
        if signal.getsignal(signal.SIGTERM) == self._handle:
            self._installed = True
            if _has_default(signal.SIGURG):
                signal.signal(signal.SIGURG, self._answer)
                _replace_wakeup_fd(-1, self._socket_pair()[1].fileno())

    def _raise_again(self, number: int) -> None:
        """Replaces signal.raise_signal. uvicorn imports the program under its own handler, and after its shutdown
        restores the default action and raises the signal again, which would skip the flush at exit.
        """
        if number == signal.SIGTERM:
            self.install()
            self.watch()
        _raise_signal(number)

    def watch(self) -> None:
        """Starts the thread and activates the handler, if that is installed. Any thread may call it."""
        if self._inactive is not None and self._watching.acquire(blocking=False):
            self._socket_pair()
            start_thread("termination", self._watch)
            if signal.getsignal(signal.SIGTERM) == self._handle and not _get_c_handler(signal.SIGTERM):
                _set_c_handler(signal.SIGTERM, self._inactive)

    def _deactivate(self) -> None:
        self._inactive = _set_c_handler(signal.SIGTERM, None) or self._inactive

    def _socket_pair(self) -> Tuple[socket.socket, socket.socket]:
        with self._creating:
            if self._sockets is None:
                self._sockets = signals, wakeup = socket.socketpair()
                signals.setblocking(True)  # whatever the program's default timeout
                wakeup.setblocking(False)
            return self._sockets

    def finish(self) -> None:
        """Dies of the signal, if that has arrived."""
        if self.requested:
            _die()

    def _handle(self, _: int, frame: Optional[FrameType]) -> None:
        if self.requested:
            return
        if not self._has_work():
            _die()
        self.requested = True
        if self._sockets is not None:
            with suppress(OSError):
                self._sockets[1].send(bytes([signal.SIGTERM]))  # an event loop may have taken the wakeup descriptor
        if not self.exiting and not _ends_child(frame):
            sys.exit(STATUS)

    def _answer(self, *_: object) -> None:
        self._answered.set()

    def _watch(self) -> None:
        assert self._sockets is not None
        signals, pid = self._sockets[0], os.getpid()
        with suppress(OSError):  # gevent's threads survive a fork, which closes the socket
            while signal.SIGTERM not in signals.recv(64) or not self._is_for_handler():
                pass
        if pid != os.getpid() or not self.requested:
            return

        start_thread("flush", self._flush_later)
        parent_process = getattr(sys.modules.get("multiprocessing"), "parent_process", lambda: None)
        time.sleep(DEADLINE if parent_process() is None else CHILD_DEADLINE)
        self._on_timeout()
        logger.error("the flush after SIGTERM has run out of time, and leaves its merged records to other processes")
        _die()

    def _is_for_handler(self) -> bool:
        """Whether a signal that has just arrived is this handler's.

        The program's own handler may have taken it, and put this one back. The main thread handles SIGURG after
        SIGTERM, so its answer shows that no handler is pending.
        """
        handlers = signal.getsignal(signal.SIGTERM), signal.getsignal(signal.SIGURG)
        if not self.requested and handlers == (self._handle, self._answer):
            self._answered = Latch()
            if not any(self._ask() for _ in range(QUESTIONS)):
                self.requested = True
        return self.requested

    def _ask(self) -> bool:
        os.kill(os.getpid(), signal.SIGURG)
        return self._answered.wait(UNWIND_TIME / QUESTIONS)

    def _flush_later(self) -> None:
        if self._has_work():
            time.sleep(UNWIND_TIME)
        self._flush()

    # A child must not write its signals to the parent's socket, so they are blocked until it has let go of that.

    def _before_fork(self) -> None:
        if self._sockets is not None:
            _forking.blocked = signal.SIGTERM not in signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})

    def _unblock(self) -> None:
        if vars(_forking).pop("blocked", False):
            signal.pthread_sigmask(signal.SIG_UNBLOCK, {signal.SIGTERM})

    def _in_child(self) -> None:
        sockets, self._sockets = self._sockets, None
        self._reset()
        if signal.getsignal(signal.SIGTERM) == self._handle:
            self._deactivate()
        if sockets is not None:
            _replace_wakeup_fd(sockets[1].fileno(), -1)
            if signal.getsignal(signal.SIGURG) == self._answer:
                signal.signal(signal.SIGURG, signal.SIG_DFL)
            for each in sockets:
                each.close()
        self._unblock()


_forking = threading.local()


def _has_default(number: int) -> bool:
    """Whether a signal has no handler, not even one that a C library has installed behind Python's back."""
    return signal.getsignal(number) == signal.SIG_DFL and not _get_c_handler(number)


def _replace_wakeup_fd(expected: int, new: int) -> None:
    """A process has only one such descriptor, so an event loop's stays."""
    current = signal.set_wakeup_fd(new, warn_on_full_buffer=False)
    if current != expected:
        signal.set_wakeup_fd(current)


def _ends_child(frame: Optional[FrameType]) -> bool:
    """Whether a child of multiprocessing is past its target, where an exception would skip the flush at exit."""
    if frame is None:
        return False
    return frame.f_globals.get("__name__") == "multiprocessing.process" or any(
        (each.f_globals.get("__name__"), each.f_code.co_name) == ("multiprocessing.util", "_exit_function")
        for each, _ in traceback.walk_stack(frame))


def _die() -> NoReturn:
    _set_c_handler(signal.SIGTERM, None)
    _raise_signal(signal.SIGTERM)
    os._exit(STATUS)  # the first process of a container cannot die of it
