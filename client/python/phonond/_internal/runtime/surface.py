"""Controls what dir and help show."""

import inspect
from inspect import Parameter
from types import GenericAlias
from typing import TYPE_CHECKING, Any, Callable, TypeVar

if TYPE_CHECKING:
    from typing import Generic as Generic
else:
    class Generic:
        """Unlike typing's, it lets a subclass list typing.Generic as its first base."""

        __class_getitem__ = classmethod(GenericAlias)

F = TypeVar("F", bound=Callable[..., Any])


class Aliased:
    """The base of a class that gets unlisted aliases. Python cannot replace the base object."""


class _Opaque(type):
    __bases__: Any = property(lambda cls: ())


def unlisted(base: type) -> Any:
    """Returns a subclass whose inherited attributes dir and help omit.

    dir follows __bases__, whereas attribute lookup follows the MRO. The opaque base is assigned afterwards, so that its
    metaclass is not inherited: that would conflict with a metaclass of an application's subclass.
    """
    front = type("_Unlisted", (base,), {})
    front.__bases__ = _Opaque("_Opaque", (base,), {}), object
    return front


def undocumented(*names: str) -> Callable[[F], F]:
    """Shows *args and **options in place of some parameters. mock.create_autospec checks calls against the result."""
    def decorate(function: F) -> F:
        signature = inspect.signature(function)
        shown = []
        gap = False  # the positions of the parameters after an omitted one would be wrong
        for each in signature.parameters.values():
            positional = each.kind is Parameter.POSITIONAL_OR_KEYWORD
            if each.name not in names and each.kind is not Parameter.VAR_KEYWORD:
                shown.append(each.replace(kind=Parameter.KEYWORD_ONLY) if gap and positional else each)
            elif positional and not gap:
                gap = True
                shown.append(Parameter("args", Parameter.VAR_POSITIONAL))
        shown.append(Parameter("options", Parameter.VAR_KEYWORD))
        setattr(function, "__signature__", signature.replace(parameters=shown))
        return function
    return decorate


def documented_as(original: Callable[..., Any]) -> Callable[[F], F]:
    """Gives a function the signature of the one to which it passes its arguments."""
    def decorate(function: F) -> F:
        setattr(function, "__signature__", inspect.signature(original))
        return function
    return decorate
