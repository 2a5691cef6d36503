"""Classifies and copies the attributes of an update."""

import copy
import operator
from collections import deque
from datetime import date, time, timedelta
from enum import Enum
from numbers import Number
from typing import Any, Dict
from uuid import UUID

CONTAINERS = dict, list, set, deque, bytearray

_SCALARS = str, bytes, bytearray, Number, type(None), date, time, timedelta, UUID, Enum
_FLAT = frozenset((str, int, float, bool, type(None)))


def is_plain(value: Any) -> bool:
    """Whether a value can be copied and compared, unlike a connection."""
    if isinstance(value, _SCALARS):
        return True
    if isinstance(value, dict):
        return all(map(is_plain, value.items()))
    return isinstance(value, (*CONTAINERS, tuple, frozenset)) and all(map(is_plain, value))


def plain_copies(attributes: Dict[str, Any]) -> Dict[str, Any]:
    """Copies the attributes that are plain data. It raises rather than omit one, which would look like a change."""
    return {name: copy.deepcopy(value) for name, value in attributes.items() if is_plain(value)}


def unshared(value: Any) -> Any:
    """Copies containers, but not the objects in them, which may be messages to acknowledge."""
    if type(value) is dict and _FLAT.issuperset(map(type, value.values())):  # set copies most docs
        return value.copy()
    return _unshared(value, {})


def _unshared(value: Any, parents: Dict[int, Any]) -> Any:
    """parents has the copies of the containers that value is in, by id, because it may be one of them."""
    if isinstance(value, tuple) and _has_only_items(value):
        items = [_unshared(each, parents) for each in value]
        return value if all(map(operator.is_, items, value)) else tuple.__new__(type(value), items)
    if not isinstance(value, CONTAINERS):
        return value
    if id(value) in parents:
        return parents[id(value)]

    result: Any = copy.copy(value)
    if isinstance(value, (dict, list)) and result is not value:  # an immutable subclass is its own copy
        parents = {**parents, id(value): result}
        for key, each in value.items() if isinstance(value, dict) else enumerate(value):
            if type(each) not in _FLAT and (own := _unshared(each, parents)) is not each:
                result[key] = own
    return result


def _has_only_items(value: Any) -> bool:
    """Whether a tuple is an ordinary or a named one, without attributes that a new one would lack."""
    return type(value) is tuple or hasattr(value, "_fields") and not getattr(value, "__dict__", None)
