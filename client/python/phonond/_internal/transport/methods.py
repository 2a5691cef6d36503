"""Gives Client the methods of the installed redis-py. methods.pyi has their types."""

from typing import Any, List

from redis.commands import CoreCommands

from .commands import Commands

# What redis.Redis adds to the commands, apart from its settings and the clients of modules.
_HELPERS = "execute_command", "lock", "monitor", "pipeline", "pubsub", "transaction"


class RedisMethods:
    """redis-py's methods, such as get, set, pipeline and pubsub."""

    _commands: Commands

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_") or not hasattr(Commands, name):
            raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")
        return getattr(self._commands, name)

    def __dir__(self) -> List[str]:
        return list({*super().__dir__(), *_HELPERS, *(name for name in dir(CoreCommands) if not name.startswith("_"))})
