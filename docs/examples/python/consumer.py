"""Counts the page views in the stream "clicks", and stores the totals in PostgreSQL. See ../README.md."""

import logging
import os
import signal
import sys
import time
from typing import Any

import phonond
import psycopg


def store(cursor: Any, rows: list[dict[str, Any]]) -> None:
    cursor.executemany("INSERT INTO views VALUES (%(key)s, %(n)s) "
                       "ON CONFLICT (page) DO UPDATE SET n = views.n + excluded.n", rows)


def consume(views: phonond.Aggregator) -> None:
    """Reads the stream on from the last counted click, until something fails."""
    after = views.position("clicks") or "0"
    while True:
        for _, clicks in cluster.xread({"clicks": after}, count=1000, block=1000):
            for after, click in clicks:
                try:
                    views.add(click.get("page", ""), {"n": 1}, source="clicks", position=after)
                except phonond.TooLargeError as error:
                    logging.warning("skipping click %s: %s", after, error)


signal.signal(signal.SIGTERM, lambda *_: sys.exit())
cluster = phonond.configure(os.environ["NODES"].split(","), db=0, decode_responses=True)
with phonond.Aggregator("views", {"n": "sum"}, connect=lambda: psycopg.connect(os.environ["DSN"]), store=store,
                        every=2) as views:
    while True:
        try:
            consume(views)
        except phonond.PhononError as error:  # the cluster is unavailable, or another consumer was faster
            logging.warning("%s", error)
            time.sleep(1)
