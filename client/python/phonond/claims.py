"""Synchronization that survives KeyboardInterrupt and signal handlers.

Python can raise an exception, or run a signal handler, between any two instructions of the main thread. That can leave
the lock inside a threading.Event or Condition locked, or skip a finally block. The classes here need neither.
"""

import sys
import threading
from contextlib import suppress
from types import FrameType
from typing import List, Optional


class Latch:
    """An event that is set once."""

    def __init__(self) -> None:
        self._set = False
        self._gate = threading.Lock()
        self._gate.acquire()

    def set(self) -> None:
        self._set = True
        with suppress(RuntimeError):  # already open
            self._gate.release()

    def wait(self, seconds: float) -> bool:
        """Returns whether it is set, after the given time at the latest."""
        if not self._set and self._gate.acquire(timeout=seconds):
            self.set()  # for the next waiter
        return self._set


class Claim:
    """The exclusive use of any number of objects by one call. It ends with the call, so nothing has to be undone:

        claim = Claim()
        with claim.running:
            mine = [each for each in objects if each.mutex.take(claim)]

    The variable has to be named claim: see active.
    """

    def __init__(self) -> None:
        self.running = threading.Lock()
        self.thread = threading.get_ident()

    def active(self) -> bool:
        if not self.running.locked():
            return False
        if self.thread != threading.get_ident():
            return True
        # Either the call is further up the stack, or an interrupt has skipped the end of its with statement.
        frame: Optional[FrameType] = sys._getframe(1)
        while frame is not None:
            if "claim" in frame.f_code.co_varnames + frame.f_code.co_cellvars and frame.f_locals.get("claim") is self:
                return True
            frame = frame.f_back
        self.running.release()
        return False


class Mutex:
    """Belongs to the earliest active claim that has asked for it."""

    def __init__(self) -> None:
        self._claims: List[Claim] = []

    def take(self, claim: Claim) -> bool:
        self._claims.append(claim)
        if self._holder(claim) is claim:
            return True
        self._claims.remove(claim)
        return False

    def taken(self) -> bool:
        return self._holder() is not None

    def taken_by_caller(self) -> bool:
        """Whether a call further up the stack has it. Waiting for that call would deadlock."""
        holder = self._holder()
        return holder is not None and holder.thread == threading.get_ident()

    def _holder(self, own: Optional[Claim] = None) -> Optional[Claim]:
        for each in list(self._claims):
            if each is own or each.active():
                return each
            with suppress(ValueError):
                self._claims.remove(each)
        return None
