"""Collects events in a cache, as the manual describes. It uses only the API of release 0.7.0."""

import asyncio
import itertools
import logging
import queue
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Awaitable, Callable, Dict, List, Tuple

import phonond
import phonond.asyncio

from common import RETRY_EVERY, options, pairs, retry, say

FILLERS = 8  # number of threads that execute the command "fill"

writes = itertools.count()
acks: Dict[str, "queue.SimpleQueue[None]"] = {}  # a queue for each unacknowledged write, by its ID


def read(deliver: Callable[[List[str]], object]) -> None:
    """Passes commands on, and delivers the store's acknowledgements."""
    for line in open(0, closefd=False):  # a daemon thread must not hold the lock of sys.stdin at exit
        words = line.split()
        if words[0] == "stored":
            acks.pop(words[1]).put(None)
        else:
            deliver(words)


class Events(phonond.Update):
    def merge(self, other: Any) -> None:
        self.doc = {"events": self.doc["events"] + other.doc["events"]}

    def execute(self) -> None:
        write = str(next(writes))
        ack = acks[write] = queue.SimpleQueue()
        say("store", write, self._id, self.generation, *self.doc.get("events", []))
        if not options.nowait:
            ack.get()


# A cache executes the abandoned records of its class, so each experiment needs a class of its own.
CellEvents = type(options.name, (Events,), {})


def update(process: phonond.Process, name: str, event: str) -> phonond.Update:
    made: phonond.Update = CellEvents(process, _id=name, collection=options.name, doc={"events": [event]},
                                      soft_session=options.soft, hard_session=options.hard)
    return made


async def retry_async(f: Callable[[], Awaitable[object]]) -> None:
    while True:
        try:
            await f()
            return
        except phonond.PhononError as error:
            logging.warning("%r", error)
            await asyncio.sleep(RETRY_EVERY)


def serve(client: phonond.Client) -> None:
    process, cache = phonond.Process(client, ttl=options.ttl), phonond.LruCache(options.size)
    commands: "queue.SimpleQueue[List[str]]" = queue.SimpleQueue()
    threading.Thread(target=read, args=(commands.put,), daemon=True).start()

    def add(pair: Tuple[str, str]) -> None:
        retry(lambda: cache.set(pair[0], update(process, *pair)))
        say("accepted", pair[1])

    def handle(number: int, frame: object) -> None:
        say("interrupted")
        if number == signal.SIGINT:
            raise KeyboardInterrupt
        if number == signal.SIGUSR1:
            try:
                cache.expire_all()
            except (phonond.PhononError, RuntimeError) as error:  # the package may reject a nested call
                logging.warning("%r", error)
        sys.exit(0)

    for number in signal.SIGINT, signal.SIGTERM, signal.SIGUSR1:
        signal.signal(number, handle)
    try:
        while True:
            say("ok")
            command, *words = next_command(commands)
            if command == "set":
                for pair in pairs(words):
                    add(pair)
            elif command == "fill":
                with ThreadPoolExecutor(FILLERS) as pool:
                    list(pool.map(add, pairs(words)))
            elif command == "flush":
                retry(cache.expire_all)
            else:
                return
    except KeyboardInterrupt:
        pass
    finally:
        retry(cache.expire_all)
        process.close()


def next_command(commands: "queue.SimpleQueue[List[str]]") -> List[str]:
    while True:
        try:
            return commands.get(timeout=0.5)  # poll: a signal delivered to another thread would not end the wait
        except queue.Empty:
            pass


async def serve_async(client: phonond.Client) -> None:
    process, cache = phonond.asyncio.Process(client, ttl=options.ttl), phonond.asyncio.LruCache(options.size)
    loop = asyncio.get_running_loop()
    commands: "asyncio.Queue[List[str]]" = asyncio.Queue()
    threading.Thread(
        target=read, args=(lambda words: loop.call_soon_threadsafe(commands.put_nowait, words),), daemon=True).start()

    async def work() -> None:
        while True:
            say("ok")
            command, *words = await commands.get()
            if command == "set":
                for name, event in pairs(words):
                    await retry_async(lambda: cache.set(name, update(process.sync, name, event)))
                    say("accepted", event)
            elif command == "flush":
                await retry_async(cache.expire_all)
            else:
                return

    def cancel() -> None:
        say("interrupted")
        task.cancel()

    task = asyncio.ensure_future(work())
    loop.add_signal_handler(signal.SIGINT, cancel)
    try:
        await task
    except asyncio.CancelledError:
        pass
    finally:
        await retry_async(cache.expire_all)
        await process.close()


def main() -> None:
    # Use the Go client's reply timeout, which outlasts the proxy's pauses.
    with phonond.Client(options.addr, reply_timeout=15) as connections:
        if options.client == "asyncio":
            asyncio.run(serve_async(connections))
        else:
            serve(connections)
