"""Encodes records as pickles, for compatibility with phonon's Python 2 clients.

Unrestricted unpickling lets the writer run arbitrary code. This reader creates only plain values, containers, dates and
decimals, and returns the update's attributes rather than an update.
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
    """A Python 3 bytes value. Any other bytes in a pickle are a Python 2 str."""


def _bytes(text: str = "", encoding: Any = None) -> _Bytes:
    """Replaces the calls that Python 3 emits to pickle bytes for Python 2."""
    return _Bytes(text.encode("latin1"))


def _bytearray(content: Any = b"", encoding: Any = None) -> bytearray:
    return bytearray(content.encode("latin1") if isinstance(content, str) else memoryview(content))


def _decimal(text: Any = "0") -> Decimal:
    return Decimal(_text(text))


def _date(kind: Any) -> Any:
    return lambda state, *more: kind(bytes(state) if isinstance(state, bytes) else state, *more)


def _timezone(offset: datetime.timedelta, *name: Any) -> datetime.timezone:
    return datetime.timezone(offset, *map(_text, name))


# The globals that a pickle may reference, by module and name.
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
    """A placeholder for an unpickled update that only stores its attributes."""

    name = ""
    state: Dict[str, Any] = {}

    def __setstate__(self, state: Dict[str, Any]) -> None:
        self.state = state


def _rebuild(kind: Any, *_: Any) -> Any:
    """Replaces copyreg._reconstructor, which the oldest pickle protocols use to create objects."""
    if not (isinstance(kind, type) and issubclass(kind, _Shell)):
        raise pickle.UnpicklingError(f"{kind!r} is not an update")
    return kind()


# Modules that had other names in Python 2.
_RENAMED = {"copy_reg": "copyreg", "__builtin__": "builtins"}


class _Reader(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        """Resolves a global without importing anything. An unknown name becomes a _Shell subclass."""
        module = _RENAMED.get(module, module)
        if (module, name) == ("copyreg", "_reconstructor"):
            return _rebuild
        return _SAFE.get((module, name)) or type(name, (_Shell,), {"name": name})


def dumps(update: Any) -> bytes:
    """Pickles an update and checks that it round-trips. Protocol 2 is the highest that Python 2 reads."""
    name = type(update).__name__
    try:
        data = pickle.dumps(update, protocol=2)
        state = loads(data)[1]
    except (pickle.PickleError, TypeError, AttributeError, RecursionError) as error:
        raise EncodingError(f"{name} cannot be pickled with plain values only: {error}") from error
    for attribute, value in update.__getstate__().items():
        if attribute in state and not _same(value, state[attribute]):
            raise EncodingError(f"{name}.{attribute} cannot be stored unchanged: it contains unsupported types")
    return data


def loads(data: bytes) -> Tuple[str, Dict[str, Any]]:
    """Returns the class name and the attributes."""
    shell = _Reader(io.BytesIO(data), encoding="bytes").load()
    if not isinstance(shell, _Shell):
        raise pickle.UnpicklingError(f"{type(shell).__name__} is not an update")
    python3 = data[0] == 0x80 and data[1] > 2  # protocols 3 and later have a native bytes type
    return shell.name, _text(shell.state, python3)


def _text(value: Any, keep_bytes: bool = False) -> Any:
    """Recursively decodes Python 2 strings, as UTF-8 if possible."""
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
