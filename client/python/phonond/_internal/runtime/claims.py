"""Synchronization primitives that are safe against KeyboardInterrupt and signal handlers.

Python can raise an exception or run a signal handler between any two instructions of the main thread. That can leave
the internal lock of a threading.Event or Condition held, or skip a finally block. These classes rely on neither.
"""

import sys
import threading
from contextlib import suppress
from types import FrameType
from typing import Any, List, Optional, Sequence

_LIBRARY = __name__.rpartition("._internal.")[0]


class Latch:
    """A one-shot event."""

    def __init__(self) -> None:
        self._set = False
        self._gate = threading.Lock()
        self._gate.acquire()

    def set(self) -> None:
        self._set = True
        with suppress(RuntimeError):  # already open
            self._gate.release()

    def wait(self, seconds: float) -> bool:
        """Waits up to the given time, and returns whether the latch is set."""
        if not self._set and self._gate.acquire(timeout=seconds):
            self.set()  # wake the next waiter
        return self._set


class Claim:
    """One call's exclusive ownership of any number of mutexes. It lapses with the call, so nothing needs unlocking:

        claim = Claim()
        with claim.running:
            mine = [each for each in objects if each.mutex.take(claim)]

    The variable must be named claim, because active searches the stack for that name.
    """

    def __init__(self) -> None:
        self.running = threading.Lock()
        self.thread = threading.get_ident()

    def active(self) -> bool:
        if not self.running.locked():
            return False
        if self.thread != threading.get_ident():
            return True

        # Either the call is further up the stack, or an interrupt skipped the exit of its with statement.
        frame: Optional[FrameType] = sys._getframe(1)
        while frame is not None:
            if "claim" in frame.f_code.co_varnames + frame.f_code.co_cellvars and frame.f_locals.get("claim") is self:
                return True
            frame = frame.f_back
        self.running.release()
        return False


class Mutex(List[Claim]):
    """A non-blocking mutex, owned by the earliest active Claim that requested it.

    It is the list of those claims itself, because each further object per update adds to the garbage collector's work.
    """

    __slots__ = ()

    def take(self, claim: Claim) -> bool:
        self.append(claim)
        if self[0] is claim:
            return True
        if self._holder(claim) is claim:
            return True
        self.remove(claim)
        return False

    def drop(self, claim: Claim) -> None:
        """Forgets a claim that has lapsed. This only saves memory, and the next take a search."""
        try:
            self.remove(claim)
        except ValueError:  # another thread has removed it
            pass

    def taken(self) -> bool:
        return bool(self) and self._holder() is not None

    def taken_by_caller(self) -> bool:
        """Whether a call further up this thread's stack holds the mutex, so that waiting would deadlock."""
        holder = self._holder()
        return holder is not None and holder.thread == threading.get_ident()

    def _holder(self, own: Optional[Claim] = None) -> Optional[Claim]:
        for each in list(self):
            if each is own or each.active():
                return each
            try:
                self.remove(each)
            except ValueError:  # another thread has removed it
                pass
        return None


def _in_library(frame: FrameType) -> bool:
    """Whether a frame runs this library's code, public or internal."""
    package = frame.f_globals.get("__package__") or ""
    return package == _LIBRARY or package.startswith(_LIBRARY + ".")


def held_by_interrupted_call(locks: Sequence[Any]) -> bool:
    """Whether the caller is a signal handler or callback, and the call below it may hold one of the RLocks.

    If there is no such call, an interrupt has skipped the exit of a with statement, and this releases the locks.
    """
    owned = [each for each in locks if each._is_owned()]
    if not owned:
        return False

    frame: Optional[FrameType] = sys._getframe()
    left_package = False
    while frame is not None:
        if not _in_library(frame):
            left_package = True
        elif left_package:
            return True
        frame = frame.f_back

    for each in owned:
        while each._is_owned():
            each.release()
    return False
