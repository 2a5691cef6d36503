"""RQ with its own worker program, which runs each job in a process that it forks.

Arguments: the nodes, HOST:PORT. Jobs are enqueued at the first one, and the workers use the last
one. Exits non-zero at the first check that fails.
"""

import os
import signal
import subprocess
import sys
import time

import redis
import rq
from rq.registry import FailedJobRegistry, StartedJobRegistry

JOBS = 20
TIMEOUT = 30  # seconds that a worker may take for all jobs

# RQ considers a job abandoned 90 seconds after its worker's last heartbeat.
ABANDONED = 100


def square(n):
    return n * n


def outlive(started):
    """A job that is killed midway, together with its worker. Its second run
    completes."""
    if rq.get_current_job().connection.incr(started) == 1:
        os.kill(os.getppid(), signal.SIGKILL)
        os.kill(os.getpid(), signal.SIGKILL)
    return "done"


def work(address):
    """Runs a worker until all due jobs are done, and returns its exit code."""
    here = os.path.dirname(__file__)  # the worker imports its jobs from here
    command = ["/usr/bin/rq", "worker", "--burst", "--quiet", "--path", here, "--url", "redis://" + address]
    return subprocess.run(command, timeout=TIMEOUT).returncode


def equal(got, want):
    assert got == want, f"{got!r}, not {want!r}"


def main(addresses):
    host, port = addresses[0].rsplit(":", 1)
    queue = rq.Queue(connection=redis.Redis(host=host, port=int(port)))
    worker = addresses[-1]

    jobs = [queue.enqueue("rqworkers.square", n) for n in range(JOBS)]
    equal(work(worker), 0)
    equal([job.return_value() for job in jobs], [n * n for n in range(JOBS)])
    print(f"ok the results of {JOBS} jobs", flush=True)

    for retry in (rq.Retry(max=1), None):
        job = queue.enqueue("rqworkers.outlive", f"rqworkers:{retry}", retry=retry)
        equal(work(worker), -signal.SIGKILL)
        started = StartedJobRegistry(queue=queue)
        equal(started.get_job_ids(), [job.id])
        started.cleanup(time.time() + ABANDONED)  # workers run this cleanup every ten minutes
        if not retry:
            FailedJobRegistry(queue=queue).requeue(job.id)
        equal(work(worker), 0)
        equal(job.return_value(refresh=True), "done")
        print("ok a killed worker's job is", "retried" if retry else "kept, and can be requeued", flush=True)


if __name__ == "__main__":
    main(sys.argv[1:])
