"""Emulates REF.MERGE with WATCH and MULTI, for clusters that lack it. The receipt is a key with a TTL."""

import re
from typing import Any, Callable, List, Optional, Sequence

import redis

from ...reference import Reference
from ..transport.link import TRANSIENT, checked
from ..transport.pool import Pool

RECEIPT_MS = 600_000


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
