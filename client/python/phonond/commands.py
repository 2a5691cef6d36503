"""redis-py's methods, such as get and set, for a Client."""

import threading
from typing import Any, Callable, Optional

import redis


class _Capture(threading.local):
    key: Optional[str] = None
    value: Optional[bytes] = None


_capture = _Capture()


class Commands(redis.Redis):  # type: ignore[misc]
    """Sends commands through a Client. Only pipelines and subscriptions use the pool, which connects to one node."""

    def __init__(self, execute: Callable[..., Any], pool: redis.ConnectionPool) -> None:
        super().__init__(connection_pool=pool)
        self._execute = execute

    def execute_command(self, *args: Any, **options: Any) -> Any:
        if capturing() and args[0] in ("SET", "SETEX", "PSETEX") and args[1] == _capture.key:
            _capture.value = self.connection_pool.get_encoder().encode(args[2 if args[0] == "SET" else 3])
            return True
        reply = self._execute(*args)
        for internal in "keys", "NEVER_DECODE", "EMPTY_RESPONSE":
            options.pop(internal, None)
        convert = self.response_callbacks.get(args[0])
        return reply if convert is None else convert(reply, **options)


def capture(key: str, write: Callable[[], object]) -> Optional[bytes]:
    """Calls write, intercepts its SET of key, and returns the value that it would have sent."""
    try:
        _capture.key, _capture.value = key, None
        write()
        return _capture.value
    finally:
        _capture.key = None


def capturing() -> bool:
    return _capture.key is not None
