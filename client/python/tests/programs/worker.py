"""Caches three events, and waits for a line. Arguments: the collection, and "flush" or "exit"."""

import os
import sys
from typing import Any

import phonond

collection, end = sys.argv[1:]
phonond.configure(os.environ["PHONOND_NODES"].split(), db=1)


class Events(phonond.Update):
    def merge(self, other: Any) -> None:
        self.doc["n"] += other.doc["n"]

    def execute(self) -> None:
        print("stored", self.doc)


process, cache = phonond.Process(ttl=2), phonond.LruCache()
for _ in range(3):
    cache.set("x", Events(process, collection=collection, doc={"n": 1}))
print("cached")
sys.stdin.readline()
if end == "flush":
    cache.expire_all()
