"""Threads that read the database for get, and keep a connection each, unless it belongs to a pool.

A driver's call cannot be cancelled, so only another thread can give it a timeout. That thread is also outside the
application's transactions, which Django ties to threads.
"""

import os
import threading
from contextlib import nullcontext, suppress
from typing import Any, Callable, List, Optional, Set, TypeVar

from ....exceptions import NotAppliedError, PhononError
from ...runtime import forks
from ...runtime.background import Signal, start_thread
from ...runtime.claims import Latch
from ...runtime.clock import now
from ...runtime.coroutines import Loop
from ..drivers import SQLITE
from ..session import Session
from ..waiter import Waiter

T = TypeVar("T")

# How many reads run at a time, and how many may still run after their timeout.
MAX_READERS, MAX_OVERDUE = 8, 24

# For how long an unused connection stays open, and close waits for those that are open, in seconds.
IDLE_TIME, CLOSE_TIME = 60.0, 2.0

# For how long a read of SQLite postpones a fork, in seconds.
SQLITE_TIME = 2.0


class _Read:
    def __init__(self, work: Callable[[Session], Any], loop: Loop, end: float) -> None:
        self.work = work
        self.loop = loop
        self.end = end
        self.done = Latch()
        self.result: Any = None
        self.error: Optional[BaseException] = None


class _Reader:
    """One thread's connection."""

    def __init__(self, connect: Callable[[], Any], timeout: float) -> None:
        self.signal = Signal()
        self.read: Optional[_Read] = None  # the next one. A signal without one ends the thread
        self.ended = Latch()
        self._connect = connect
        self._wait = Waiter(None, timeout)
        self._session: Optional[Session] = None

    def perform(self, read: _Read) -> None:
        """It tries twice, because the database may have closed a connection while that was idle."""
        if read.loop is not self._wait.loop:
            self.disconnect()
            self._wait = Waiter(read.loop, self._wait.timeout)
        for _ in range(2):
            try:
                read.result, read.error = self._attempt(read.work), None
                return
            except BaseException as error:  # also SystemExit, which would end this thread silently
                read.error = error
                self.disconnect()
            if now() >= read.end:
                return

    def _attempt(self, work: Callable[[Session], T]) -> T:
        """SQLite keeps its file locks in memory too, so a child must not inherit a connection, even an idle one."""
        session = self._session = self._session or Session(self._connect, self._wait, reads=True)
        if session.dialect != SQLITE and not session.owner.borrowed:
            return work(session)
        with forks.postponed(SQLITE_TIME) if session.dialect == SQLITE else nullcontext():
            try:
                return work(session)
            except BaseException as error:
                session.owner.note(error)
                raise
            finally:
                self._session = None
                session.close()

    def disconnect(self) -> None:
        session, self._session = self._session, None
        if session is not None:
            session.close()
        self._wait.close()


class Readers:
    """After a fork, create a new one."""

    def __init__(self, connect: Callable[[], Any], timeout: float) -> None:
        self._connect = connect
        self._timeout = timeout
        self._places = threading.Semaphore(MAX_READERS)
        self._all: Set[_Reader] = set()
        self._idle: List[_Reader] = []  # whoever removes a reader from it owns that
        self._closed = False

    def run(self, work: Callable[[Session], T], loop: Loop) -> T:
        """Calls work with a session in which each statement has a new snapshot. After an error, it does so again."""
        read = _Read(work, loop, now() + self._timeout)
        answered = False
        if self._places.acquire(timeout=self._timeout):
            try:
                self._submit(read)
                answered = read.done.wait(max(read.end - now(), 0))
            finally:
                self._places.release()

        if not answered:
            raise NotAppliedError(f"the database has not answered within {self._timeout} s")
        if isinstance(read.error, PhononError):
            raise read.error
        if read.error is not None:
            reason = f"{type(read.error).__name__}: {read.error}"
            raise NotAppliedError(f"cannot read the database: {reason}") from read.error
        result: T = read.result
        return result

    def _submit(self, read: _Read) -> None:
        with suppress(IndexError):
            reader = self._idle.pop()  # the most recent one, so that surplus threads exit
            reader.read = read
            return reader.signal.set()

        if len(self._all) >= MAX_READERS + MAX_OVERDUE:
            raise NotAppliedError(f"the database has not answered {MAX_OVERDUE} earlier reads")
        reader = _Reader(self._connect, self._timeout)
        reader.read = read
        if not start_thread("aggregator reader", lambda: self._serve(reader)):
            reader.perform(read)
            reader.disconnect()
            read.done.set()

    def _serve(self, reader: _Reader) -> None:
        pid = os.getpid()
        self._all.add(reader)
        while reader.read is not None:
            read, reader.read = reader.read, None
            reader.perform(read)
            self._idle.append(reader)
            read.done.set()
            if not reader.signal.wait(0 if self._closed else IDLE_TIME):
                try:
                    self._idle.remove(reader)
                except ValueError:  # a caller has just taken it
                    reader.signal.wait(IDLE_TIME)
            if pid != os.getpid():  # gevent's threads survive a fork
                return
        reader.disconnect()
        self._all.discard(reader)
        reader.ended.set()

    def close(self) -> None:
        """Closes the idle connections. The others are closed after their read."""
        self._closed = True
        stopped = []
        with suppress(IndexError):
            while True:
                stopped.append(self._idle.pop())
                stopped[-1].signal.set()
        end = now() + CLOSE_TIME
        for reader in stopped:
            reader.ended.wait(max(end - now(), 0))
