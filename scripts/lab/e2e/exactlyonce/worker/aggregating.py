"""Adds numbered events to an aggregator, and stores it."""

import asyncio
import logging
import os
import signal
import sys
import time
from contextlib import suppress
from importlib import import_module
from typing import Any, Callable, Dict, List, Optional

import phonond
import phonond.asyncio

from common import Run, on_this_loop, options, say

SOURCE, SOURCE_KEYS = "log", 50
PAUSE = 0.1
UPSERT = """INSERT INTO totals SELECT *, 1 FROM unnest(%s::text[], %s::bigint[], %s::bigint[]) ON CONFLICT (key)
DO UPDATE SET n = totals.n + excluded.n, total = totals.total + excluded.total, writes = totals.writes + 1"""


def connector() -> Callable[[], Any]:
    """Imports only the driver that it needs, because workers are restarted often."""
    scheme, _, path = options.database.partition(":")
    blocking = options.client == "python"
    if scheme == "mysql":
        driver = import_module("pymysql")
        socket, _, name = path.rpartition("/")
        return lambda: driver.connect(unix_socket=socket, database=name)
    if scheme == "sqlite":
        driver = import_module("sqlite3" if blocking else "aiosqlite")
        return lambda: driver.connect(path)
    if blocking:
        connect = import_module("psycopg").connect
    elif options.callback:
        connect = import_module("psycopg").AsyncConnection.connect
    else:
        connect = import_module("asyncpg").connect
    return lambda: connect(options.database)


def create(fields: Dict[str, str], **destination: Any) -> Any:
    kind = phonond.Aggregator if options.client == "python" else phonond.asyncio.Aggregator
    return kind(options.name, fields, connect=connector(), every=options.every, store_timeout=2, ttl=1,
                client=phonond.Client(options.addr), **destination)


def store(cursor: Any, rows: List[Dict[str, Any]]) -> Any:
    return cursor.execute(UPSERT, [[row[field] for row in rows] for field in ("key", "n", "total")])


def create_totals() -> Any:
    fields = {"n": "sum", "total": "sum"}
    return create(fields, store=store) if options.callback else create(fields, table="totals", key="key")


class Worker:
    def __init__(self, totals: Any, run: Run) -> None:
        self.totals, self.run = totals, run
        self.position: Optional[int] = None
        self.own = 0
        self.stopped = False

    def work(self) -> None:
        while not self.stopped:
            try:
                self.round()
            except phonond.PhononError as error:
                logging.warning("%r", error)
            time.sleep(PAUSE)

    def round(self) -> None:
        os.truncate(options.tally, self.own + 1)
        self.run(self.totals.add(options.key, {"n": 1, "total": self.own + 1}))
        self.own += 1
        try:
            self.read()
            self.run(self.totals.flush())
        except phonond.SourceLostError:
            self.position = None
            self.run(self.totals.flush())
        say(self.own)

    def read(self) -> None:
        if self.position is None:
            self.position = self.run(self.totals.position(SOURCE)) or 0
        for event in range(self.position + 1, self.position + 1 + options.events):
            self.run(self.totals.add(str(event % SOURCE_KEYS), {"n": 1, "total": event}, source=SOURCE, position=event))
            self.position = event


def run_blocking() -> None:
    """SIGINT raises KeyboardInterrupt anywhere, and SIGTERM SystemExit, which leaves the rest to the exit hook."""
    totals = create_totals()
    worker = Worker(totals, lambda result: result)

    def flush(*_: object) -> None:
        try:
            totals.flush()
        except phonond.SourceLostError:
            pass  # add raises it too
    signal.signal(signal.SIGUSR1, flush)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with suppress(KeyboardInterrupt):
        worker.work()
    with suppress(phonond.SourceLostError):
        totals.close()
    say(worker.own)


async def run_async() -> None:
    totals, loop = create_totals(), asyncio.get_running_loop()
    worker = Worker(totals, on_this_loop())
    loop.add_signal_handler(signal.SIGUSR1, lambda: None)
    for number in signal.SIGINT, signal.SIGTERM:
        loop.add_signal_handler(number, setattr, worker, "stopped", True)
    with suppress(phonond.SourceLostError):
        async with totals:
            await asyncio.to_thread(worker.work)
    say(worker.own)


def main() -> None:
    if options.client == "asyncio":
        asyncio.run(run_async())
    else:
        run_blocking()
