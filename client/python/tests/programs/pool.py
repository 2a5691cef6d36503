"""Counts 300 events in a multiprocessing.Pool. Arguments: the collection, the start method, and how the pool ends."""

import ctypes
import logging
import multiprocessing
import os
import sys
import tempfile
from pathlib import Path
from typing import Any

import phonond

collection, method, ending = sys.argv[1:]
logging.basicConfig(stream=sys.stdout, format="%(message).31s")
termination = phonond._internal.runtime.termination
termination.CHILD_DEADLINE = 0.1 if ending == "hang" else 600
termination.UNWIND_TIME = 1
phonond._internal.updates.checkpoints.DELAY = 600
client = phonond.configure(os.environ["PHONOND_NODES"].split(), db=1)
fifo = Path(tempfile.gettempdir(), f"pool-{os.getpid()}")
process, cache = phonond.Process(), phonond.LruCache()


class Views(phonond.Update):
    def merge(self, other: Any) -> None:
        self.doc["n"] += other.doc["n"]

    def execute(self) -> None:
        client.incrby(collection, self.doc["n"])


def handle(event: int) -> None:
    cache.set(event % 10, Views(process, collection=collection, doc={"n": 1}))


def hang() -> None:
    """Blocks in a C function that signals do not interrupt, which itself tells the parent."""
    handle(0)
    ctypes.CDLL(None).system(f"echo >{fifo}; while kill -0 {os.getpid()}; do sleep 0.1; done 2>/dev/null".encode())


if __name__ == "__main__":
    with multiprocessing.get_context(method).Pool(2) as pool:
        if ending == "hang":
            os.mkfifo(fifo)
            pool.apply_async(hang)
            fifo.read_text()
            fifo.unlink()
        else:
            pool.map(handle, range(300))
        if ending == "join":
            pool.close()
            pool.join()
    print("stored", int(client.get(collection) or 0))
