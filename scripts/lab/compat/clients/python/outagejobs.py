"""Celery, RQ and arq with default settings: see outage_workers.go."""

import asyncio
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


def arq_settings(db: str, way: str, addr: str) -> Any:
    from arq.connections import RedisSettings

    assert way == "plain"
    return RedisSettings.from_dsn(f"redis://:{password}@{addr}/{db}")


async def arq_enqueue(settings: Any, line: bytes) -> None:
    import arq

    pool = await arq.create_pool(settings)
    assert await pool.enqueue_job("arq_report", line), "arq has dropped the job"


async def arq_report(_: Any, line: bytes) -> None:
    os.write(1, line)


async def arq_work(settings: Any) -> None:
    import arq

    await arq.Worker([arq_report], redis_settings=settings).main()


if mode == "enqueue":
    name, addr, *dbs = sys.argv[3:]
    for db in dbs:
        line = f"ran {name}\n".encode()
        if library == "celery":
            celery_app(db, "plain", addr).send_task("report", [line.decode()])
        elif library == "arq":
            asyncio.run(arq_enqueue(arq_settings(db, "plain", addr), line))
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
elif library == "arq":
    asyncio.run(arq_work(arq_settings(*sys.argv[3:])))
else:
    import rq
    rq.Worker(["default"], connection=rq_connection(*sys.argv[3:])).work(logging_level="DEBUG")
