"""Adds to the aggregator with the given name, which it stores in the given SQLite file, and never closes it itself."""

import itertools
import multiprocessing
import os
import signal
import sqlite3
import sys
import threading

import phonond

name, path, mode = sys.argv[1:]
phonond.configure(os.environ["PHONOND_NODES"].split(), db=1)
views = phonond.Aggregator(
    name, {"n": "sum"}, every=3600, ttl=1, connect=lambda: sqlite3.connect(path, timeout=60),
    store=lambda cursor, rows: cursor.executemany(
        "INSERT INTO views VALUES (:key, :n) ON CONFLICT (page) DO UPDATE SET n = n + excluded.n", rows))
views.add("home", {"n": 1})


def add_after_return() -> None:
    def add() -> None:
        threading.main_thread().join()
        views.add("child", {"n": 1})
    views.add("child", {"n": 1})
    threading.Thread(target=add).start()


if mode == "fork":
    children = [multiprocessing.get_context("fork").Process(target=target)
                for target in (lambda: views.add("child", {"n": 1}), add_after_return)]
    for child in children:
        child.start()
    for child in children:
        child.join()
    views.add("home", {"n": 1})
elif mode == "wait":
    views.position("log")  # it has registered as a worker by then
    views.flush()
    print("flushed")
    input()
else:
    signal.signal(signal.SIGTERM, lambda *_: (views.close(), os._exit(0)))
    for position in itertools.count(1):
        views.add("spin", {"n": 1}, source="log", position=position)
        if position == 1000:
            views.flush()
            print("flushed")
