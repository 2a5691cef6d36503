"""Converts RESP replies to Python values, and recognizes error replies."""

import logging
from typing import Any, Dict, List, Optional, Union

import redis

from ...exceptions import PhononError


def text(value: Any) -> str:
    """Returns a string, whether redis-py decodes replies or not."""
    if isinstance(value, bytes):
        return value.decode("utf-8", "surrogateescape")
    if not isinstance(value, str):
        raise PhononError(f"unexpected reply {value!r}: is this a phonond node?")
    return value


def payload(value: Union[bytes, str, None]) -> Optional[bytes]:
    """Returns the bytes of a value, whether redis-py decodes replies or not."""
    return value.encode("utf-8", "surrogateescape") if isinstance(value, str) else value


def numbers(reply: Any) -> List[int]:
    if not isinstance(reply, list) or not all(isinstance(each, int) for each in reply):
        raise PhononError(f"unexpected reply {reply!r}: is this a phonond node?")
    return reply


def mapping(reply: Any) -> Dict[str, Any]:
    """Returns a map reply as a dict. In RESP2 it arrives as a flat list of names and values."""
    if isinstance(reply, list):
        reply = dict(zip(reply[::2], reply[1::2]))
    if not isinstance(reply, dict):
        raise PhononError(f"unexpected reply {reply!r}: is this a phonond node?")
    return {text(name).replace("-", "_"): value for name, value in reply.items()}


def is_queue_full(error: object) -> bool:
    """Whether a command was rejected because the resource's queue of completions is full."""
    return _begins(error, "too many generations")


def is_source_limit(error: object) -> bool:
    """Whether AGG.ADD or AGG.BEGIN was rejected because the aggregator has no room for another source."""
    return _begins(error, "too many sources")


def is_too_old(error: object) -> bool:
    """Whether a command was rejected because some or all of the nodes run an older release."""
    return _begins(error, "unknown command") or _begins(error, "this command can be used when")


def _begins(error: object, words: str) -> bool:
    """Recognizes a reply that has no prefix but ERR, which redis-py strips."""
    return isinstance(error, redis.ResponseError) and str(error).startswith(words)


def is_forbidden(error: object) -> bool:
    """Whether the user's ACL rules forbid a command. The error names the permission."""
    return isinstance(error, redis.exceptions.NoPermissionError)


def log_level(error: Exception) -> int:
    """Returns the level for an error after which a background thread retries. No retry mends a missing permission."""
    return logging.ERROR if is_forbidden(error) else logging.INFO
