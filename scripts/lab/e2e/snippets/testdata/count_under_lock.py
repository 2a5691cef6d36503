"""Workers that count under a lock, and use redis-py as phonon does: one host name, no password, one resend.

The arguments are the host, the counter's key, and code to run first. Each line of input asks for a report.
"""

import json
import sys
import threading
import time
import uuid
from collections import Counter
from typing import Any, Callable

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

WORKERS = 4
# The lock scripts of redis-py 2.10, which the replay of phonon's traffic has loaded.
ACQUIRE = "5688a2541c9edd77746bcd2385e65ff3639a664f"
RELEASE = "c3f8721cbb97f72bc19e972846bd7aaf91901658"

host, key, prelude = sys.argv[1:]
exec(prelude)
client = redis.StrictRedis(host=host, port=6380, db=1,
                           retry=Retry(NoBackoff(), 1), retry_on_error=[redis.ConnectionError])
inside = threading.Lock()
events: list[str] = []
counted: list[float] = []  # the time of each increment


def insist(call: Callable[[], Any]) -> Any:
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
    lock = key + ".lock"
    while True:
        token = uuid.uuid4().hex
        while not insist(lambda: client.evalsha(ACQUIRE, 1, lock, token, 1_800_000)):
            time.sleep(0.005)
        increment()
        if not insist(lambda: client.evalsha(RELEASE, 1, lock, token)):
            events.append("ResentReleases")
        time.sleep(0.005)


for _ in range(WORKERS):
    threading.Thread(target=work, daemon=True).start()
for line in sys.stdin:
    times = counted[max(int(line) - 1, 0):]  # the line has the count from which to look for pauses
    pause = max((b - a for a, b in zip(times, times[1:])), default=0)
    print(json.dumps({"Count": len(counted), "Pause": round(pause, 2), **Counter(list(events))}), flush=True)
