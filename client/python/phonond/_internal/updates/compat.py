"""Merges and lists records on old nodes, and for users whose rules were written for them.

Up to 0.2.1: nodes lack REF.MERGE, which is emulated with WATCH and MULTI. The receipt is a key with a TTL.
Up to 0.3.0: nodes lack its options MAXAGE, NOCLAIM and SPLIT, and REF.RECORDS.
Up to 0.4.0: nodes lack its option COALESCE, and the digest "*".
"""

import re
from typing import Any, Callable, Dict, List, Optional, Sequence, Tuple

import redis

from ...exceptions import NotAppliedError
from ...reference import Reference
from ..jobs.compat import JobSupport
from ..runtime.clock import jitter, now
from ..sessions.owners import new_owner
from ..sessions.session import Session
from ..transport import replies
from ..transport.compat import unsupported
from ..transport.link import TRANSIENT, Command, checked
from ..transport.pool import Pool
from .delivery import Delivery, Outcome

RECEIPT_MS = 600_000


class Dialect:
    """The form of REF.MERGE that the cluster accepts, as of the last probe."""

    def __init__(self, client: Pool, support: JobSupport) -> None:
        self._client = client
        self._support = support
        self._lacks_merge = False
        self.lacks_options = False

    def probe(self, resource: str) -> None:
        self._lacks_merge = not self._probe_merge(resource)
        self.lacks_options = self._lacks_merge or not self._support.available(resource)

    def _probe_merge(self, resource: str) -> bool:
        """Returns whether REF.MERGE is available. The probe uses a random owner, so it has no effect."""
        if self._client.has_merge:
            return True
        reply, = self._client.persist_all([("REF.MERGE", resource, new_owner("probe"), "", "")])
        if not isinstance(reply, Exception):
            self._client.has_merge = True
        return not unsupported(reply)

    def emulates(self, delivery: Delivery) -> bool:
        """A retry must use the method of the attempt in doubt, whose receipt it looks for."""
        return delivery.legacy_emulated if delivery.frozen else self._lacks_merge

    def lacks_coalesce(self) -> bool:
        return self.lacks_options or not self._support.may_coalesce()

    def lacks_wildcard(self) -> bool:
        """The digest "*" is safe only once the cluster has accepted COALESCE."""
        return not self._support.coalesces

    def note_reply(self, command: Command, reply: Any) -> Any:
        """Remembers which options the cluster accepts. Returns the reply, or a transient error in its place."""
        if command[-1] == b"COALESCE" and self._support.rejects_coalescing(reply):
            return NotAppliedError(f"the cluster does not coalesce records: {reply}")
        if isinstance(reply, Exception) and b"MAXAGE" in command[5:]:
            self._support.rejects(reply)
        return reply


def needs_older_protocol(error: Exception) -> bool:
    return unsupported(error) and "permission" not in str(error)


def transact(
    client: Pool,
    delivery: Delivery,
    encode: Callable[[Delivery, Optional[bytes]], Optional[bytes]],
    freeze: Callable[[Delivery, float, bool], object],
    handle: Callable[[Delivery, Optional[float], float, Any], None],
) -> None:
    """Makes one emulated attempt. The callbacks are the steps that merging.Batch takes around a REF.MERGE."""
    before = delivery.in_doubt_since
    sent = now()

    def payload(stored: Optional[bytes]) -> Optional[bytes]:
        result = encode(delivery, replies.payload(stored))
        if result is not None:
            freeze(delivery, sent, True)
        return result
    reply = merge(client, delivery.prepare(), payload, delivery.update._complete_option())
    if reply is not None:
        handle(delivery, before, sent, reply)


def delete_receipts(client: Pool, deliveries: List[Delivery]) -> None:
    """Deletes the receipt keys that emulated merges have written."""
    receipts = [(each, receipt(each.reference)) for each in deliveries
                if each.legacy_emulated and each.reference is not None and each.outcome is Outcome.MERGED]
    client.persist_all([("DEL", key) for _, key in receipts if key])
    for each, _ in receipts:
        each.legacy_emulated = False


def receipt(reference: Reference) -> str:
    """Returns the receipt key, hash-tagged into the resource's group, or "" if the name cannot be used as a tag."""
    name = reference.resource
    tagged = re.match(r"[^{]*\{[^}]+\}", name) is not None
    if not tagged and "}" in name:
        return ""
    return f"phonon_{name if tagged else '{' + name + '}'}.receipt.{reference.owner}"


def merge(
    client: Pool, reference: Reference, change: Callable[[Optional[bytes]], Optional[bytes]], options: Sequence[str],
) -> Any:
    """Makes one attempt, and returns what REF.MERGE would: a reply or an exception.

    If there is no receipt key, or the user may not access it, "noref" reports a receipt lifetime of 0, so a lost reply
    results in an unknown outcome.

    :param change: maps the stored payload to the new one. If it returns None, so does merge.
    """
    resource = reference.resource
    owner = reference.owner
    key = receipt(reference)
    nodelist = f"phonon_{resource}.nodelist"
    try:
        with client.link() as link:
            try:
                # Read the reference before the receipt: if both are missing, no attempt was applied in between.
                *found, merged = link.pipeline([
                    ("WATCH", resource, nodelist), ("HEXISTS", nodelist, owner), ("GET", resource), ("GET", key)])
                if not key or isinstance(merged, redis.exceptions.NoPermissionError):
                    key = ""
                    merged = None
                _, held, stored, _ = checked([*found, merged])
            except redis.ResponseError:
                link.call("UNWATCH")
                raise

            if merged:  # repeating REF.RELEASE gives the last owner the same reply
                _, released = link.calls(("UNWATCH",), ("REF.RELEASE", resource, owner))
                return ["merged", *(released or ())]

            payload = change(stored) if held else None
            if payload is None:
                link.call("UNWATCH")
                return None if held else ["noref", RECEIPT_MS if key else 0]

            write_receipt = [("SET", key, 1, "NX", "PX", RECEIPT_MS)] if key else []
            found = link.pipeline([
                ("MULTI",),
                ("SET", resource, payload),
                *write_receipt,
                ("REF.TOUCH", resource, owner, "MODIFIED"),
                ("REF.RELEASE", resource, owner, *options),
                ("EXEC",),
            ])
    except (redis.ResponseError, *TRANSIENT) as error:
        return error
    return _as_merge_reply(found, stored)


def _as_merge_reply(found: List[Any], stored: Optional[bytes]) -> Any:
    """Converts the replies of the transaction."""
    result = found[-1]
    if isinstance(result, redis.exceptions.ExecAbortError):  # the cause is the reply to a queued command
        return next(each for each in found if isinstance(each, Exception))
    if result is None:
        return ["changed", stored]
    if isinstance(result, Exception):
        return result
    return ["merged", *(result[-1] if isinstance(result[-1], list) else ())]


class Listing:
    """Stands in for REF.RECORDS with REF.PENDING."""

    def __init__(self, session: Session, support: JobSupport) -> None:
        self._session = session
        self._support = support
        self._due = 0.0

    def lacks_records(self) -> bool:
        return not self._support.likely()

    def rejects(self, found: List[Any]) -> bool:
        """Whether any reply says that REF.RECORDS is unavailable. That is remembered."""
        return any(map(self._support.rejects, found))

    def pending(self, routine: bool, interval: float) -> Optional[Dict[str, Tuple[Optional[str], int]]]:
        """Lists the resources with unclaimed completions, as records of unknown type.

        The command is costly, and such a cluster has no backoff. So of the routine polls, which come at the given
        interval, all but two per TTL return None.
        """
        if routine and now() < self._due:
            return None
        self._due = now() + jitter(self._session.ttl / 2) - interval / 2
        return {replies.text(name): (None, 0) for name in self._session.client.attempts("REF.PENDING")[0]}
