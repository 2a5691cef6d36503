"""Adds up the amounts of each user in a stream of events, and stores the totals in PostgreSQL or SQLite.

Each event counts once, even if workers die at any moment. See ../README.md.
"""

import argparse
import logging
import signal
import sqlite3
import sys
import time
from collections import Counter
from contextlib import closing
from itertools import islice
from typing import Any, Iterator, Sequence

import phonond
import psycopg
from phonond import sqlguard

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


def connect() -> Any:
    if POSTGRES:  # the last timeout frees the rows that a hung worker has locked
        return psycopg.connect(options.database, connect_timeout=5, keepalives_idle=10, tcp_user_timeout=20000,
                               options="-c statement_timeout=10s -c idle_in_transaction_session_timeout=10s")
    return sqlite3.connect(options.database, timeout=10)


class Amounts(phonond.Update):
    """doc is the sum of a user's events in each batch of input."""

    phonond_type = "aggregator.Amounts"
    background_references = True
    batch_size = 100
    execute_timeout = 30

    def merge(self, other: "Amounts") -> None:
        self.doc.update(other.doc)  # a redelivered batch replaces itself

    @classmethod
    def execute_batch(cls, updates: Sequence["Amounts"]) -> None:
        try:
            with closing(connect()) as db:  # never a connection that the rest of the program uses
                sqlguard.store(db, updates, write)  # guard, write and commit in one transaction
        except REJECTED as error:
            raise phonond.PermanentError(str(error)) from error  # the record at fault becomes a dead letter


def write(cursor: Any, record: Amounts) -> None:
    """Adds a record to the user's total, without the batches that the total includes already."""
    total = 0
    for batch, amount in record.doc.items():
        cursor.execute(f"INSERT INTO counted (name, batch) VALUES ({MARK}, {MARK}) ON CONFLICT DO NOTHING",
                       (record._id, batch))
        total += cursor.rowcount * amount
    cursor.execute(f"INSERT INTO totals (name, amount) VALUES ({MARK}, {MARK}) "
                   "ON CONFLICT (name) DO UPDATE SET amount = totals.amount + excluded.amount", (record._id, total))


def read_batches(path: str) -> Iterator["Counter[str]"]:
    """Yields the sum of each user in each batch."""
    with open(path, encoding="utf-8") as file:
        while lines := list(islice(file, BATCH_LINES)):
            sums: "Counter[str]" = Counter()
            for user, amount in map(str.split, lines):
                sums[user] += int(amount)
            yield sums


def consume(process: phonond.Process, cache: phonond.LruCache) -> None:
    """Merges the batches of the input that are not acknowledged yet."""
    position = "position:" + options.input
    acknowledged = int(process.client.execute("GET", position) or 0)
    for number, sums in islice(enumerate(read_batches(options.input), 1), acknowledged, None):
        for user, amount in sums.items():
            cache.set(user, Amounts(process, collection="amounts", doc={f"{options.input}:{number}": amount}))
        cache.merge_all()  # does not wait for the database
        process.client.execute("SET", position, number)  # acknowledge the batch; with a broker, commit the offset


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    phonond.configure(options.addrs.split(","))
    process, cache = phonond.Process(ttl=options.ttl, meta=options.input), phonond.LruCache()
    try:
        while True:
            try:
                process.take_over(Amounts(process, collection="amounts"))  # even if there is no input left
                consume(process, cache)
                break
            except (phonond.NotAppliedError, phonond.UnknownOutcomeError) as error:  # a failover, or back-pressure
                logging.warning("resuming after the last acknowledged batch: %s", error)
                time.sleep(1)
        signal.pause()  # keep storing records, also those of dead workers
    finally:
        try:
            process.close()
        except Exception as error:  # also that of execute_batch
            logging.warning("acknowledged events are safe in the cluster, but may not be stored yet: %s", error)


main()
