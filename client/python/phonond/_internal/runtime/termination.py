"""Flushes when SIGTERM ends a program that has no handler of its own. The program then dies of that signal.

The handler raises SystemExit, so that the program stops adding updates, rolls back its transactions, and flushes at
exit. A thread flushes in its place if that takes long: the program may have other threads, catch the exception, or be
blocked in a C library, where Python runs no handler.
"""

import ctypes
import importlib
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
from typing import Callable, Dict, NoReturn, Optional, Tuple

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

# A daemon closes all descriptors after its imports, and Python goes on writing signals to the same number. So that is
# one which the next files do not get.
FIRST_DESCRIPTOR = 900

# Unlike signal.signal, these work in any thread, and leave Python's handler as it is. None is the default action.
_get_c_handler = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int)(("PyOS_getsig", ctypes.pythonapi))
_set_c_handler = ctypes.PYFUNCTYPE(ctypes.c_void_p, ctypes.c_int, ctypes.c_void_p)(("PyOS_setsig", ctypes.pythonapi))

# The C part of the module signal, which passes handlers as they are, where that module converts integers.
_signal = importlib.import_module("_signal")


class _HiddenHandler(int):
    """A handler that the module signal reports as SIG_DFL, because it is the integer 0."""

    handle: Callable[[int, Optional[FrameType]], None]

    def __call__(self, number: int, frame: Optional[FrameType]) -> None:
        self.handle(number, frame)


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
        self._files: Dict[int, object] = {}  # what their descriptors referred to at first
        self._wakeup = -1  # the descriptor that Python was last given
        self._inactive: Optional[int] = None  # the C function by which Python handles signals
        self._hidden = _HiddenHandler()
        self._hidden.handle = self._handle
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
        self._changing = threading.RLock()
        self._watching = threading.Lock()
        self._answered = Latch()

    def install_hidden(self) -> None:
        """Like install, at import, for a program that uses the package only in other threads.

        The program may not have set up its own handler yet, and may do so only in place of the default, or call the
        previous handler from its own. So it must still see the default.
        """
        if self._possible and self._is_free():
            with suppress(ValueError):  # this is not the main thread of the main interpreter
                _signal.signal(signal.SIGTERM, self._hidden)
                self._deactivate()
                self._listen()

    def install(self) -> None:
        """Installs the handler. It does nothing outside the main thread, or if anything else handles the signal.

        The handler is inactive until watch: without the thread, a program that is blocked in C would not die.
        """
        if self._installed or not self._possible or threading.current_thread() is not threading.main_thread():
            return
        with self._changing:
            if self._is_free():
                signal.signal(signal.SIGTERM, self._handle)
                if not self._watching.locked():
                    self._deactivate()
        if self._is_handler():
            self._installed = True
            self._listen()

    def watch(self) -> None:
        """Starts the thread and activates the handler, if that is installed. Any thread may call it."""
        if self._inactive is None or not self._watching.acquire(blocking=False):
            return
        signals, wakeup = self._socket_pair()
        signals = socket.socket(fileno=signals.detach())  # gevent may have replaced the class since the import
        signals.setblocking(True)  # whatever the program's default timeout
        self._sockets = signals, wakeup
        start_thread("termination", self._watch)
        with self._changing:
            if self._is_handler() and not _get_c_handler(signal.SIGTERM):
                _set_c_handler(signal.SIGTERM, self._inactive)

    def _is_free(self) -> bool:
        """Whether SIGTERM has no handler, or the hidden one."""
        return ("uwsgi" not in sys.modules and signal.getsignal(signal.SIGTERM) == signal.SIG_DFL
                and _get_c_handler(signal.SIGTERM) in (None, self._inactive))

    def _is_handler(self) -> bool:
        handler = _signal.getsignal(signal.SIGTERM)
        return handler is self._hidden or bool(handler == self._handle)

    def _deactivate(self) -> None:
        self._inactive = _set_c_handler(signal.SIGTERM, None) or self._inactive

    def _listen(self) -> None:
        """Lets the thread learn of signals, and ask the main thread about them."""
        if _has_default(signal.SIGURG) or signal.getsignal(signal.SIGURG) == self._answer:
            signal.signal(signal.SIGURG, self._answer)
            self._set_wakeup(self._socket_pair()[1].fileno())

    def _set_wakeup(self, new: int) -> None:
        """A process has only one such descriptor, so an event loop's stays."""
        current = signal.set_wakeup_fd(new, warn_on_full_buffer=False)
        if current not in (-1, self._wakeup, new):
            signal.set_wakeup_fd(current)
        self._wakeup = new

    def _socket_pair(self) -> Tuple[socket.socket, socket.socket]:
        with self._changing:
            if self._sockets is not None and any(_file(each) != file for each, file in self._files.items()):
                self._drop_sockets()
            if self._sockets is None:
                signals, wakeup = map(_renumbered, socket.socketpair())
                wakeup.setblocking(False)
                self._files = {each.fileno(): _file(each.fileno()) for each in (signals, wakeup)}
                self._sockets = signals, wakeup
            return self._sockets

    def _drop_sockets(self) -> None:
        """Closes them, unless the program has done so, and may have given their descriptors to other files."""
        sockets, self._sockets = self._sockets, None
        for each in sockets or ():
            if _file(each.fileno()) == self._files.get(each.fileno()):
                each.close()
            else:
                each.detach()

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
        if not self.requested and self._is_handler() and signal.getsignal(signal.SIGURG) == self._answer:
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
        self._reset()
        if self._is_handler():
            self._deactivate()
        if self._sockets is not None:
            self._set_wakeup(-1)
            if signal.getsignal(signal.SIGURG) == self._answer:
                signal.signal(signal.SIGURG, signal.SIG_DFL)
            self._drop_sockets()
        self._unblock()


_forking = threading.local()


def _has_default(number: int) -> bool:
    """Whether a signal has no handler, not even one that a C library has installed behind Python's back."""
    return signal.getsignal(number) == signal.SIG_DFL and not _get_c_handler(number)


def _file(descriptor: int) -> Optional[Tuple[int, int]]:
    """Identifies what a descriptor refers to. Returns None if it is closed."""
    try:
        status = os.fstat(descriptor)
    except OSError:
        return None
    return status.st_dev, status.st_ino


def _renumbered(original: socket.socket) -> socket.socket:
    import fcntl  # Windows lacks it
    try:
        descriptor = fcntl.fcntl(original, fcntl.F_DUPFD_CLOEXEC, FIRST_DESCRIPTOR)
    except OSError:  # the limit of open files is lower
        return original
    original.close()
    return socket.socket(fileno=descriptor)


def _ends_child(frame: Optional[FrameType]) -> bool:
    """Whether a child of multiprocessing is past its target, where an exception would skip the flush at exit."""
    if frame is None:
        return False
    return frame.f_globals.get("__name__") == "multiprocessing.process" or any(
        (each.f_globals.get("__name__"), each.f_code.co_name) == ("multiprocessing.util", "_exit_function")
        for each, _ in traceback.walk_stack(frame))


def _die() -> NoReturn:
    _set_c_handler(signal.SIGTERM, None)
    signal.raise_signal(signal.SIGTERM)
    os._exit(STATUS)  # the first process of a container cannot die of it
