"""Kind holds what the package derives from an Update class: its record type, its options and its hooks."""

import hashlib
import inspect
import logging
from numbers import Real
from typing import Any, Dict, FrozenSet, Iterator, List, Optional, Protocol, Sequence, Set, Tuple, Type

from ...completion import Completion
from ...exceptions import ConfigError
from ...fields import Field
from ..jobs.job import EXECUTE_TIMEOUT, Policy

logger = logging.getLogger("phonond")

# Maximum length of REF.MERGE's TYPE argument, in bytes.
LONGEST_TYPE = 256

# The default of batch_size.
BATCH_SIZE = 500

PYTHON, MAIN = "py:", "py:__main__."


class Hooks(Protocol):
    """What an application's class defines or inherits. Update implements and documents it."""

    pickled: bool

    def merge(self, other: Any) -> Any: ...
    def refresh(self, update: Any) -> None: ...
    def execute(self) -> Any: ...
    def cache(self) -> None: ...
    def clear(self) -> Optional[Dict[str, Any]]: ...

    @classmethod
    def execute_batch(cls, updates: Sequence[Any]) -> Any: ...

    @classmethod
    def decode(cls, data: bytes) -> Tuple[str, Dict[str, Any]]: ...

    @classmethod
    def _load_orphaned(cls, process: Any, done: Completion) -> object: ...


class Kind:
    """It is created when the class is first used, so later changes to the class's options have no effect."""

    def __init__(self, cls: Type[Hooks], base: Type[Hooks]) -> None:
        self.cls = cls
        self._base = base
        self.type = _type_of(cls)
        # Pickles get no type: they name their own class, and a phonon client that completes the generation would leave
        # a stale type behind.
        self.type_option: Tuple[bytes, ...] = () if cls.pickled else (b"TYPE", self.type.encode())
        self.background = _option(cls, "background_references", False) is True
        self.named = _is_named(cls)
        self.fields: Optional[FrozenSet[str]] = None  # the fields of the first update, once there is one
        self.merged_fields: Tuple[str, ...] = ("doc",)  # those of them that do not just name the record
        self.unstored: Optional[str] = None  # an attribute of that update that merge combines, but is no field
        self.has_cache_hook = cls.cache is not base.cache and _takes_no_arguments(cls, "cache")
        self.has_codec = any(inspect.getattr_static(cls, name) is not vars(base)[name] for name in ("encode", "decode"))
        self.merges_in_loop = inspect.iscoroutinefunction(cls.merge) or inspect.iscoroutinefunction(cls.refresh)

        self._neighbours: Set[str] = set()  # the types that note_neighbour has seen

        self.policy = Policy(_execute_one)
        # The nearest definition wins, so that a subclass that overrides only execute is not stored by its base class.
        for each in cls.__mro__[:cls.__mro__.index(base)]:
            if isinstance(vars(each).get("execute_batch"), classmethod):
                self.policy.store = cls.execute_batch
                self.policy.batch_size = _number(cls, "batch_size", BATCH_SIZE, int) or BATCH_SIZE
                break
            if "execute" in vars(each) or "on_complete" in vars(each):
                break
        self._read_options()

    def _read_options(self) -> None:
        """Reads the options whose names a class for phonon may use for its own attributes."""
        cls = self.cls
        policy = self.policy
        timeout = _option(cls, "execute_timeout", EXECUTE_TIMEOUT)
        timed = timeout is not EXECUTE_TIMEOUT and (timeout is None or isinstance(timeout, Real))
        has_options = self.background or timed or policy.store is not _execute_one
        if has_options or self.named:
            policy.timeout = _number(cls, "execute_timeout", EXECUTE_TIMEOUT, Real)
            policy.max_attempts = _number(cls, "max_attempts", None, int)
        self.retired = _retired(cls, strict=has_options or self.named)

    def refuses(self, theirs: str) -> bool:
        """Whether meeting another type or class name is an error, because either has a phonond_type."""
        return self.named or any(_is_named(each) and theirs in (_type_of(each), each.__name__)
                                 for each in _subclasses(self._base))

    def merges_with(self, theirs: str) -> bool:
        """Whether an update may merge with one of another type. Only a subclass and its base do, unless named."""
        return self.accepts(theirs) or self._is_related([each for each in _subclasses(self._base)
                                                         if _type_of(each) == theirs])

    def merges_untyped(self, name: str) -> bool:
        """Like merges_with, for an untyped record with a class name."""
        return self.is_named(name) or self._is_related([each for each in _subclasses(self._base)
                                                        if each.__name__ == name])

    def _is_related(self, classes: List[Type[Hooks]]) -> bool:
        return not self.named and not any(map(_is_named, classes)) and any(
            issubclass(each, self.cls) or issubclass(self.cls, each) for each in classes)

    def note_neighbour(self, theirs: str, resource: str) -> None:
        """Warns once if an update meets one of another type, from which it is kept apart."""
        if theirs not in self._neighbours:
            self._neighbours.add(theirs)
            logger.warning(
                "%s gets updates of the types %r and %r, which are stored separately. Give each its own collection, or "
                "checkpoints work for only one of them. If they are meant to merge, give both the same phonond_type",
                resource, self.type, theirs)

    def accepts(self, theirs: str) -> bool:
        """Whether a record of the given type ("" if untyped) may belong to this class."""
        return theirs in ("", self.type) or ambiguous(self.type, theirs)

    def is_named(self, name: str) -> bool:
        """Whether the class name in an untyped record is this class's, now or before it was renamed."""
        return name in (self.cls.__name__, self.type.rpartition(".")[2])


def _execute_one(updates: List[Hooks]) -> object:
    return updates[0].execute()


def _is_named(cls: type) -> bool:
    return bool(vars(cls).get("phonond_type"))


def _subclasses(cls: Type[Hooks]) -> Iterator[Type[Hooks]]:
    yield cls
    for each in cls.__subclasses__():
        yield from _subclasses(each)


def _type_of(cls: Type[Hooks]) -> str:
    module = "__main__" if cls.__module__ == "__mp_main__" else cls.__module__  # multiprocessing renames it
    name = PYTHON + (vars(cls).get("phonond_type") or f"{module}.{cls.__name__}")
    return name if len(name.encode()) <= LONGEST_TYPE else PYTHON + hashlib.sha256(name.encode()).hexdigest()


def ambiguous(ours: str, theirs: str) -> bool:
    """Whether two types may name the same class. A script is __main__ when run, but has another name when imported."""
    one_is_script = ours.startswith(MAIN) or theirs.startswith(MAIN)
    if not one_is_script or not theirs.startswith(PYTHON):
        return False
    return ours.rpartition(".")[2] == theirs.rpartition(".")[2]


def _option(cls: type, name: str, default: Any) -> Any:
    """Returns a class attribute. A model's field, a method or a property of that name is not an option."""
    value = inspect.getattr_static(cls, name, default)
    return default if isinstance(value, Field) or hasattr(value, "__get__") else value


def _number(cls: type, name: str, default: Any, kind: type) -> Any:
    value = _option(cls, name, default)
    if value is not None and not (isinstance(value, kind) and value > 0):  # type: ignore[operator]
        what = "integer" if kind is int else "number of seconds"
        raise ConfigError(f"invalid {cls.__name__}.{name} {value!r}: must be a positive {what}, or None")
    return value


def _retired(cls: type, strict: bool) -> FrozenSet[str]:
    names = _option(cls, "retired_fields", ())
    if not isinstance(names, (tuple, list, set, frozenset)) or not all(isinstance(each, str) for each in names):
        if not strict:
            return frozenset()
        raise ConfigError(f"invalid {cls.__name__}.retired_fields {names!r}: must be a list of names")
    return frozenset(names)


def _takes_no_arguments(cls: type, name: str) -> bool:
    """Whether an attribute is a plain method that can be called without arguments."""
    method = inspect.getattr_static(cls, name)
    if not inspect.isfunction(method) or inspect.iscoroutinefunction(method):
        return False
    try:
        inspect.signature(method).bind(None)
    except TypeError:
        return False
    return True
