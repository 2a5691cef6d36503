"""Finds the change that an application has made to an update after force_expiry had merged it.

Merging the whole update again would count the first part twice. Only the class's merge defines what a difference is,
so each guess is verified with it.
"""

import copy
import math
from contextlib import suppress
from numbers import Number
from typing import Any, Dict, List, Optional, Protocol, Tuple

from ...exceptions import EncodingError
from ..records.payloads import IDENTITY
from .delivery import Change, Delivery, Goal
from .outbox import raise_first

State = Dict[str, Any]


class Forced(Change, Protocol):
    """An Update, with what it remembers of force_expiry."""

    _delivery: Optional[Delivery]
    _remainder: Optional[Tuple[Any, State]]

    def _merged_by_force(self) -> bool: ...
    def _current_delivery(self) -> Delivery: ...


def late_changes(update: Forced) -> List[Delivery]:
    """Returns the deliveries for what was changed after force_expiry had merged the update."""
    if not update._merged_by_force():
        return []
    assert update._delivery is not None and update._delivery.snapshot is not None
    rest, merged = update._remainder or (None, update._delivery.snapshot)
    found = [] if rest is None else [rest._current_delivery()]
    current = update.__getstate__()
    if not equal(current, merged):
        if found and found[0].outcome is None:  # it must not be forgotten before it is merged
            raise_first(found[0].outbox.flush(found, Goal.MERGE))
        rest = _remainder(update, merged, current)
        update._remainder = rest, copy.deepcopy(current)
        found.append(rest._current_delivery())
    return found


def _remainder(update: Forced, merged: State, current: State) -> Forced:
    """Returns an update that turns the state that was merged into the current one."""
    subtracted = {name: value if name in IDENTITY or name == "id" else _minus(value, merged.get(name))
                  for name, value in current.items()}
    for guess in subtracted, current:  # the latter suits merges that keep the latest or the greatest value
        before, rest = (update._clone_with(copy.deepcopy(each)) for each in (merged, guess))
        with suppress(ArithmeticError, LookupError, TypeError, ValueError):
            update._process._session.call(before.merge, rest)
            if equal(before.__getstate__(), current, math.isclose):
                return update._clone_with(copy.deepcopy(guess))
    raise EncodingError(f"{update.resource_id} was changed after force_expiry had merged it, and the change is not "
                        "merged: put it into a new update")


def _minus(new: Any, old: Any) -> Any:
    if isinstance(new, dict) and isinstance(old, dict):
        result = copy.copy(new)
        for key in new.keys() & old.keys():
            result[key] = _minus(new[key], old[key])
        return result
    if isinstance(new, (list, tuple)) and type(old) is type(new) and new[:len(old)] == old:
        return new[len(old):]
    if isinstance(new, (Number, set, frozenset)) and not isinstance(new, bool):
        with suppress(TypeError):
            return new - old
    return new


def equal(a: Any, b: Any, same_floats: Any = float.__eq__) -> bool:
    """Compares two states. NaN equals itself, and values that cannot be compared differ."""
    if isinstance(a, dict) and isinstance(b, dict):
        return a.keys() == b.keys() and all(equal(each, b[key], same_floats) for key, each in a.items())
    if isinstance(a, float) and isinstance(b, float):
        return same_floats(a, b) or math.isnan(a) and math.isnan(b)
    try:
        return bool(a == b)
    except (TypeError, ValueError):
        return False
