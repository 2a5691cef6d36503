"""The base of Client. Type checkers read methods.pyi instead."""

from .commands import Commands


class RedisMethods(Commands):
    """redis-py's methods, such as get, set, pipeline and pubsub."""
