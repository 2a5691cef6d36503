"""Exits with an update that cannot be merged, and prints its log. Arguments: the collection, and how it ends."""

import atexit
import logging
import multiprocessing
import os
import sys
import time
from contextlib import suppress

atexit.register(logging.error, "an earlier exit handler has run")

import phonond  # noqa: E402


class Lowest(phonond.Update):
    def merge(self, other: "Lowest") -> None:
        self.doc["n"] = min(self.doc["n"], other.doc["n"])

    def execute(self) -> None:
        pass


def lose() -> None:
    global process, cache
    process, cache = phonond.Process(), phonond.LruCache()
    update = Lowest(process, collection=sys.argv[1], doc={"n": 1})
    cache.set("x", update)
    if sys.argv[2] != "changes_in_place":
        update.doc["unencodable"] = object()
        return
    while cache.unmerged_age:
        time.sleep(0.01)
    update.doc["n"] = 2


logging.basicConfig(stream=sys.stdout, level=logging.ERROR, format="%(message)s")
phonond.configure(os.environ["PHONOND_NODES"].split(), db=1)
if sys.argv[2] == "child":
    child = multiprocessing.get_context("fork").Process(target=lose)
    child.start()
    child.join()
    sys.exit(child.exitcode)
lose()
if sys.argv[2] == "close":
    with suppress(phonond.EncodingError):
        process.close()
