"""Workers that count under a lock, and use redis-py as phonon does: one host name, no password, one resend.

The arguments are the host, the counter's key, and code to run first. Each line of input asks for a report.
"""

import json
import sys
import threading
import time
import uuid
from collections import Counter
from typing import Callable, TypeVar

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

WORKERS = 4
T = TypeVar("T")

host, key, prelude = sys.argv[1:]
exec(prelude)
client = redis.StrictRedis(host=host, port=6380, db=1,
                           retry=Retry(NoBackoff(), 1), retry_on_error=[redis.ConnectionError])
inside = threading.Lock()
events: list[str] = []
counted: list[float] = []  # the time of each increment


def insist(call: Callable[[], T]) -> T:
    while True:
        try:
            return call()
        except (redis.ConnectionError, redis.TimeoutError, redis.ResponseError) as error:
            print(repr(error), file=sys.stderr)
            events.append("Errors")
            time.sleep(0.01)


def increment() -> None:
    if not inside.acquire(blocking=False):
        events.append("Overlaps")
        return
    value = int(insist(lambda: client.get(key)) or 0)
    if value != len(counted):
        events.append("WrongValues")
    insist(lambda: client.set(key, value + 1))
    counted.append(time.monotonic())
    inside.release()


def work() -> None:
    lock = client.lock(key + ".lock", timeout=1800)
    while True:
        token = uuid.uuid4().hex.encode()
        while not insist(lambda: lock.do_acquire(token)):
            # phonon would wait here for its own lock to expire.
            if insist(lambda: client.get(lock.name)) == token:
                events.append("ResentAcquires")
                break
            time.sleep(0.005)
        increment()
        try:
            insist(lambda: lock.do_release(token))
        except redis.exceptions.LockNotOwnedError:
            events.append("ResentReleases")
        time.sleep(0.005)


for _ in range(WORKERS):
    threading.Thread(target=work, daemon=True).start()
for line in sys.stdin:
    times = counted[max(int(line) - 1, 0):]  # the line has the count from which to look for pauses
    pause = max((b - a for a, b in zip(times, times[1:])), default=0)
    print(json.dumps({"Count": len(counted), "Pause": round(pause, 2), **Counter(list(events))}), flush=True)
