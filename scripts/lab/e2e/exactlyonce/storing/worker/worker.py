"""Collects events in a cache of the Python package, and stores them in PostgreSQL.

The Go package storing starts it and documents its protocol.
"""

import argparse
import asyncio
import gc
import itertools
import logging
import os
import sys
import threading
import time
import tracemalloc
from contextlib import closing
from typing import Any, Callable, Dict, List, Sequence, Tuple

import phonond
import phonond.asyncio
import psycopg
from phonond import sqlguard
from phonond._internal.jobs import scheduler

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("-client", choices=["python", "asyncio"])
parser.add_argument("-addrs", help="the nodes")
parser.add_argument("-collection", help="the name that distinguishes these records from others")
parser.add_argument("-database", help="the URL of PostgreSQL")
parser.add_argument("-hard", type=float, default=3600, help="the hard timeout, in seconds")
parser.add_argument("-execute-timeout", type=float, default=60, help="the deadline of an execution, in seconds")
parser.add_argument("-padding", type=int, default=0, help="bytes to add to each record")
parser.add_argument("-clicks", action="store_true", help="put every other event into a second field")
options = parser.parse_args()

INSERT = "INSERT INTO events (resource, event) SELECT %s, unnest(%s::text[])"
URL = f"{options.database}&application_name={options.collection}"
events = itertools.count()

if options.padding:  # a process keeps the updates of this many unstored records; a trial never reaches the default
    scheduler.MAX_JOBS = 20


def say(*words: object) -> None:
    """Writes a line with one system call, so that no thread can split it."""
    os.write(1, (" ".join(map(str, words)) + "\n").encode())


class Events(phonond.Update):
    """With -clicks, the next release of the class: it has the attribute clicks in its records."""

    background_references = True
    batch_size = 20
    execute_timeout = options.execute_timeout
    clicks: List[str] = []

    def state(self) -> Dict[str, Any]:
        return {"clicks": self.clicks} if options.clicks else {}

    def merge(self, other: Any) -> None:
        self.doc["events"] += other.doc["events"]
        if options.clicks:
            self.clicks = self.clicks + other.clicks

    def row(self) -> Tuple[str, List[str]]:
        return self.resource_id, self.doc["events"] + (self.clicks if options.clicks else [])


def write(cursor: Any, update: Events) -> Any:
    return cursor.execute(INSERT, update.row())


def announce(updates: Sequence[Events]) -> None:
    say("try", *(f"{each.resource_id} {each.generation}" for each in updates))


class BlockingEvents(Events):
    phonond_type = options.collection

    @classmethod
    def execute_batch(cls, updates: Sequence[Events]) -> None:
        announce(updates)
        try:
            with closing(psycopg.connect(URL)) as db:
                sqlguard.store(db, updates, write)
        except psycopg.IntegrityError as error:
            raise phonond.PermanentError(str(error)) from error


class AsyncEvents(Events):
    phonond_type = options.collection

    @classmethod
    async def execute_batch(cls, updates: Sequence[Events]) -> None:
        announce(updates)
        db = await psycopg.AsyncConnection.connect(URL)
        try:
            await sqlguard.store_async(db, updates, write)
        except psycopg.IntegrityError as error:
            raise phonond.PermanentError(str(error)) from error
        finally:
            await db.close()


def usage() -> None:
    tracemalloc.start()
    gc.collect()
    say("ok", tracemalloc.get_traced_memory()[0], threading.active_count())


def serve(kind: Callable[..., Events], process: Any, cache: Any, run: Callable[[Any], object]) -> None:
    """Executes commands. run awaits the result of a call, if the API is that of asyncio."""

    def add(key: str, event: str) -> None:
        click = options.clicks and next(events) % 2
        while True:
            update = kind(process, collection=options.collection, soft_session=3600, hard_session=options.hard,
                          doc={"events": [] if click else [event], "padding": "x" * options.padding})
            if click:
                update.clicks = [event]
            try:
                run(cache.set(key, update))
                return
            except phonond.PhononError as error:
                logging.warning("%r", error)
                time.sleep(0.1)

    say("ok")
    for command, *words in map(str.split, sys.stdin):
        if command == "usage":
            usage()
            continue
        try:
            if command == "set":
                for key, event in zip(words[::2], words[1::2]):
                    add(key, event)
            else:
                run({"merge": cache.merge_all, "flush": cache.expire_all, "quit": process.close}[command]())
            say("ok")
        except phonond.DeadLetterError as error:
            say("error dead", repr(error))
        except (phonond.PendingError, psycopg.Error) as error:  # a flush also raises the exception of execute
            say("error pending", repr(error))
        except Exception as error:
            say("error other", repr(error))


async def serve_async(client: phonond.Client) -> None:
    process, loop = phonond.asyncio.Process(client, ttl=10), asyncio.get_running_loop()
    await asyncio.to_thread(serve, AsyncEvents, process, phonond.asyncio.LruCache(),
                            lambda call: asyncio.run_coroutine_threadsafe(call, loop).result())


with phonond.Client(options.addrs.split(",")) as connections:
    if options.client == "asyncio":
        asyncio.run(serve_async(connections))
    else:
        serve(BlockingEvents, phonond.Process(connections, ttl=10), phonond.LruCache(), lambda result: result)
