"""The Python worker of the workload "keys" of "make bench": see main.go. It also runs with released packages."""

import argparse
import sys
import time
from typing import Any, List, Sequence

import phonond

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("-addr", help="the host:port of a node")
parser.add_argument("-collection", help="the name that distinguishes these records from others")
parser.add_argument("-seconds", type=float, default=1, help="how long to add events")
options = parser.parse_args()

stored: List[int] = []


class Views(phonond.Update):
    background_references = True  # released packages ignore these options, and execute_batch
    batch_size = 100

    def merge(self, other: Any) -> None:
        self.doc["n"] += other.doc["n"]

    def execute(self) -> None:
        stored.append(self.doc["n"])

    @classmethod
    def execute_batch(cls, updates: Sequence["Views"]) -> None:
        stored.append(sum(each.doc["n"] for each in updates))


with phonond.Client(options.addr) as client, phonond.Process(client) as process:
    cache = phonond.LruCache()
    cache.set("connect", Views(process, collection=options.collection, doc={"n": 0}))
    cache.expire_all()

    began, events, burst = time.monotonic(), 0, 0.0
    while time.monotonic() - began < options.seconds:
        cache.set(str(events), Views(process, collection=options.collection, doc={"n": 1}))
        events += 1
        if events <= cache.max_entries:
            burst = events / (time.monotonic() - began)
    cache.expire_all()
    if sum(stored) != events:
        sys.exit(f"the flush has returned with {sum(stored)} of {events} events stored")
    print(burst, events / (time.monotonic() - began))
