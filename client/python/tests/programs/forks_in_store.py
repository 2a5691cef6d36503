"""Forks a child, which disposes of the pool and exits normally, while a pooled connection is in a transaction."""

import gc
import os
import sys
import threading
from typing import Any, List

import phonond
import psycopg2.pool
import psycopg_pool
import sqlalchemy

name, host, kind = sys.argv[1:]
address = {"host": host, "user": "postgres", "dbname": "postgres"}
if kind == "sqlalchemy":
    engine = sqlalchemy.create_engine("postgresql+psycopg2://", creator=lambda: psycopg2.connect(**address))
    connect, dispose = engine.connect, engine.dispose
elif kind == "psycopg2":
    pool = psycopg2.pool.ThreadedConnectionPool(0, 2, **address)
    connect, dispose = pool.getconn, pool.closeall
else:
    connect, dispose = psycopg_pool.ConnectionPool(kwargs=address, min_size=1).connection, gc.collect

written, forked = threading.Event(), threading.Event()
errors: List[Exception] = []


def store(cursor: Any, rows: List[Any]) -> None:
    cursor.executemany("INSERT INTO views VALUES (%(key)s, %(n)s)", rows)
    written.set()
    forked.wait()


phonond.configure(os.environ["PHONOND_NODES"].split(), db=1)
views = phonond.Aggregator(name, {"n": "sum"}, connect=connect, store=store, every=0.01, on_error=errors.append)
views.add(kind[:8], {"n": 1})
written.wait()
if not os.fork():
    dispose()
    sys.exit()
assert os.wait()[1] == 0
forked.set()
views.close()
assert not errors, errors
