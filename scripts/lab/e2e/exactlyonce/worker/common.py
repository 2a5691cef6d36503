"""The options, and what the roles share. It uses only the API of release 0.7.0."""

import argparse
import asyncio
import logging
import os
import time
from typing import Any, Callable, List, Tuple, Type

import phonond

parser = argparse.ArgumentParser()
parser.add_argument("-client", choices=["python", "asyncio"])
parser.add_argument(
    "-role", choices=["merging", "storing", "aggregating", "read", "meter", "counting", "recording"], required=True)
parser.add_argument("-db", type=int, default=0, help="the number of the cluster's database")
parser.add_argument("-addr", type=lambda text: text.split(","), help="nodes, separated by commas")
parser.add_argument("-name", help="the aggregator, or the collection of the records")
parser.add_argument("-database", help="the URL of PostgreSQL, mysql:SOCKET/NAME or sqlite:PATH")

group = parser.add_argument_group("caches")
group.add_argument("-ttl", type=float, default=10, help="the TTL of the session, in seconds")
group.add_argument("-soft", type=float, default=3600, help="the soft expiry, in seconds")
group.add_argument("-hard", type=float, default=3600, help="the hard expiry, in seconds")
group.add_argument("-size", type=int, help="the capacity of the cache")
group.add_argument("-nowait", action="store_true", help="do not wait for the store's acknowledgements")
group.add_argument("-execute-timeout", type=float, default=60, help="the deadline of an execution, in seconds")
group.add_argument("-padding", type=int, default=0, help="bytes to add to each record")
group.add_argument("-clicks", action="store_true", help="put every other event into a second field")

group = parser.add_argument_group("aggregators")
group.add_argument("-stores", action="store_true", help="a meter stores")
group.add_argument("-callback", action="store_true", help="use store instead of table")
group.add_argument("-table", help="the table of the roles counting and recording")
group.add_argument("-key", help="the key of this process's own events")
group.add_argument("-tally", help="a file whose size counts this process's own events")
group.add_argument("-every", type=float, default=1, help="the interval, in seconds")
group.add_argument("-events", type=int, default=30, help="how many events of the source to add before each flush")
options = parser.parse_args()

RETRY_EVERY = 0.05

Run = Callable[[Any], Any]  # returns the result of a call, which it awaits if the API is that of asyncio


def on_this_loop() -> Run:
    """Returns the Run with which another thread uses the running event loop."""
    loop = asyncio.get_running_loop()
    return lambda call: asyncio.run_coroutine_threadsafe(call, loop).result()


def say(*words: object) -> None:
    """Writes a line with one system call, so that neither a thread nor a signal handler can split it."""
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


def say_error(error: Exception, *pending: Type[Exception]) -> None:
    """:param pending: further exceptions that leave a record in the cluster"""
    kind = "other"
    if isinstance(error, phonond.MismatchError):
        kind = "mismatch"
    elif isinstance(error, phonond.DeadLetterError):
        kind = "dead"
    elif isinstance(error, (phonond.PendingError, *pending)):
        kind = "pending"
    say("error", kind, f"{type(error).__name__}:", *str(error).split())


def pairs(words: List[str]) -> List[Tuple[str, str]]:
    return list(zip(words[::2], words[1::2]))


def retry(f: Callable[[], object]) -> None:
    while True:
        try:
            f()
            return
        except phonond.PhononError as error:
            logging.warning("%r", error)
            time.sleep(RETRY_EVERY)
