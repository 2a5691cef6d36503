"""Finds a total that a class keeps outside its record, by a trial merge of two copies with made-up numbers."""

import copy
from contextlib import suppress
from numbers import Number
from typing import Any, Iterable, Optional

from .payloads import Record, State

# Neither a count of merges nor a maximum gives their sum.
_OURS, _THEIRS = 1009, 2003


def find_unstored(update: Record, attributes: State, names: Iterable[str]) -> Optional[str]:
    """Returns the first name whose numbers merge adds up, although the encoding drops them.

    :param attributes: all that merge may change, as plain data
    """
    for name in names:
        value = attributes[name]
        if all(isinstance(each, Number) for each in _values(value)):
            with suppress(Exception):  # merge need not accept the made-up numbers
                if _is_unstored(update, attributes, name):
                    return name
    return None


def _is_unstored(update: Record, attributes: State, name: str) -> bool:
    def clone_with(number: int) -> Record:
        clone = update._make_clone()
        vars(clone).update(copy.deepcopy(attributes))
        value = vars(clone)[name]
        if isinstance(value, dict):
            for key in list(value) or [""]:
                value[key] = number
        else:
            vars(clone)[name] = number
        return clone

    merged, stored = clone_with(_OURS)._join_stored(clone_with(_THEIRS)), clone_with(_OURS)
    stored.__setstate__(update.decode(merged._encoded())[1])
    # An attribute that loading a record changes is stored, or derived from what is.
    return _OURS + _THEIRS in _values(vars(merged)[name]) and _OURS in _values(vars(stored)[name])


def _values(value: Any) -> Iterable[Any]:
    return value.values() if isinstance(value, dict) else [value]
