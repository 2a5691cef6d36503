"""One application for web servers and job queues. Each request or job counts a view, and none flushes.

COLLECTION names the records, STORE is the directory of the database, and BROKER the URL of the queue.
"""

import os

import phonond

import database

phonond.configure(os.environ["PHONOND_NODES"].split())
process, cache = phonond.Process(), phonond.LruCache()


class Views(phonond.ConflictFreeUpdate):
    def execute(self):
        database.write(os.environ["STORE"], self._id, self.generation, self.doc["n"])


def view(page):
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
