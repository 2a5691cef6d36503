"""A WSGI application that meters its calls per customer and hour, and enforces a quota. See ../README.md.

GET /usage shows the customer's calls and cost in this hour. Any other request is a call.
"""

import json
import logging
import os
from datetime import datetime, timezone
from decimal import Decimal
from typing import Any, Callable

import phonond
import psycopg

QUOTA = int(os.environ.get("QUOTA", 1000))  # calls per customer and hour
PRICE = Decimal("0.0004")

phonond.configure("redis://" + os.environ["NODES"])
usage = phonond.Aggregator("usage", {"calls": "sum", "cost": "sum"}, connect=lambda: psycopg.connect(os.environ["DSN"]),
                           table="usage", key=("customer", "hour"))


def now() -> datetime:
    return datetime.now(timezone.utc)


def handle(customer: str, path: str) -> tuple[str, dict[str, Any]]:
    key = customer, now().replace(minute=0, second=0, microsecond=0)
    used = usage.get(key) or {"calls": 0, "cost": Decimal(0)}
    if path == "/usage":
        return "200 OK", {"calls": used["calls"], "cost": f"{used['cost']:.6f}"}
    # get and add are two steps, so calls that arrive together can exceed the quota by their number.
    if used["calls"] >= QUOTA:
        return "429 Too Many Requests", {"error": f"the quota of {QUOTA} calls per hour is used up"}
    usage.add(key, {"calls": 1, "cost": PRICE})
    usage.flush()  # so that all workers see the call at once, and it survives a crash
    return "200 OK", {"remaining": QUOTA - used["calls"] - 1}


def application(environ: dict[str, Any], start_response: Callable[..., object]) -> list[bytes]:
    customer = environ.get("HTTP_X_CUSTOMER")  # in production, take it from your authentication
    try:
        if customer:
            status, body = handle(customer, environ["PATH_INFO"])
        else:
            status, body = "400 Bad Request", {"error": "the header X-Customer is missing"}
    except phonond.PhononError:
        logging.exception("cannot meter a call")
        status, body = "503 Service Unavailable", {"error": "try again later"}
    start_response(status, [("Content-Type", "application/json")])
    return [json.dumps(body).encode() + b"\n"]
