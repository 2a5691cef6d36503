"""The Python worker. Its arguments and files are those of the Go worker in worker_test.go."""

import itertools
import json
import os
import sys
import time

import phonond

url, directory, name, ttl = sys.argv[1:]
accepted, stored = (os.open(f"{directory}/{file}", os.O_WRONLY | os.O_APPEND) for file in ("accepted", "stored"))


class Views(phonond.Update):
    _id: str
    doc: dict[str, list[str]]

    def merge(self, other: "Views") -> None:
        self.doc["events"] += other.doc["events"]

    def execute(self) -> None:
        row = {"Record": f"python/{self._id}/{self.generation}", "Events": self.doc["events"]}
        os.write(stored, f"{json.dumps(row)}\n".encode())


phonond.configure(url)
process = phonond.Process(ttl=float(ttl))
cache = phonond.LruCache()
for number in itertools.count():
    event = f"{name}.{number}"
    cache.set(str(number % 50), Views(process, doc={"events": [event]}))
    os.write(accepted, f"{event} {time.time_ns()}\n".encode())
    time.sleep(0.005)
