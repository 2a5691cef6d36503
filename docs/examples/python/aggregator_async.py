"""Adds up the amounts of each user in a stream of events, and stores the totals in PostgreSQL or SQLite, with asyncio.

Each event counts once, even if workers die at any moment. See ../README.md.
"""

import argparse
import asyncio
import logging
import signal
import sqlite3
from collections import Counter
from itertools import islice
from typing import Any, Iterator, Sequence

import aiosqlite
import phonond
import psycopg
from phonond import sqlguard
from phonond.asyncio import LruCache, Process, call

BATCH_LINES = 1000  # must not change for an input: a redelivered batch must have the same events

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--addrs", default="127.0.0.1:6379", help="HOST:PORT[,HOST:PORT] of nodes")
parser.add_argument("--input", required=True, help='this worker\'s file, with lines "user amount"')
parser.add_argument("--database", required=True, help="the URL of PostgreSQL, or the file of SQLite")
parser.add_argument("--ttl", type=float, default=10, help="seconds until an unresponsive worker is considered dead")
options = parser.parse_args()

POSTGRES = "://" in options.database
MARK = "%s" if POSTGRES else "?"
REJECTED = psycopg.DataError, psycopg.IntegrityError, sqlite3.IntegrityError  # the database refuses the data itself


async def connect() -> Any:
    if POSTGRES:  # the last timeout frees the rows that a hung worker has locked
        return await psycopg.AsyncConnection.connect(
            options.database, connect_timeout=5, keepalives_idle=10, tcp_user_timeout=20000,
            options="-c statement_timeout=10s -c idle_in_transaction_session_timeout=10s")
    return await aiosqlite.connect(options.database, timeout=10)


class Amounts(phonond.Update):
    """doc is the sum of a user's events in each batch of input."""

    phonond_type = "aggregator.Amounts"
    background_references = True
    batch_size = 100
    execute_timeout = 30

    def merge(self, other: "Amounts") -> None:
        self.doc.update(other.doc)  # a redelivered batch replaces itself

    @classmethod
    async def execute_batch(cls, updates: Sequence["Amounts"]) -> None:
        db = await connect()  # never a connection that the rest of the program uses
        try:
            await sqlguard.store_async(db, updates, write)  # guard, write and commit in one transaction
        except REJECTED as error:
            raise phonond.PermanentError(str(error)) from error  # the record at fault becomes a dead letter
        finally:
            await db.close()


async def write(cursor: Any, record: Amounts) -> None:
    """Adds a record to the user's total, without the batches that the total includes already."""
    total = 0
    for batch, amount in record.doc.items():
        await cursor.execute(f"INSERT INTO counted (name, batch) VALUES ({MARK}, {MARK}) ON CONFLICT DO NOTHING",
                             (record._id, batch))
        total += cursor.rowcount * amount
    await cursor.execute(
        f"INSERT INTO totals (name, amount) VALUES ({MARK}, {MARK}) "
        "ON CONFLICT (name) DO UPDATE SET amount = totals.amount + excluded.amount", (record._id, total))


def read_batches(path: str) -> Iterator["Counter[str]"]:
    """Yields the sum of each user in each batch."""
    with open(path, encoding="utf-8") as file:
        while lines := list(islice(file, BATCH_LINES)):
            sums: "Counter[str]" = Counter()
            for user, amount in map(str.split, lines):
                sums[user] += int(amount)
            yield sums


async def consume(process: Process, cache: LruCache) -> None:
    """Merges the batches of the input that are not acknowledged yet."""
    position = "position:" + options.input
    acknowledged = int(await call(process.client.execute, "GET", position) or 0)
    for number, sums in islice(enumerate(read_batches(options.input), 1), acknowledged, None):
        for user, amount in sums.items():
            await cache.set(user, Amounts(process, collection="amounts", doc={f"{options.input}:{number}": amount}))
        await cache.merge_all()  # does not wait for the database
        await call(process.client.execute, "SET", position, number)  # acknowledge; with a broker, commit the offset


async def main() -> None:
    stop = asyncio.Event()
    phonond.configure(options.addrs.split(","))
    process, cache = Process(ttl=options.ttl, meta=options.input), LruCache()
    try:
        while True:
            try:
                await process.take_over(Amounts(process, collection="amounts"))  # even if there is no input left
                await consume(process, cache)
                break
            except (phonond.NotAppliedError, phonond.UnknownOutcomeError) as error:  # a failover, or back-pressure
                logging.warning("resuming after the last acknowledged batch: %s", error)
                await asyncio.sleep(1)
        asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.set)
        await stop.wait()  # keep storing records, also those of dead workers
    finally:
        try:
            await process.close()
        except Exception as error:  # also that of execute_batch
            logging.warning("acknowledged events are safe in the cluster, but may not be stored yet: %s", error)


asyncio.run(main())
