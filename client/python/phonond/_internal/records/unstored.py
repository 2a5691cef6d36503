"""Finds data that a class keeps outside its record, by trial merges of copies with made-up values."""

import copy
from collections import deque
from contextlib import suppress
from datetime import date, timedelta
from numbers import Number
from typing import Any, Iterable, Optional

from .attributes import plain_copies
from .payloads import Record, State

# The numbers from which values are made up. They are valid years too.
_LOW, _HIGH = 1009, 2003

# How many elements of a container take part in the trials, each of which copies all attributes.
_ELEMENTS = 20


def samples(attributes: State) -> State:
    """Returns abridged copies of the attributes that are plain data."""
    copies: State = {}
    for name, value in attributes.items():
        with suppress(Exception):  # a subclass of dict may hold a lock, and a container may contain itself
            copies.update(_abridged(plain_copies({name: value})))
    return copies


def _abridged(value: Any) -> Any:
    if isinstance(value, dict):
        for key in list(value)[_ELEMENTS:]:
            del value[key]
    while isinstance(value, (list, set, deque)) and len(value) > _ELEMENTS:
        value.pop()
    if isinstance(value, (dict, list)):
        for each in value.values() if isinstance(value, dict) else value:
            _abridged(each)
    return value


def find(update: Record, attributes: State, names: Iterable[str]) -> Optional[str]:
    """Returns the first name whose value merge takes from the other update, although the encoding drops it.

    :param attributes: all that merge may change, as plain data
    """
    for name in names:
        with suppress(Exception):  # merge need not accept the made-up values
            if _is_unstored(update, attributes, name):
                return name
    return None


def _is_unstored(update: Record, attributes: State, name: str) -> bool:
    def clone_with(number: int) -> Record:
        clone = update._make_clone()
        vars(clone).update(copy.deepcopy(attributes))
        vars(clone)[name] = _made_up(vars(clone)[name], number)
        return clone

    def merged(ours: int, theirs: int) -> Any:
        return vars(clone_with(ours)._join_stored(clone_with(theirs)))[name]

    def combines(ours: int, theirs: int) -> bool:
        # The repetition rules out a value that differs anyway, such as the time of the merge.
        before, mixed, after = merged(ours, ours), merged(ours, theirs), merged(ours, ours)
        return bool(before == after != mixed)

    def survives_loading(ours: int, theirs: int) -> bool:
        """An attribute that loading a record changes is stored, or derived from what is."""
        clone = clone_with(ours)
        clone.__setstate__(update.decode(clone_with(theirs)._encoded())[1])
        return bool(vars(clone)[name] == vars(clone_with(ours))[name])

    orders = (_LOW, _HIGH), (_HIGH, _LOW)  # a maximum shows in one, and a minimum in the other
    return any(combines(*each) for each in orders) and all(survives_loading(*each) for each in orders)


def _made_up(value: Any, number: int) -> Any:
    """Returns a value of the same shape that depends on the number. It may modify the given one."""
    if isinstance(value, bool):
        return number == _HIGH
    if value is None or isinstance(value, Number):
        return number
    if isinstance(value, str):
        return str(number)
    if isinstance(value, date):
        return value.replace(year=number, day=1)
    if isinstance(value, timedelta):
        return timedelta(number)
    if isinstance(value, dict):
        for key in list(value) or [""]:
            value[key] = _made_up(value.get(key), number)
    elif isinstance(value, (list, tuple, set, frozenset, deque)):
        return type(value)(_made_up(each, number) for each in value or [None])
    return value
