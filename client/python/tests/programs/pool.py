"""Counts 300 events in a multiprocessing.Pool. Arguments: the collection, and the start method."""

import multiprocessing
import os
import sys
from typing import Any

import phonond

collection, method = sys.argv[1:]
client = phonond.configure(os.environ["PHONOND_NODES"].split())
process, cache = phonond.Process(), phonond.LruCache()


class Views(phonond.Update):
    def merge(self, other: Any) -> None:
        self.doc["n"] += other.doc["n"]

    def execute(self) -> None:
        client.incrby(collection, self.doc["n"])


def handle(event: int) -> None:
    cache.set(event % 10, Views(process, collection=collection, doc={"n": 1}))


if __name__ == "__main__":
    pool = multiprocessing.get_context(method).Pool(2)
    pool.map(handle, range(300))
    pool.close()
    pool.join()
    print("stored", int(client.get(collection) or 0))
