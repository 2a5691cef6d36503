"""The Python worker of the workload "aggregate" of "make bench": see main.go."""

import argparse
import itertools
import random
import statistics
import time
import uuid
from collections import Counter
from typing import Any, Callable, List, Mapping, Tuple

import phonond
import psycopg
import redis

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("-mode", choices=["aggregator", "upserts", "redis", "get", "store"],
                    help="store only stores what another worker has added")
parser.add_argument("-addr", help="the host:port of a node, or of Redis")
parser.add_argument("-database", help="the URL of PostgreSQL")
parser.add_argument("-name", help="the name of the aggregator, or of Redis's hash")
parser.add_argument("-keys", type=int, default=0, help="the number of keys")
parser.add_argument("-seconds", type=float, default=0, help="how long to count events")
parser.add_argument("-every", type=float, default=5, help="the interval, in seconds")
options = parser.parse_args()

BATCH, INPUT_EVENTS = 1000, 1 << 19
ON_CONFLICT = " ON CONFLICT (key) DO UPDATE SET n = totals.n + excluded.n"
UPSERT = "INSERT INTO totals SELECT unnest(%s::text::text[]), unnest(%s::text::bigint[])" + ON_CONFLICT
ID = uuid.uuid4().hex[:6]

Way = Tuple[Callable[[int, List[str]], None], Callable[[], None]]  # counts a batch of events, and finishes


def new_aggregator() -> "phonond.Aggregator[Any]":
    return phonond.Aggregator(
        options.name, {"n": "sum"}, every=options.every, client=phonond.Client(options.addr),
        table="totals", key="key", connect=lambda: psycopg.connect(options.database))


def via_aggregator() -> Way:
    views = new_aggregator()

    def count(first: int, keys: List[str]) -> None:
        for position, key in enumerate(keys, first):
            views.add(key, {"n": 1}, source=ID, position=position)
    return count, views.close


def write(db: Any, totals: Mapping[str, int]) -> None:
    """Sends the arrays as text, as table does: psycopg takes longer to adapt lists. No key needs escapes."""
    keys = sorted(totals)
    db.execute(UPSERT, ('{"' + '","'.join(keys) + '"}', "{" + repr([totals[key] for key in keys])[1:-1] + "}"))


def via_upserts() -> Way:
    db = psycopg.connect(options.database, autocommit=True)
    return lambda _, keys: write(db, Counter(keys)), db.close


def via_redis() -> Way:
    db, r = psycopg.connect(options.database, autocommit=True), redis.from_url("redis://" + options.addr)
    flushed, every = options.name + ".flushed", int(options.every * 1000)

    def flush() -> None:
        try:
            r.rename(options.name, ID)
        except redis.ResponseError:  # another worker has just taken it
            return
        write(db, {key.decode(): int(n) for key, n in r.hgetall(ID).items()})
        r.unlink(ID)

    def count(_: int, keys: List[str]) -> None:
        pipeline = r.pipeline(transaction=False)
        for key in keys:
            pipeline.hincrby(options.name, key, 1)
        if pipeline.set(flushed, "", nx=True, px=every).execute()[-1]:
            flush()
    r.set(flushed, "", nx=True, px=every)
    return count, flush


def compare_get() -> None:
    """Reads a key that has both a row in the table and an unstored one, in the two ways by turns."""
    options.every = 3600  # so that the second row stays unstored
    with new_aggregator() as first:
        first.add(ID, {"n": 1})
    db, r = psycopg.connect(options.database, autocommit=True), redis.from_url("redis://" + options.addr)
    r.set(ID, 1, ex=3600)
    with new_aggregator() as views:
        views.add(ID, {"n": 1})

        def via_get() -> Any:
            row = views.get(ID)
            return row and row["n"]

        def via_both() -> Any:
            row = db.execute("SELECT n FROM totals WHERE key = %s", (ID,)).fetchone()
            return row and row[0] + int(r.get(ID))

        ways = via_get, via_both
        took: List[List[float]] = [[], []]
        began = time.monotonic()
        while time.monotonic() - began < options.seconds or not took[0]:
            for way, times in zip(ways, took):
                start = time.perf_counter()
                total = way()
                times.append(time.perf_counter() - start)
                assert total == 2, total
    print(*(round(statistics.median(times) * 1e6) for times in took), flush=True)


def main() -> None:
    events: List[str] = []
    if options.keys:
        weights = list(itertools.accumulate(1 / rank for rank in range(1, options.keys + 1)))
        events = random.choices([f"/page/{i}" for i in range(options.keys)], cum_weights=weights, k=INPUT_EVENTS)
    print("ready", flush=True)
    input()
    if options.mode == "get":
        return compare_get()
    began, n = time.monotonic(), 0
    count, finish = {"upserts": via_upserts, "redis": via_redis}.get(options.mode, via_aggregator)()
    while time.monotonic() - began < options.seconds:
        at = n % (INPUT_EVENTS - BATCH)
        count(n, events[at:at + BATCH])
        n += BATCH
    finish()
    print(n, flush=True)


main()
