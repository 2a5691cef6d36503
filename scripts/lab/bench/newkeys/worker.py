"""The Python worker of the workloads "keys" and "zipf": see main.go. It also runs with released packages."""

import argparse
import itertools
import random
import sys
import time
from typing import Any, List, Sequence

import phonond

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("-addr", help="the host:port of a node")
parser.add_argument("-collection", help="the name that distinguishes these records from others")
parser.add_argument("-seconds", type=float, default=1, help="how long to add events")
parser.add_argument("-events", type=int, default=0, help="how many events to add, in place of -seconds")
parser.add_argument("-zipf", type=int, default=0, help="the number of keys, if events follow a Zipf distribution")
parser.add_argument("-size", type=int, default=10000, help="the size of the cache")
parser.add_argument("-foreground", action="store_true", help="acquire references in set")
options = parser.parse_args()

stored: List[int] = []
keys: List[str] = []
if options.zipf:
    weights = list(itertools.accumulate(1 / rank for rank in range(1, options.zipf + 1)))
    keys = random.Random(1).choices([str(i) for i in range(options.zipf)], cum_weights=weights, k=1 << 20)


class Views(phonond.Update):
    background_references = not options.foreground
    batch_size = 100

    def merge(self, other: Any) -> None:
        self.doc["n"] += other.doc["n"]

    def execute(self) -> None:
        stored.append(self.doc["n"])

    @classmethod
    def execute_batch(cls, updates: Sequence["Views"]) -> None:
        stored.extend(each.doc["n"] for each in updates)


with phonond.Client(options.addr) as client, phonond.Process(client) as process:
    cache = phonond.LruCache(options.size)
    cache.set("connect", Views(process, collection=options.collection, doc={"n": 0}))
    cache.expire_all()

    began, events, burst = time.monotonic(), 0, 0.0
    while events < options.events if options.events else time.monotonic() - began < options.seconds:
        key = keys[events % len(keys)] if keys else str(events)
        cache.set(key, Views(process, collection=options.collection, doc={"n": 1}))
        events += 1
        if events <= cache.max_entries:
            burst = events / (time.monotonic() - began)
    if keys:  # few of the events fill the cache
        burst = events / (time.monotonic() - began)
    cache.expire_all()
    if sum(stored) != events:
        sys.exit(f"the flush has returned with {sum(stored)} of {events} events stored")
    print(burst, events / (time.monotonic() - began), 1000 * len(stored) / events)
