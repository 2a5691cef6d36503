"""Provides the names that releases have for internals, such as phonond.link and Reference.take.

Up to 0.6.0, clients and stored data: programs use these names, and pickles and the errors of dead letters contain them.
dir, help and editors omit them.
"""

import importlib
import sys
from types import FunctionType, ModuleType
from typing import Any, Dict, List

from ._internal.runtime.surface import Aliased, unlisted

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

# The modules of _internal that releases up to 0.6.0 have in place of compat, by their package.
_RENAMED = {"jobs": "support", "updates": "fallback"}

# Definitions that a release has in another module: that module, the one in _internal, and their names.
_DEFINITIONS = (
    ("completion", "jobs.job", (
        "Handler", "Job", "Policy", "Result", "Select", "Task", "Verdict", "Watch", "callback_handler")),
    ("outbox", "updates.delivery", ("Goal",)),
    ("link", "transport.compat", ("unsupported",)),
)

# Likewise for constants, and for names that a released module only imports.
_IMPORTS = (
    ("completion", "jobs.job", ("Lease", "Mutex", "now")),
    ("upkeep", "updates.outbox", ("Outbox",)),
    ("reference", "jobs.compat", ("MAX_PENDING",)),
    ("client", "transport.pool", ("FIRST_PAUSE", "LONGEST_PAUSE", "SMALLEST_ARGUMENT_LIMIT")),
)

# Attributes that are public up to 0.6.0, and their present names.
_HOLDER = {"get": "_request", "refused": "_refused"}
_REFERENCE = {name: f"_{name}" for name in ("held", "missing", "over", "prepared", "session", "take")}

# What dir shows of each public module. A shorter __all__ would break programs that import *.
_SHOWN = {
    "aggregator": "Aggregator", "cache": "LruCache", "client": "Client", "completion": "Completion NotMineError",
    "connections": "configure connect", "election": "Election", "lock": "Lock", "model": "Model", "process": "Process",
    "reference": "Reference", "semaphore": "Semaphore", "update": "ConflictFreeUpdate Update",
    "fields": "Diff Field ID ListAppend SetAppend Sum WindowedList", "registry": "Registry clear configure register",
}


def install() -> None:
    """Registers the released names."""
    for package, name in _RENAMED.items():
        compat = sys.modules[f"{_ROOT}._internal.{package}.{name}"] = _load(f"_internal.{package}.compat")
        setattr(_load(f"_internal.{package}"), name, compat)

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

    _load("_internal.transport.pool").Pool.patience = _Alias("reply_timeout")
    _forward(_load("lock").Holder, _HOLDER)
    _forward(_load("reference").Reference, _REFERENCE)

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


class _Alias:
    """Another name for an attribute or a method."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, cls: type) -> Any:
        return getattr(cls, self._name, self) if instance is None else getattr(instance, self._name)

    def __set__(self, instance: object, value: object) -> None:
        setattr(instance, self._name, value)

    def __delete__(self, instance: object) -> None:
        delattr(instance, self._name)


def _forward(cls: type, names: Dict[str, str]) -> None:
    """Adds aliases to a class whose base is Aliased."""
    cls.__bases__ = unlisted(type("_Aliases", (Aliased,), {old: _Alias(new) for old, new in names.items()})),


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
