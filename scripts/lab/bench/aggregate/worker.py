"""The Python worker of the workload "aggregate" of "make bench": see main.go."""

import argparse
import itertools
import random
import time
import uuid
from collections import Counter
from typing import Any, Callable, Dict, List, Mapping, Tuple

import phonond
import psycopg
import redis

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("-mode", choices=["aggregator", "upserts", "redis"])
parser.add_argument("-addr", help="the host:port of a node, or of Redis")
parser.add_argument("-database", help="the URL of PostgreSQL")
parser.add_argument("-name", help="the name of the aggregator, or of Redis's hash")
parser.add_argument("-keys", type=int, default=0, help="the number of keys; 0 gives each event a new one")
parser.add_argument("-seconds", type=float, default=0, help="how long to count events")
parser.add_argument("-every", type=float, default=5, help="the interval, in seconds")
options = parser.parse_args()

BATCH, INPUT_EVENTS = 1000, 1 << 19
UPSERT = """INSERT INTO totals SELECT * FROM unnest(%b::text[], %b::bigint[])
ON CONFLICT (key) DO UPDATE SET n = totals.n + excluded.n"""
ID = uuid.uuid4().hex[:6]

Way = Tuple[Callable[[int, List[str]], None], Callable[[], None]]  # counts a batch of events, and finishes


def via_aggregator() -> Way:
    def store(cursor: Any, rows: List[Dict[str, Any]]) -> None:
        cursor.execute(UPSERT, ([row["key"] for row in rows], [row["n"] for row in rows]))
    views = phonond.Aggregator(options.name, {"n": "sum"}, connect=lambda: psycopg.connect(options.database),
                               store=store, every=options.every, client=phonond.Client(options.addr))

    def count(first: int, keys: List[str]) -> None:
        for position, key in enumerate(keys, first):
            views.add(key, {"n": 1}, source=ID, position=position)
    return count, views.close


def write(db: Any, totals: Mapping[str, int]) -> None:
    keys = sorted(totals)
    db.execute(UPSERT, (keys, [totals[key] for key in keys]))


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


def main() -> None:
    events: List[str] = []
    if options.keys:
        weights = list(itertools.accumulate(1 / rank for rank in range(1, options.keys + 1)))
        events = random.choices([f"/page/{i}" for i in range(options.keys)], cum_weights=weights, k=INPUT_EVENTS)
    print("ready", flush=True)
    input()
    began, n = time.monotonic(), 0
    count, finish = {"aggregator": via_aggregator, "upserts": via_upserts, "redis": via_redis}[options.mode]()
    while time.monotonic() - began < options.seconds:
        at = n % (INPUT_EVENTS - BATCH)
        count(n, events[at:at + BATCH] or [f"{ID}{i}" for i in range(n, n + BATCH)])
        n += BATCH
    finish()
    print(n, flush=True)


main()
