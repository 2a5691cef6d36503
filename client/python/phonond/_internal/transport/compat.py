"""Recognizes the error replies that only their first words identify.

Up to 0.6.0, nodes and clients: these replies have no prefix but ERR. Nodes keep sending them in that form, because
released clients match the same words.
"""

import redis


def is_queue_full(error: object) -> bool:
    """Whether a command was rejected because the resource's queue of completions is full."""
    return _begins(error, "too many generations")


def is_source_limit(error: object) -> bool:
    """Whether AGG.ADD was rejected because the aggregator has no room for another source."""
    return _begins(error, "too many sources")


def lacks_command(error: object) -> bool:
    """Whether a node, or the cluster's feature level, lacks a command."""
    return _begins(error, "unknown command", "this command can be used when")


def lacks_option(error: object) -> bool:
    """Like lacks_command, for a command with an option that a node may not know."""
    return lacks_command(error) or _begins(error, "syntax error")


def unsupported(error: object) -> bool:
    """Whether an error reply means that a command or option is unsupported, or forbidden to this user."""
    return isinstance(error, redis.exceptions.NoPermissionError) or lacks_option(error)


def _begins(error: object, *words: str) -> bool:
    return isinstance(error, redis.ResponseError) and str(error).startswith(words)
