"""Controls the signatures that help shows."""

import inspect
from typing import Any, Callable, TypeVar

F = TypeVar("F", bound=Callable[..., Any])


def undocumented(*names: str) -> Callable[[F], F]:
    """Omits parameters from a function's signature. The function still accepts them."""
    def decorate(function: F) -> F:
        signature = inspect.signature(function)
        shown = []
        gap = False  # the positions of the parameters after an omitted one would be wrong
        for each in signature.parameters.values():
            if each.name in names:
                gap = True
            elif gap and each.kind is each.POSITIONAL_OR_KEYWORD:
                shown.append(each.replace(kind=each.KEYWORD_ONLY))
            else:
                shown.append(each)
        setattr(function, "__signature__", signature.replace(parameters=shown))
        return function
    return decorate


def documented_as(original: Callable[..., Any]) -> Callable[[F], F]:
    """Gives a function the signature of the one to which it passes its arguments."""
    def decorate(function: F) -> F:
        setattr(function, "__signature__", inspect.signature(original))
        return function
    return decorate
