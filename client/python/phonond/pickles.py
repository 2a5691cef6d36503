"""Pickles that phonon's clients on Python 2 read and write.

Who can write a pickle can have a careless reader run any code. This one makes no objects but plain values, containers,
dates and decimals, and returns the attributes of the update instead of an update.
"""

import datetime
import io
import pickle
import uuid
from collections import Counter, OrderedDict, defaultdict, deque
from decimal import Decimal
from typing import Any, Dict, Tuple

from .exceptions import EncodingError


class _Bytes(bytes):
    """Bytes of Python 3. Other bytes in a pickle are a str of Python 2."""


def _bytes(text: str = "", encoding: Any = None) -> _Bytes:
    """Takes the place of the calls by which Python 3 writes bytes for Python 2."""
    return _Bytes(text.encode("latin1"))


def _bytearray(content: Any = b"", encoding: Any = None) -> bytearray:
    return bytearray(content.encode("latin1") if isinstance(content, str) else memoryview(content))


def _decimal(text: Any = "0") -> Decimal:
    return Decimal(_text(text))


def _date(kind: Any) -> Any:
    return lambda state, *more: kind(bytes(state) if isinstance(state, bytes) else state, *more)


def _timezone(offset: datetime.timedelta, *name: Any) -> datetime.timezone:
    return datetime.timezone(offset, *map(_text, name))


# What a pickle may name, by module and name.
_SAFE: Dict[Tuple[str, str], Any] = {
    **{(kind.__module__, kind.__name__): kind for kind in (
        set, frozenset, complex, object, int, float, str, list, dict, Counter, OrderedDict, defaultdict, deque,
        datetime.timedelta, uuid.UUID)},
    **{("datetime", kind.__name__): _date(kind) for kind in (datetime.datetime, datetime.date, datetime.time)},
    ("builtins", "long"): int, ("builtins", "unicode"): str, ("builtins", "bytes"): _bytes,
    ("_codecs", "encode"): _bytes, ("builtins", "bytearray"): _bytearray, ("decimal", "Decimal"): _decimal,
    ("datetime", "timezone"): _timezone, ("pytz", "_UTC"): lambda: datetime.timezone.utc,
}


class _Shell:
    """Takes the place of an update, and keeps its attributes."""

    name = ""
    state: Dict[str, Any] = {}

    def __setstate__(self, state: Dict[str, Any]) -> None:
        self.state = state


def _rebuild(kind: Any, *_: Any) -> Any:
    """Takes the place of copyreg._reconstructor, by which the oldest kind of pickles makes objects."""
    if not (isinstance(kind, type) and issubclass(kind, _Shell)):
        raise pickle.UnpicklingError(f"{kind!r} is not an update")
    return kind()


# Modules that had other names in Python 2.
_RENAMED = {"copy_reg": "copyreg", "__builtin__": "builtins"}


class _Reader(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        """Returns what a pickle names. Nothing is imported: an unknown name becomes a shell."""
        module = _RENAMED.get(module, module)
        if (module, name) == ("copyreg", "_reconstructor"):
            return _rebuild
        return _SAFE.get((module, name)) or type(name, (_Shell,), {"name": name})


def dumps(update: Any) -> bytes:
    """Returns a pickle that loads reads unchanged. Version 2 is the latest that Python 2 reads."""
    name = type(update).__name__
    try:
        data = pickle.dumps(update, protocol=2)
        state = loads(data)[1]
    except (pickle.PickleError, TypeError, AttributeError, RecursionError) as error:
        raise EncodingError(f"{name} cannot be pickled with plain values only: {error}") from error
    for attribute, value in update.__getstate__().items():
        if attribute in state and not _same(value, state[attribute]):
            raise EncodingError(f"{name}.{attribute} cannot be stored unchanged: it has more than plain values")
    return data


def loads(data: bytes) -> Tuple[str, Dict[str, Any]]:
    """Returns the name of the class, and the attributes."""
    shell = _Reader(io.BytesIO(data), encoding="bytes").load()
    if not isinstance(shell, _Shell):
        raise pickle.UnpicklingError(f"{type(shell).__name__} is not an update")
    python3 = data[0] == 0x80 and data[1] > 2  # these versions have bytes of their own
    return shell.name, _text(shell.state, python3)


def _text(value: Any, keep_bytes: bool = False) -> Any:
    """Converts the strings of Python 2, which are mostly UTF-8."""
    if isinstance(value, bytes):
        if keep_bytes or isinstance(value, _Bytes):
            return bytes(value)
        try:
            return value.decode("utf-8")
        except UnicodeError:
            return value.decode("latin1")
    if isinstance(value, dict):
        items = {_text(key, keep_bytes): _text(each, keep_bytes) for key, each in value.items()}
        if isinstance(value, defaultdict):
            return defaultdict(Decimal if value.default_factory is _decimal else value.default_factory, items)
        return type(value)(items)
    if isinstance(value, (list, tuple, set, frozenset, deque)):
        elements = [_text(each, keep_bytes) for each in value]
        return deque(elements, value.maxlen) if isinstance(value, deque) else type(value)(elements)
    return value


def _same(a: Any, b: Any) -> bool:
    if type(a) is not type(b) or getattr(a, "default_factory", None) is not getattr(b, "default_factory", None):
        return False
    if isinstance(a, dict):
        return _same(list(a.items()), list(b.items()))
    if isinstance(a, (list, tuple, deque)):
        return len(a) == len(b) and all(map(_same, a, b))
    return bool(a == b or a != a)  # NaN differs from itself
