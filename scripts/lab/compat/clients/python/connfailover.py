"""Runs the CONN example of docs/use/redis-locks.md with clients that time out, reconnect and resend LOCK.ACQUIRE.

The leader is killed while they wait. The locks that they then get must last until they close their connections.
"""

import threading
import time

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

from testbed import at_follower, at_master, kill_leader, ok, until

TTL_MS, GRACE_MS = 10000, 2000
rival = at_follower(0)


class Importer:
    """Waits in a thread for a lock that the rival holds."""

    def __init__(self, key: str, client: redis.Redis) -> None:
        self.key, self.client = key, client
        self.token = None
        self.sessions = self.reconnections = 0
        self.rival_token, _, _ = rival.execute_command("LOCK.ACQUIRE", key, "rival", 600000)
        self.open_session()
        client.connection.register_connect_callback(self.count_reconnection)
        threading.Thread(target=self.acquire, daemon=True).start()

    def count_reconnection(self, _: object) -> None:
        self.reconnections += 1

    def open_session(self) -> None:
        self.session = self.client.execute_command(
            "SESSION.OPEN", TTL_MS, "NAME", "importer", "CONN", "GRACE", GRACE_MS)
        self.sessions += 1
        self.reconnections = 0

    def acquire(self) -> None:
        while self.token is None:
            try:
                self.token, _, _ = self.client.execute_command(
                    "LOCK.ACQUIRE", self.key, "importer", 0, "SESSION", self.session, "WAIT", 0)
            except (redis.ConnectionError, redis.TimeoutError):
                # The retries of a single connection keep its address. Only connect asks the sentinels again.
                until("the client reconnects", lambda: self.client.connection.connect() or True)
            except redis.ResponseError as error:
                if str(error).startswith("NOSESSION"):  # an election can outlast the grace period
                    self.open_session()
                elif not str(error).startswith(("TIMEOUT", "TRYAGAIN")):
                    raise

    def await_resend(self) -> None:
        self.reconnections = 0
        until(f"the client of {self.key} resends", lambda: self.reconnections)

    def rival_gets_lock(self) -> bool:
        return rival.execute_command("LOCK.ACQUIRE", self.key, "rival", 600000) is not None


options = {"single_connection_client": True, "socket_timeout": 1, "retry": Retry(ConstantBackoff(0.05), 5)}
importers = [Importer("follower.lock", at_follower(1, **options)), Importer("sentinel.lock", at_master(**options))]
for importer in importers:
    importer.await_resend()
kill_leader()
until("there is a new leader", lambda: rival.set("probe", 1))
for importer in importers:
    importer.await_resend()
    rival.execute_command("LOCK.RELEASE", importer.key, importer.rival_token)
    until(f"{importer.key} is granted", lambda: importer.token)

time.sleep((TTL_MS + GRACE_MS) / 1000 + 2)  # a session that is bound to the dead node ends within this time
for importer in importers:
    assert not importer.rival_gets_lock(), f"{importer.key} has two holders"
    importer.client.connection.disconnect()
for importer in importers:
    until(f"{importer.key} is released with its connection", importer.rival_gets_lock)
ok(f"a resent LOCK.ACQUIRE keeps its CONN session's lock, at a follower and through Sentinel "
   f"({sum(i.sessions for i in importers)} sessions for {len(importers)} clients)")
