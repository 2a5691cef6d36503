"""Celery with three queues: see queues.go."""

import sys

import celery

from jobs import QUEUES, job

mode, address = sys.argv[1:3]
app = celery.Celery("jobs", broker="redis://%s/0" % address)
app.conf.update(
    task_acks_late=True,  # a job whose worker dies goes to another worker
    broker_transport_options={"visibility_timeout": 5},
    worker_prefetch_multiplier=1,
)


@app.task(name="work", autoretry_for=(RuntimeError,), default_retry_delay=0)
def work(n):
    job(address, "celery", n)


if mode == "enqueue":
    for n in range(int(sys.argv[3])):
        work.apply_async([n], queue=QUEUES[n % 3], countdown=1 if n % 10 == 0 else None)
else:
    app.worker_main(["worker", "--queues", ",".join(QUEUES), "--concurrency", "2", "--loglevel", "CRITICAL"])
