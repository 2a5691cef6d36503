"""Gives Client the methods of the installed redis-py. methods.pyi has their types."""

from typing import Any, List, Optional

from redis.commands import CoreCommands

from ..runtime.surface import unlisted
from .commands import Commands, Settings
from .pool import Pool

# What redis.Redis adds to the commands, apart from its settings and the clients of modules.
_HELPERS = {"execute_command", "lock", "monitor", "pipeline", "pubsub", "transaction"}

_POOL_STATE = {"accepted_size", "has_merge", "pipeline_timeout", "reply_timeout"}


class RedisMethods(unlisted(Pool)):
    """redis-py's methods, such as get, set, pipeline and pubsub."""

    _commands: Optional[Commands] = None

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_") or not hasattr(Commands, name):
            raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")
        if self._commands is None:
            self._commands = Commands(self, Settings(connection_class=self._class, **self._options))
        return getattr(self._commands, name)

    def __dir__(self) -> List[str]:
        commands = {name for name in dir(CoreCommands) if not name.startswith("_")}
        return list(set(super().__dir__()) - _POOL_STATE | _HELPERS | commands)

    def persist(self, *args: Any, **options: Any) -> Any:
        """Removes the TTL of a key, and returns whether it had one."""
        if len(args) > 1 or options.keys() & {"waits", "within"}:  # Pool.persist, whose name is released
            return self.attempts(*args, **options)[0]
        return RedisMethods.__getattr__(self, "persist")(*args, **options)
