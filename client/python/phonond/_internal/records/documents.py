"""Encodes records as JSON that preserves Python types.

A record is an object with "class" and the attributes as plain JSON, which is all that other clients read. Attributes
that would not survive a JSON round trip are repeated in "__types__", where each non-scalar value is a list that starts
with its type name. Decoding imports nothing, and calls only the constructors below.

A record that another client has written without "__types__" is "plain": its keys are strings and its tuples are lists,
and updates are converted the same way before they are merged into it.
"""

import base64
import copy
import datetime
import enum
import json
import marshal
import sys
import uuid
import zoneinfo
from collections import Counter, OrderedDict, defaultdict, deque
from decimal import Decimal
from typing import Any, Callable, Dict, List, Optional, Tuple

from ...exceptions import EncodingError

State = Dict[str, Any]

_TYPES, _PLAIN = "__types__", "__plain__"
_PLAIN_END = b',"__plain__":true}'
_SCALARS = frozenset((str, int, float, bool, type(None)))

# No byte of marshal's encoding takes more bytes in JSON than a control character does.
_EXPANSION = len("\\u0001")

# The size up to which measure returns a bound. That stays far below any limit of a node, or of an integer's digits.
_SMALL = 1024
_SEQUENCES = {kind.__name__: kind for kind in (list, tuple, set, frozenset)}
_MAPPINGS: Dict[str, Any] = {kind.__name__: kind for kind in (dict, Counter, OrderedDict)}
_FACTORIES = {kind.__name__: kind for kind in (int, float, str, list, set, dict, Counter, Decimal)}  # for defaultdict


_to_json = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode  # dumps has found any cycle


def _base64(value: bytes) -> str:
    return base64.b64encode(value).decode()


# Types that are encoded as strings, with their encoder and decoder.
_TEXTS: Dict[type, Tuple[Callable[[Any], str], Callable[[str], Any]]] = {
    bytes: (_base64, base64.b64decode),
    bytearray: (_base64, lambda text: bytearray(base64.b64decode(text))),
    Decimal: (str, Decimal),
    complex: (str, complex),
    uuid.UUID: (str, uuid.UUID),
    datetime.date: (datetime.date.isoformat, datetime.date.fromisoformat),
}
_READERS = {kind.__name__: read for kind, (_, read) in _TEXTS.items()}


def dumps(name: str, state: State) -> bytes:
    record: State = {"class": name, **state}
    types = {}
    for attribute, value in state.items():
        try:
            if type(value) not in _SCALARS and not _exact(value):
                types[attribute] = _tagged(value)
                record[attribute] = _plain(value)
        except (EncodingError, RecursionError) as error:
            reason = error if isinstance(error, EncodingError) else "it contains itself"
            raise EncodingError(f"{name}.{attribute} cannot be stored unchanged: {reason}. "
                                "Convert the value, or define encode and decode") from None
    record[_TYPES] = types
    return _to_json(record).encode()


def measure(name: str, state: State) -> int:
    """Returns the size of what dumps returns, or raises its error. For a small record, it returns an upper bound.

    A cache measures every update, and dumps would take a third of its time.
    """
    try:
        exact = _exact(state)
    except RecursionError:
        exact = False
    if not exact:
        return len(dumps(name, state))
    record = {"class": name, **state, _TYPES: {}}
    size = len(marshal.dumps(record, 2))  # later versions write a repeated object only once
    return size * _EXPANSION if size <= _SMALL else len(_to_json(record))


def loads(data: bytes, default_name: str) -> Tuple[str, State]:
    """Returns the class name and the attributes."""
    state = json.loads(data)
    state.pop(_PLAIN, None)
    state.update({name: _untagged(value) for name, value in state.pop(_TYPES, {}).items()})
    return state.pop("class", default_name), state


def is_json(data: bytes) -> bool:
    return data.lstrip().startswith(b"{")


def is_record(data: bytes) -> bool:
    return data.startswith(b'{"class":')


def is_plain(data: bytes) -> bool:
    return is_json(data) and (b'"__types__":{' not in data or data.endswith(_PLAIN_END))


def mark_plain(data: bytes) -> bytes:
    return data[:-1] + _PLAIN_END if is_record(data) and not is_plain(data) else data


def carry(data: bytes, stored: bytes, names: List[str]) -> Optional[bytes]:
    """Copies attributes from one record into another without decoding them. Returns None for other encodings."""
    if not (is_record(data) and is_record(stored)):
        return None
    record = json.loads(data)
    source = json.loads(stored)
    if _TYPES not in record or not source.keys() >= set(names):
        return None

    types = record.pop(_TYPES)
    their_types = source.get(_TYPES, {})
    for name in names:
        if name not in record:
            record[name] = source[name]
            if name in their_types:
                types[name] = their_types[name]
    return _to_json({**record, _TYPES: types}).encode()


def align(own: bytes, stored: bytes) -> Tuple[bytes, bytes]:
    """Makes an update and a plain record mergeable: both get string keys, lists, and the update's mapping classes."""
    name, ours = loads(own, "")
    _, plain = loads(stored, "")
    aligned_own = dumps(name, _flattened(ours))
    aligned_stored = dumps(name, {key: _like(each, ours.get(key)) for key, each in plain.items()})
    return aligned_own, aligned_stored


def _flattened(value: Any) -> Any:
    if isinstance(value, dict):
        flat = _refilled(value, {_key(key): _flattened(each) for key, each in value.items()})
        if len(flat) < len(value):
            raise EncodingError("two keys collide when converted to strings for an older client's record")
        return flat
    return [_flattened(each) for each in value] if isinstance(value, (list, tuple)) else value


def _like(value: Any, model: Any) -> Any:
    if not (isinstance(value, dict) and isinstance(model, dict)):
        return value
    models = {_key(key): each for key, each in model.items()}
    other = next(iter(model.values()), None)
    return _refilled(model, {key: _like(each, models.get(key, other)) for key, each in value.items()})


def _refilled(model: Dict[Any, Any], items: Dict[Any, Any]) -> Dict[Any, Any]:
    """Returns items in a mapping of the same class as model."""
    result = copy.copy(model)
    result.clear()
    for key, each in items.items():
        result[key] = each
    return result


def _exact(value: Any) -> bool:
    """Whether the value survives a plain JSON round trip."""
    kind = type(value)
    if kind is dict:
        for key, each in value.items():
            if type(key) is not str or type(each) not in _SCALARS and not _exact(each):
                return False
        return True
    return all(map(_exact, value)) if kind is list else kind in _SCALARS


def _key(key: Any) -> str:
    plain = _plain(key)
    return str.__str__(plain) if isinstance(plain, str) else json.dumps(plain)


def _plain(value: Any) -> Any:
    if value is None or isinstance(value, (str, int, float)):
        return value
    if isinstance(value, dict):
        return {_key(key): _plain(each) for key, each in value.items()}
    if isinstance(value, (list, tuple, set, frozenset, deque)):
        return [_plain(each) for each in value]
    return _TEXTS[type(value)][0](value) if type(value) in _TEXTS else str(value)


def _tagged(value: Any) -> Any:
    kind = type(value)
    name = kind.__name__
    if kind in _SCALARS:
        return value
    if kind in _TEXTS:
        return [name, _TEXTS[kind][0](value)]
    if _SEQUENCES.get(name) is kind:
        return [name, [_tagged(each) for each in value]]
    if _MAPPINGS.get(name) is kind:
        return [name, _pairs(value)]
    if kind is defaultdict and value.default_factory in (None, *_FACTORIES.values()):
        return [name, _pairs(value), value.default_factory and value.default_factory.__name__]
    if kind is deque:
        return [name, [_tagged(each) for each in value], value.maxlen]
    if kind is datetime.timedelta:
        return [name, value.days, value.seconds, value.microseconds]
    if kind in (datetime.datetime, datetime.time):
        zone = value.tzinfo.key if isinstance(value.tzinfo, zoneinfo.ZoneInfo) else None
        if zone or value.tzinfo is None or value.tzinfo.utcoffset(None) is not None:  # or a fixed UTC offset
            return [name, value.isoformat(), zone, value.fold]
    if isinstance(value, enum.Enum):
        return ["enum", _tagged(value.value), *_path(kind)]
    if isinstance(value, tuple) and hasattr(kind, "_fields"):
        return ["namedtuple", [_tagged(each) for each in value], *_path(kind)]
    if isinstance(value, type):
        return ["class", *_path(value)]
    if isinstance(value, (str, int, float)):  # such as numpy.float64: the value stays equal
        return value
    raise EncodingError(f"it contains a {name}" + (" with a custom factory" if kind is defaultdict else ""))


def _pairs(mapping: Dict[Any, Any]) -> List[Any]:
    return [[_tagged(key), _tagged(each)] for key, each in mapping.items()]


def _path(kind: type) -> Tuple[str, str]:
    module = "__main__" if kind.__module__ == "__mp_main__" else kind.__module__
    if _find(module, kind.__qualname__) is not kind:
        raise EncodingError(f"other processes cannot find the class {kind.__qualname__} by its name")
    return module, kind.__qualname__


def _find(module: str, name: str, base: type = object) -> Any:
    """Looks up a class in an already imported module. Returns None if there is none."""
    found: Any = sys.modules.get(module)
    for part in name.split("."):
        found = getattr(found, "__dict__", {}).get(part)
    return found if isinstance(found, type) and issubclass(found, base) else None


def _untagged(value: Any) -> Any:
    if not isinstance(value, list):
        return value
    name, content, *more = value
    if name in _READERS:
        return _READERS[name](content)
    if name in _SEQUENCES:
        return _SEQUENCES[name](map(_untagged, content))

    if name in _MAPPINGS or name == "defaultdict":
        items = {_untagged(key): _untagged(each) for key, each in content}
        if name in _MAPPINGS:
            return _MAPPINGS[name](items)
        factory = more[0] and _FACTORIES[more[0]]
        return defaultdict(factory, items)

    if name == "deque":
        return deque(map(_untagged, content), more[0])
    if name == "timedelta":
        return datetime.timedelta(content, *more)
    if name in ("datetime", "time"):
        moment = getattr(datetime, name).fromisoformat(content).replace(fold=more[1])
        return moment.replace(tzinfo=zoneinfo.ZoneInfo(more[0])) if more[0] else moment
    # If this process does not have the class, return the underlying value.
    if name == "enum":
        kind = _find(more[0], more[1], enum.Enum)
        return kind(_untagged(content)) if kind else _untagged(content)
    if name == "namedtuple":
        return tuple.__new__(_find(more[0], more[1], tuple) or tuple, map(_untagged, content))
    if name == "class":
        return _find(content, more[0]) or f"{content}.{more[0]}"
    raise ValueError(f"unknown type {name!r}")
