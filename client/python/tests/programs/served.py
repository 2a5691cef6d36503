"""One application for web servers and job queues. Each request or job counts a view in a cache and in an aggregator,
and none flushes.

COLLECTION names the records, STORE is the directory of the database, and BROKER the URL of the queue.
"""

import os
import sqlite3

import phonond

import database

phonond.configure(os.environ["PHONOND_NODES"].split(), db=1)
process, cache = phonond.Process(), phonond.LruCache()
views = phonond.Aggregator(
    os.environ["COLLECTION"], {"n": "sum"}, every=3600, ttl=1,
    connect=lambda: sqlite3.connect(os.environ["STORE"] + ".db", timeout=60),
    store=lambda cursor, rows: cursor.executemany("INSERT INTO views VALUES (:n)", rows))


class Views(phonond.ConflictFreeUpdate):
    def execute(self):
        database.write(os.environ["STORE"], self._id, self.generation, self.doc["n"])


def view(page):
    views.add(page, {"n": 1})
    cache.set(page, Views(process, collection=os.environ["COLLECTION"], doc={"n": 1},
                          soft_session=0.1 if page == "soon" else 900))


def application(environ, start_response):
    view(environ["PATH_INFO"][1:])
    start_response("200 OK", [("Content-Length", "0")])
    return [b""]


if "BROKER" in os.environ:
    import celery
    app = celery.Celery("served", broker=os.environ["BROKER"], backend=os.environ["BROKER"])
    app.conf.task_default_queue = os.environ["COLLECTION"]
    app.task(name="view")(view)
