"""Collects events in a cache, and stores them in PostgreSQL."""

import asyncio
import gc
import itertools
import sys
import threading
import tracemalloc
from contextlib import closing
from typing import Any, Callable, Dict, List, Sequence, Tuple

import phonond
import phonond.asyncio
import psycopg
from phonond import sqlguard
from phonond._internal.jobs import scheduler

from common import Run, on_this_loop, options, pairs, retry, say, say_error

INSERT = "INSERT INTO events (resource, event) SELECT %s, unnest(%s::text[])"
events = itertools.count()

if options.padding:  # a process keeps the updates of this many unstored records; a trial never reaches the default
    scheduler.MAX_JOBS = 20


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
    phonond_type = options.name

    @classmethod
    def execute_batch(cls, updates: Sequence[Events]) -> None:
        announce(updates)
        try:
            with closing(psycopg.connect(options.database)) as db:
                sqlguard.store(db, updates, write)
        except psycopg.IntegrityError as error:
            raise phonond.PermanentError(str(error)) from error


class AsyncEvents(Events):
    phonond_type = options.name

    @classmethod
    async def execute_batch(cls, updates: Sequence[Events]) -> None:
        announce(updates)
        db = await psycopg.AsyncConnection.connect(options.database)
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


def serve(kind: Callable[..., Events], process: Any, cache: Any, run: Run) -> None:
    def update(event: str, click: bool) -> Events:
        made = kind(process, collection=options.name, soft_session=options.soft, hard_session=options.hard,
                    doc={"events": [] if click else [event], "padding": "x" * options.padding})
        if click:
            made.clicks = [event]
        return made

    def add(key: str, event: str) -> None:
        click = options.clicks and next(events) % 2 == 1
        retry(lambda: run(cache.set(key, update(event, click))))

    say("ok")
    for command, *words in map(str.split, sys.stdin):
        if command == "usage":
            usage()
            continue
        try:
            if command == "set":
                for key, event in pairs(words):
                    add(key, event)
            else:
                run({"merge": cache.merge_all, "flush": cache.expire_all, "quit": process.close}[command]())
            say("ok")
        except Exception as error:
            say_error(error, psycopg.Error)  # a flush also raises the exception of execute


async def serve_async(client: phonond.Client) -> None:
    process = phonond.asyncio.Process(client, ttl=options.ttl)
    await asyncio.to_thread(serve, AsyncEvents, process, phonond.asyncio.LruCache(), on_this_loop())


def main() -> None:
    with phonond.Client(options.addr) as client:
        if options.client == "asyncio":
            asyncio.run(serve_async(client))
        else:
            serve(BlockingEvents, phonond.Process(client, ttl=options.ttl), phonond.LruCache(), lambda result: result)
