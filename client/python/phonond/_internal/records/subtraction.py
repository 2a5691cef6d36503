"""Finds the change that an application has made to an update after the update was merged.

Merging the whole update again would count the first part twice. Only the class's merge defines what a difference is,
so each guess is verified with it.
"""

import copy
import math
from contextlib import suppress
from functools import partial
from numbers import Number
from typing import Any, Callable, Optional

from .payloads import IDENTITY, R, State

# Relative errors of floats, in the order in which they are tried. The second allows for cancellation in a sum, but
# would also hide a second in a Unix time.
_TOLERANCES = 1e-15, 1e-9


def remainder(update: R, merged: State, current: State, state_of: Callable[[R], State]) -> Optional[R]:
    """Returns an update that turns the state that was merged into the current one, or None if it finds none."""
    def clone(state: State) -> R:
        return update._make_clone(deep=True)._clone_with(copy.deepcopy(state))

    def result(guess: State) -> Optional[State]:
        before, rest = clone(merged), clone(guess)
        with suppress(ArithmeticError, LookupError, TypeError, ValueError):
            update._process._session.call(before.merge, rest)
            return state_of(before)
        return None

    subtracted = {name: value if name in IDENTITY or name == "id" else _minus(value, merged.get(name))
                  for name, value in current.items()}
    for tolerance in _TOLERANCES:
        close = partial(math.isclose, rel_tol=tolerance)
        # The current value suits merges that keep the latest or the greatest one.
        for guess in subtracted, current, _corrected(subtracted, result(subtracted), current, close):
            if equal(result(guess), current, close):
                return clone(guess)
    return None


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


def _corrected(guess: Any, result: Any, wanted: Any, same_floats: Any) -> Any:
    """Returns a guess that has the wanted value wherever its result is wrong."""
    if not (isinstance(guess, dict) and isinstance(result, dict) and isinstance(wanted, dict)):
        return guess if equal(result, wanted, same_floats) else wanted
    corrected = copy.copy(guess)
    for key in guess.keys() & wanted.keys():
        corrected[key] = _corrected(guess[key], result.get(key), wanted[key], same_floats)
    return corrected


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
