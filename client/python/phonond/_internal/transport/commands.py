"""redis-py's methods, such as get and set, for a Client."""

import threading
from typing import Any, Callable, NoReturn, Optional

import redis

from ...exceptions import ConfigError
from .link import checked
from .pipelines import EMPTY_RESPONSE, NEVER_DECODE, Pipeline, convert
from .pool import Pool
from .subscriptions import Monitor, PubSub


class Settings(redis.ConnectionPool):  # type: ignore[misc]
    """The pool from which redis-py reads its options."""

    def __repr__(self) -> str:
        return "phonond"  # that of some versions has the password, and is part of a pipeline's

    def make_connection(self) -> NoReturn:
        """Refuses, because the connection would take the cluster's password to redis-py's default address."""
        raise ConfigError("the connection_pool of a phonond.Client has no connections; use the client itself")


class _Capture(threading.local):
    key: Optional[str] = None
    value: Optional[bytes] = None


_capture = _Capture()


class Commands(redis.Redis):  # type: ignore[misc]
    """Sends commands through a Pool, in place of redis-py's connections."""

    def __init__(self, pool: Pool, settings: Settings) -> None:
        super().__init__(connection_pool=settings)
        self._pool = pool

    def __del__(self) -> None:
        """Leaves the pool open, unlike redis-py: the session of a garbage-collected Process needs it to close."""

    def execute(self, *args: Any) -> Any:
        """Sends a command without retrying, and returns the reply.

        NotAppliedError means that the command had no effect; UnknownOutcomeError, that it may have been applied.
        """
        return self._pool.execute(*args)

    def execute_command(self, *args: Any, **options: Any) -> Any:
        if capturing() and args[0] in ("SET", "SETEX", "PSETEX") and args[1] == _capture.key:
            _capture.value = self.connection_pool.get_encoder().encode(args[2 if args[0] == "SET" else 3])
            return True
        if EMPTY_RESPONSE in options:
            return options[EMPTY_RESPONSE]
        if NEVER_DECODE in options:
            with self._pool.link() as link:
                [reply] = checked(link.pipeline([args], binary=[0]))
        else:
            reply = self.execute(*args)
        return convert(self.response_callbacks, (args, options), reply)

    def pipeline(self, transaction: bool = True, shard_hint: Any = None) -> Pipeline:
        return Pipeline(self._pool, self.connection_pool, self.response_callbacks, transaction, shard_hint)

    def pubsub(self, **options: Any) -> PubSub:
        return PubSub(self._pool, self.connection_pool, **options)

    def monitor(self) -> Monitor:
        return Monitor(self._pool, self.connection_pool.get_encoder())


def capture(key: str, write: Callable[[], object]) -> Optional[bytes]:
    """Calls write, intercepts its SET of key, and returns the value that it would have sent."""
    try:
        _capture.key = key
        _capture.value = None
        write()
        return _capture.value
    finally:
        _capture.key = None


def capturing() -> bool:
    return _capture.key is not None
