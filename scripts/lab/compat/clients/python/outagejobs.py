"""Celery and RQ with default settings: see outage_workers.go."""

import os
import sys
from typing import Any

library, mode = sys.argv[1:3]
password = os.environ["REDIS_PASSWORD"]


def celery_app(db: str, way: str, *addrs: str) -> Any:
    import celery

    scheme = "sentinel" if way == "sentinel" else "redis"
    app = celery.Celery("outage", broker=";".join(f"{scheme}://:{password}@{addr}/{db}" for addr in addrs))
    if way == "sentinel":
        app.conf.broker_transport_options = {"master_name": "mymaster"}
    return app


def rq_connection(db: str, way: str, *addrs: str) -> Any:
    import redis.sentinel

    nodes = [(host, int(port)) for host, port in (addr.rsplit(":", 1) for addr in addrs)]
    if way == "sentinel":
        return redis.sentinel.Sentinel(nodes).master_for("mymaster", db=int(db), password=password)
    return redis.Redis(*nodes[0], db=int(db), password=password)


if mode == "enqueue":
    name, addr, *dbs = sys.argv[3:]
    for db in dbs:
        line = f"ran {name}\n".encode()
        if library == "celery":
            celery_app(db, "plain", addr).send_task("report", [line.decode()])
        else:
            import rq
            rq.Queue(connection=rq_connection(db, "plain", addr)).enqueue("os.write", 1, line)
elif library == "celery":
    app = celery_app(*sys.argv[3:])

    @app.task(name="report")
    def report(line: str) -> None:
        os.write(1, line.encode())  # the worker redirects sys.stdout to its log

    flags = os.environ.get("CELERY_FLAGS", "").split()
    app.worker_main(["worker", "--concurrency", "1", *flags])  # the default is a process for each CPU
else:
    import rq
    rq.Worker(["default"], connection=rq_connection(*sys.argv[3:])).work(logging_level="DEBUG")
