"""The roles that answer each line of the standard input with a line: see respond.go."""

import asyncio
import sys
from datetime import datetime
from decimal import Decimal
from typing import Any, Dict, List
from uuid import UUID

from aggregating import create
from common import Run, on_this_loop, options, say


def read(totals: Any, run: Run, words: List[str]) -> str:
    total = run(totals.get(words[0]))
    return "0 0" if total is None else f"{total['n']} {total['total']}"


def meter(meters: Any, run: Run, words: List[str]) -> str:
    key = UUID(words[0]), datetime.fromisoformat(words[1])
    if len(words) == 2:
        usage = run(meters.get(key))
        return f"{usage['calls']} {usage['cost']} {usage['seen'].isoformat(timespec='microseconds')}"
    run(meters.add(key, {"calls": 1, "cost": Decimal(words[2]), "seen": datetime.fromisoformat(words[3])}))
    run(meters.flush())
    return "flushed"


def create_for_role() -> Any:
    storing: Dict[str, Any] = {} if options.stores else {"store": False}
    if options.role == "read":
        return create({"n": "sum", "total": "sum"}, table="totals", key="key", **storing)
    return create({"calls": "sum", "cost": "sum", "seen": "max"}, table="meters", key=("customer", "hour"), **storing)


def respond(aggregator: Any, run: Run) -> None:
    answer = read if options.role == "read" else meter
    for line in sys.stdin:
        try:
            reply = answer(aggregator, run, line.split())
        except Exception as error:  # also a driver's; the trial judges whether the call may fail
            reply = f"error {error!r}"
        say(reply)


async def respond_async() -> None:
    async with create_for_role() as aggregator:
        await asyncio.to_thread(respond, aggregator, on_this_loop())


def main() -> None:
    if options.client == "asyncio":
        asyncio.run(respond_async())
    else:
        with create_for_role() as aggregator:
            respond(aggregator, lambda result: result)
