"""Caches ten updates, and waits for SIGTERM. Arguments: the collection, and what the program does meanwhile."""

import asyncio
import ctypes
import os
import signal
import socket
import sys
import threading
import time
import types
from typing import Any

import phonond
import phonond.asyncio

collection, behaviour = sys.argv[1:]
phonond._internal.updates.checkpoints.DELAY = 600
phonond._internal.runtime.termination.UNWIND_TIME = 0.5
socket.setdefaulttimeout(0.1 if behaviour.endswith("socket_timeout") else None)
captured = []
if behaviour.endswith("uvicorn"):
    sys.modules["uvicorn"] = types.ModuleType("uvicorn")
    signal.signal(signal.SIGTERM, lambda number, _: captured.append(number))
client = phonond.configure(os.environ["PHONOND_NODES"].split(), db=1)
cache = phonond.LruCache()


class Views(phonond.Update):
    def merge(self, other: Any) -> None:
        self.doc["n"] += other.doc["n"]

    def execute(self) -> None:
        client.incrby(collection, self.doc["n"])


def fill() -> None:
    for key in range(10):
        cache.set(key, Views(collection=collection, doc={"n": 1}))


def wait() -> None:
    print("working")
    time.sleep(600)


def sleeps() -> None:
    fill()
    wait()


def has_threads() -> None:
    threading.Thread(target=sleeps).start()


def catches_everything() -> None:
    fill()
    while True:
        try:
            print("working")
            time.sleep(600)
        except BaseException:
            pass


def is_stuck_in_c() -> None:
    fill()
    is_stuck_in_c_without_work()


def runs_a_loop() -> None:
    async def work() -> None:
        async with phonond.asyncio.Process() as process:
            await phonond.asyncio.LruCache().set(0, Views(process, collection=collection, doc={"n": 10}))
            print("working")
            await asyncio.sleep(600)
    asyncio.run(work())


def aggregates() -> None:
    views = phonond.Aggregator(collection, {"n": "sum"}, every=600,
                               store=lambda _, rows: client.incrby(collection, sum(row["n"] for row in rows)))
    views.add("page", {"n": 10})
    wait()


def stores_slowly() -> None:
    def store(_: str, rows: Any) -> None:
        time.sleep(1.5)  # longer than the main thread has to reach its exit
        client.incrby(collection, rows[0]["n"])

    phonond.Aggregator(collection, {"n": "sum"}, every=600, store=store).add("page", {"n": 10})
    wait()


def has_threads_and_a_socket_timeout() -> None:
    fill()
    time.sleep(0.2)  # longer than the timeout
    threading.Thread(target=wait).start()


def forks_a_child_with_threads() -> None:
    if (child := os.fork()) == 0:
        return has_threads()
    signal.signal(signal.SIGTERM, lambda *_: os.kill(child, signal.SIGTERM))
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == -signal.SIGTERM


def is_stuck_in_c_without_work() -> None:
    ctypes.CDLL(None).system(f"echo working; while kill -0 {os.getpid()}; do sleep 0.1; done 2>/dev/null".encode())


def sets_while_an_aggregator_closes() -> None:
    def store(*_: object) -> None:
        assert default._session.closed
        fill()

    default = Views(doc={}).process()
    phonond.Aggregator(collection, {"n": "sum"}, every=600, store=store).add("page", {"n": 1})
    wait()


def holds_only_a_lock() -> None:
    with phonond.Process() as process, process.lock(collection + ".lock"):
        try:
            print("working")
            time.sleep(600)
        finally:
            print("unwound")


def handles_the_first_signal() -> None:
    def stop(*_: object) -> None:
        signal.signal(signal.SIGTERM, previous)
        stopped.set()
    fill()
    stopped = threading.Event()
    previous = signal.signal(signal.SIGTERM, stop)
    print("working")
    while not stopped.wait(0.1):  # a signal that arrives just before a wait does not interrupt it
        pass
    time.sleep(1.5)  # longer than the package would let the program live


def is_imported_by_uvicorn() -> None:
    """Follows uvicorn's Server.capture_signals."""
    async def serve() -> None:
        fill()
        print("working")
        while not captured:
            await asyncio.sleep(0.01)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        signal.raise_signal(captured[0])
    asyncio.run(serve())


def misses_a_signal() -> None:
    """Behaves as if the package's first signal arrived just before a blocking call."""
    kill = os.kill
    os.kill = lambda *_: setattr(os, "kill", kill)
    handles_the_first_signal()


def terminates_a_child() -> None:
    fill()
    for _ in range(20):
        if (child := os.fork()) == 0:
            time.sleep(600)
        os.kill(child, signal.SIGTERM)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == -signal.SIGTERM
    handles_the_first_signal()


globals()[behaviour]()
