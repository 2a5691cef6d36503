"""Locks pickled records during a merge, because phonon's clients modify them under a lock, without a transaction."""

from contextlib import contextmanager
from typing import Dict, Iterator, List, Sequence

from ...exceptions import NotAcquiredError
from ..sessions.lease import Lease
from ..sessions.session import Session
from ..transport.link import Command
from .delivery import Delivery, Failures

# A request for a single lock waits this long in the lock's queue, in milliseconds, because polling could starve.
WAIT_MS = 1000


def owner(delivery: Delivery) -> str:
    """Returns a stable owner name, so that a lock leaked by an interrupt does not block the next attempt."""
    return delivery.prepare().owner + "/lock"


@contextmanager
def locked(session: Session, deliveries: Sequence[Delivery], failures: Failures) -> Iterator[List[Delivery]]:
    """Acquires the free locks in one pipeline. Yields the deliveries that got their lock or need none."""
    first: Dict[str, Delivery] = {}
    for each in deliveries:
        if each.update.pickled:
            first.setdefault(each.prepare().resource + ".lock", each)
    if not first:
        yield list(deliveries)
        return

    owners = {key: owner(each) for key, each in first.items()}
    waits = len(first) == 1 and all(each.update._block for each in first.values())

    def request(lease: Lease) -> List[Command]:
        wait = ["WAIT", min(WAIT_MS, int(session.client.reply_timeout * 500) + 1)] if waits else []
        return [("LOCK.ACQUIRE", key, name, 0, "SESSION", lease.id, *wait) for key, name in owners.items()]

    released = False
    try:
        for name in owners.values():
            session.remember(name)
        found = dict(zip(first, session.acquire_all(request)[0]))
        tokens = {key: reply[0] for key, reply in found.items() if isinstance(reply, list)}
        ready = []
        for each in deliveries:
            key = each.prepare().resource + ".lock"
            if not each.update.pickled or key in tokens:
                ready.append(each)
            elif isinstance(found[key], Exception):
                failures[each] = found[key]
            elif not each.update._block:
                failures[each] = NotAcquiredError(f"another client holds {key}")

        yield ready
        session.client.persist_all([("LOCK.RELEASE", key, token) for key, token in tokens.items()])
        released = True
    finally:
        for name in owners.values():
            session.forget(name)
        if not released:
            session.check_orphans()  # the session releases them as soon as the cluster answers
