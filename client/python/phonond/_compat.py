"""Provides the names that releases up to 0.4.0 have for what is in _internal, such as phonond.link.

Programs import these names, and pickles and the errors of dead letters contain them.
"""

import importlib
import sys
from types import FunctionType, ModuleType

_ROOT = __name__.rpartition(".")[0]

# The modules that are also known as phonond.NAME, by their package in _internal. New modules do not belong here.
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

# Likewise for names that a released module only imports.
_IMPORTS = (
    ("completion", "jobs.job", ("Lease", "Mutex", "now")),
    ("upkeep", "updates.outbox", ("Outbox",)),
)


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
