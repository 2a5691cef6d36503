"""Encodes records as pickles, for compatibility with phonon's Python 2 clients.

Unrestricted unpickling lets the writer run arbitrary code. This reader creates only plain values, containers, dates and
decimals, and returns the update's attributes rather than an update.
"""

import copy
import datetime
import io
import logging
import pickle
import uuid
from collections import Counter, OrderedDict, defaultdict, deque
from decimal import Decimal
from typing import Any, Dict, List, NamedTuple, Optional, Sequence, Tuple

from ...exceptions import EncodingError
from ..runtime.coroutines import resolve

logger = logging.getLogger("phonond")

# The keys that lead from a record to a dict within it, starting with the name of an attribute.
Path = Tuple[Any, ...]


class _Collision(NamedTuple):
    """A Python 2 str key that decodes to another key of its dict. Python 2 tells them apart unless they are ASCII."""

    path: Path
    text: Any  # the decoded key
    raw: Any  # the key as bytes, under which its value is kept until it is merged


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
    ("builtins", "long"): int,
    ("builtins", "unicode"): str,
    ("builtins", "bytes"): _bytes,
    ("_codecs", "encode"): _bytes,
    ("builtins", "bytearray"): _bytearray,
    ("decimal", "Decimal"): _decimal,
    ("datetime", "timezone"): _timezone,
    ("pytz", "_UTC"): lambda: datetime.timezone.utc,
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


def loads(data: bytes, kind: Any = None) -> Tuple[str, Dict[str, Any]]:
    """Returns the class name and the attributes.

    :param kind: the update's class, whose merge joins the values of keys that differ only in their Python 2 type.
        Without it, or if it cannot, one of the keys remains bytes
    """
    shell = _Reader(io.BytesIO(data), encoding="bytes").load()
    if not isinstance(shell, _Shell):
        raise pickle.UnpicklingError(f"{type(shell).__name__} is not an update")
    python3 = data[0] == 0x80 and data[1] > 2  # protocols 3 and later have a native bytes type
    collisions: List[_Collision] = []
    state = _text(shell.state, python3, (), collisions)
    if kind is not None:
        for batch in _batches(collisions):
            _join(kind, state, batch)
    return shell.name, state


def _batches(collisions: Sequence[_Collision]) -> List[List[_Collision]]:
    """Groups the collisions that one merge can resolve: those of distinct keys at one depth. The deepest come first."""
    batches: Dict[Tuple[int, int], List[_Collision]] = defaultdict(list)
    seen: "Counter[Tuple[Path, Any]]" = Counter()
    for each in collisions:
        seen[each.path, each.text] += 1
        batches[-len(each.path), seen[each.path, each.text]].append(each)
    return [batches[order] for order in sorted(batches)]


def _join(kind: Any, state: Dict[str, Any], collisions: Sequence[_Collision]) -> None:
    """Replaces the two values of each collision with their merge.

    merge expects whole records. So it gets two copies that differ only in these values, and the rest of its result,
    which counts everything twice, is discarded.
    """
    ours = copy.deepcopy(state)
    theirs = copy.deepcopy(state)
    for path, text, raw in collisions:
        del _follow(ours, path)[raw]
        _follow(theirs, path)[text] = _follow(theirs, path).pop(raw)

    try:
        update = kind.__new__(kind)
        other = kind.__new__(kind)
        update.__setstate__(ours)
        other.__setstate__(theirs)
        resolve(update.merge(other), None)
        merged = [_follow(getattr(update, path[0]), (*path[1:], text)) for path, text, _ in collisions]
    except Exception as error:
        logger.warning("%s.merge cannot join the str and unicode forms of the key %r, so one remains bytes: %r",
                       kind.__name__, collisions[0].text, error)
        return

    for (path, text, raw), value in zip(collisions, merged):
        del _follow(state, path)[raw]
        _follow(state, path)[text] = value


def _follow(value: Any, path: Path) -> Any:
    for key in path:
        if key not in value:  # a Counter or defaultdict would invent a value
            raise KeyError(key)
        value = value[key]
    return value


def _text(
    value: Any, keep_bytes: bool = False, path: Path = (), collisions: Optional[List[_Collision]] = None,
) -> Any:
    """Recursively decodes Python 2 strings, as UTF-8 if possible. A key that would replace another remains bytes.

    :param collisions: collects such keys, except within sequences, whose positions a merge does not preserve
    """
    if isinstance(value, bytes):
        if keep_bytes or isinstance(value, _Bytes):
            return bytes(value)
        try:
            return value.decode("utf-8")
        except UnicodeError:
            return value.decode("latin1")

    if isinstance(value, dict):
        items: Dict[Any, Any] = {}
        for key, each in value.items():
            name = text = _text(key, keep_bytes)
            if text != key and (text in value or text in items):
                name = _text(key, keep_bytes=True)
                if collisions is not None:
                    collisions.append(_Collision(path, text, name))
            items[name] = _text(each, keep_bytes, (*path, name), collisions)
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
