"""A WSGI application that counts its page views in PostgreSQL. See ../README.md."""

import os
from typing import Any, Callable

import phonond
import psycopg


def store(cursor: Any, rows: list[dict[str, Any]]) -> None:
    cursor.executemany("INSERT INTO views VALUES (%(key)s, %(n)s) "
                       "ON CONFLICT (page) DO UPDATE SET n = views.n + excluded.n", rows)


phonond.configure(os.environ["NODES"].split(","), db=0)
views = phonond.Aggregator("views", {"n": "sum"}, connect=lambda: psycopg.connect(os.environ["DSN"]), store=store,
                           every=2)


def application(environ: dict[str, Any], start_response: Callable[..., object]) -> list[bytes]:
    views.add(environ["PATH_INFO"], {"n": 1})
    start_response("200 OK", [("Content-Type", "text/plain")])
    return [b"counted\n"]
