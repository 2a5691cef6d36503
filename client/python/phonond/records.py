"""Selects the Update class that executes a record left behind by another process."""

import hashlib
from functools import partial
from typing import TYPE_CHECKING, Callable, Dict, List, Optional, Tuple, Type

from . import replies
from .completion import Complete, Completion, NotMineError

if TYPE_CHECKING:
    from .update import Update

PREFIX = "phonon_Update."

# Maximum length of REF.MERGE's TYPE argument, in bytes.
LONGEST_TYPE = 256

_MAIN = "py:__main__."


def type_of(kind: Type["Update"]) -> str:
    """Returns the record type of an Update class."""
    module = "__main__" if kind.__module__ == "__mp_main__" else kind.__module__  # multiprocessing renames it
    name = "py:" + (vars(kind).get("phonond_type") or f"{module}.{kind.__name__}")
    return name if len(name.encode()) <= LONGEST_TYPE else "py:" + hashlib.sha256(name.encode()).hexdigest()


def type_option(kind: Type["Update"]) -> Tuple[str, ...]:
    """Returns the TYPE option for REF.MERGE. Pickles get none: they name their own class, and a phonon client that
    completes the generation would leave a stale type behind."""
    return () if kind.pickled else ("TYPE", type_of(kind))


def _ambiguous(ours: str, theirs: str) -> bool:
    """Whether two types may name the same class. A script is __main__ when run, but has another name when imported."""
    return (ours.startswith(_MAIN) or theirs.startswith(_MAIN)) and theirs.startswith("py:") and (
        ours.rpartition(".")[2] == theirs.rpartition(".")[2])


class Classes:
    """The Update classes that a process has used, with the resource prefixes used by each.

    :param execute: executes a record for which this process has no update object
    """

    def __init__(self, execute: Callable[[Type["Update"], Completion], object]) -> None:
        self._execute = execute
        self._used: Dict[Tuple[str, str], Type["Update"]] = {}  # by type and prefix

    def add(self, kind: Type["Update"], prefix: str) -> None:
        self._used[type_of(kind), prefix] = kind

    def may_have(self, resource: str) -> bool:
        return any(resource.startswith(PREFIX if prefix.startswith(PREFIX) else prefix)
                   for _, prefix in list(self._used))

    def select(self, resource: str, theirs: str) -> Optional[Complete]:
        """Returns the handler for a record of the given type, or None if it belongs to another application."""
        used = list(self._used.items())
        local = [(ours, kind) for (ours, prefix), kind in used if resource.startswith(prefix)]
        if not theirs:
            return partial(self._untyped, [kind for _, kind in local]) if local else None
        matches = [kind for ours, kind in local if ours == theirs or _ambiguous(ours, theirs)]
        if not theirs.startswith(_MAIN):
            matches += [kind for (ours, _), kind in used if ours == theirs]
        return partial(self._execute, matches[0]) if matches else None

    def _untyped(self, kinds: List[Type["Update"]], done: Completion) -> object:
        """Executes an untyped record from an older client or server, using the class name in its payload."""
        payload = replies.payload(done.payload)
        if payload is None:
            return None
        for kind in kinds:
            try:
                name, _ = kind.decode(payload)
            except Exception:  # another class, with another encoding
                continue
            if name == kind.__name__:
                return self._execute(kind, done)
        raise NotMineError("this process does not use the record's class")


def accepts(kind: Type["Update"], theirs: str) -> bool:
    """Whether a class may execute an older record of a resource that it uses itself."""
    return theirs in ("", type_of(kind)) or _ambiguous(type_of(kind), theirs)


def is_record(done: Completion) -> bool:
    """Whether an untyped payload is the record of an Update or a Model."""
    payload = replies.payload(done.payload)
    return payload is not None and (done.resource.startswith(PREFIX) or payload.startswith(
        b'{"class":"%s",' % done.resource.partition(".")[0].encode("utf-8", "surrogateescape")))
