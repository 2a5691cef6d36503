"""RQ with three queues: see queues.go. No job is delayed, because RQ's scheduler keeps
its locks for a minute after its worker was killed."""

import logging
import sys

import redis
import rq

from jobs import QUEUES, job

mode, address = sys.argv[1:3]
host, port = address.rsplit(":", 1)
connection = redis.Redis(host=host, port=int(port))

if mode == "enqueue":
    for n in range(int(sys.argv[3])):
        queue = rq.Queue(QUEUES[n % 3], connection=connection)
        queue.enqueue(job, address, "rq", n, retry=rq.Retry(max=3))
else:
    logging.disable(logging.CRITICAL)  # hides the errors of the jobs that fail once
    rq.SimpleWorker(QUEUES, connection=connection).work()
