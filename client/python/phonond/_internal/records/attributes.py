"""Classifies and copies the attributes of an update."""

import copy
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
    if type(value) is tuple:
        return tuple(map(unshared, value))
    if not isinstance(value, CONTAINERS):
        return value
    result: Any = copy.copy(value)
    if isinstance(value, (dict, list)):
        for key, each in value.items() if isinstance(value, dict) else enumerate(value):
            if type(each) not in _FLAT:
                result[key] = unshared(each)
    return result
