"""Provides the names that releases have for internals, such as phonond.link and Client.borrow.

Programs use these names, and pickles and the errors of dead letters contain them. dir, help and editors omit them.
"""

import importlib
import sys
from types import FunctionType, ModuleType
from typing import Any, Dict, List, Tuple

_ROOT = __name__.rpartition(".")[0]

# The modules that releases up to 0.4.0 know as phonond.NAME, by their package in _internal.
_MODULES = {
    "runtime": ("background", "claims", "clock", "coroutines", "forks", "threads"),
    "transport": (
        "blocking", "commands", "link", "nodes", "packing", "pipelines", "replies", "subscriptions", "watchdog"),
    "sessions": ("exits", "grant", "lease", "owners", "session"),
    "jobs": ("claiming", "executor", "retries", "runs", "scheduler", "support"),
    "records": ("documents", "kinds", "payloads", "pickles", "records"),
    "updates": ("delivery", "differences", "fallback", "merging", "outbox", "recordlocks", "takeover", "upkeep"),
}

# Definitions that a release has in another module: that module, the one in _internal, and their names.
_DEFINITIONS = (
    ("completion", "jobs.job", (
        "Handler", "Job", "Policy", "Result", "Select", "Task", "Verdict", "Watch", "callback_handler")),
    ("outbox", "updates.delivery", ("Goal",)),
)

# Likewise for constants, and for names that a released module only imports.
_IMPORTS = (
    ("completion", "jobs.job", ("Lease", "Mutex", "now")),
    ("upkeep", "updates.outbox", ("Outbox",)),
    ("client", "transport.pool", ("FIRST_PAUSE", "LONGEST_PAUSE", "MAX_IDLE_CONNECTIONS", "SMALLEST_ARGUMENT_LIMIT")),
)

# The attributes that are public up to 0.6.0, and their paths from the object.
_CLIENT = {
    **{name: f"_pool.{name}" for name in (
        "attempts", "borrow", "check_key", "check_size", "connect", "dedicate", "give_back", "has_merge", "leave",
        "link", "persist_all", "pipeline_timeout")},
    "patience": "_pool.reply_timeout",
}
_HOLDER = {"get": "_request", "refused": "_refused"}
_REFERENCE = {name: f"_{name}" for name in ("held", "missing", "over", "session", "take")}

# What dir shows of each public module. A shorter __all__ would break programs that import *.
_SHOWN = {
    "aggregator": "Aggregator", "cache": "LruCache", "client": "Client", "completion": "Completion NotMineError",
    "connections": "configure", "election": "Election", "lock": "Lock", "model": "Model", "process": "Process",
    "reference": "Reference", "semaphore": "Semaphore", "update": "ConflictFreeUpdate Update",
    "fields": "Diff Field ID ListAppend SetAppend Sum WindowedList", "registry": "Registry clear configure register",
}


def install() -> None:
    """Registers the released names."""
    for package, names in _MODULES.items():
        for name in names:
            _alias_module(name, _load(f"_internal.{package}.{name}"))

    for released, actual, members in _DEFINITIONS + _IMPORTS:
        for name in members:
            setattr(_load(released), name, getattr(_load(f"_internal.{actual}"), name))

    for released, _, members in _DEFINITIONS:
        for name in members:
            _pickle_as(released, getattr(_load(released), name))

    # Protocols of 0.4.0 that Pool replaces.
    for module, name in ("commands", "Transport"), ("pipelines", "Pool"), ("subscriptions", "Dialer"):
        setattr(_load(module), name, type(name, (), {"__module__": f"{_ROOT}.{module}"}))

    _install_client(_load("client").Client)
    _forward(_load("lock").Holder, _HOLDER)
    reference = _load("reference").Reference
    _forward(reference, _REFERENCE)
    reference.prepared = vars(reference)["_prepared"]  # only a metaclass could hide it, and would bind subclasses

    _show(sys.modules[_ROOT], [*sys.modules[_ROOT].__all__, "exceptions"])
    for module, shown in _SHOWN.items():
        _show(_load(module), shown.split())


def install_asyncio() -> None:
    """Like install, for phonond.asyncio, which is imported only on demand."""
    module = sys.modules[f"{_ROOT}.asyncio"]
    _forward(module.Holder, {"entered": "_entered"})
    _show(module, module.__all__)


def _show(module: ModuleType, names: List[str]) -> None:
    setattr(module, "__dir__", lambda: [*names, *(name for name in vars(module) if name.startswith("__"))])


def _locate(owner: object, path: str) -> Tuple[object, str]:
    parent, _, name = path.rpartition(".")
    return getattr(owner, parent) if parent else owner, name


def _forward(cls: Any, paths: Dict[str, str]) -> None:
    """Lets instances read released attributes. Properties would appear in dir and help."""
    inherited = getattr(cls, "__getattr__", object.__getattribute__)

    def __getattr__(self: object, name: str) -> Any:
        return getattr(*_locate(self, paths[name])) if name in paths else inherited(self, name)
    cls.__getattr__ = __getattr__


def _install_client(cls: Any) -> None:
    """Two released names are also methods of redis-py, and their use tells which is meant."""
    _forward(cls, _CLIENT)
    forwarded = cls.__getattr__

    def __getattr__(self: Any, name: str) -> Any:
        return self if name == "client" else forwarded(self, name)  # phonon's connect returns an object with a client

    def __call__(self: Any) -> Any:
        """redis-py's client(): returns a plain client with one connection, which does not fail over."""
        return self._commands.client()

    def persist(self: Any, *args: Any, **options: Any) -> Any:
        """Removes the TTL of a key, and returns whether it had one."""
        if len(args) > 1 or options.keys() & {"waits", "within"}:  # a command to send with retries
            return self._pool.persist(*args, **options)
        return self._commands.persist(*args, **options)

    def place(self: object, name: str) -> Tuple[object, str]:
        return _locate(self, _CLIENT.get(name, name) if "_pool" in vars(self) else name)

    cls.__getattr__, cls.__call__, cls.persist = __getattr__, __call__, persist
    cls.__setattr__ = lambda self, name, value: object.__setattr__(*place(self, name), value)
    cls.__delattr__ = lambda self, name: object.__delattr__(*place(self, name))


def _load(name: str) -> ModuleType:
    return importlib.import_module(f"{_ROOT}.{name}")


def _alias_module(name: str, module: ModuleType) -> None:
    """Both names refer to one module object, so that assigning to a constant through either takes effect."""
    sys.modules[f"{_ROOT}.{name}"] = module
    setattr(sys.modules[_ROOT], name, module)
    for value in vars(module).values():
        if getattr(value, "__module__", None) == module.__name__:
            _pickle_as(name, value)


def _pickle_as(module: str, value: object) -> None:
    """Has pickles name a class or function by its released module, because older workers have no _internal."""
    if isinstance(value, (type, FunctionType)):
        value.__module__ = f"{_ROOT}.{module}"
