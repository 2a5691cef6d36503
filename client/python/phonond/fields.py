"""The fields of a Model: what their values are, and how two of them are merged."""

import operator
from typing import Any, Callable, List, Optional, Sequence, Tuple


class Field:
    """A field of a Model."""

    def default(self) -> Any:
        """Returns the value of a field that is not given."""
        raise NotImplementedError

    def merge(self, a: Any, b: Any) -> Any:
        """Returns both values together."""
        raise NotImplementedError

    def dump(self, value: Any) -> Any:
        """Converts a value to one that JSON has."""
        return value

    def load(self, value: Any) -> Any:
        """Converts it back."""
        return value


class ID(Field):
    """The name of the record. Every model has one, called id."""

    def merge(self, a: Any, b: Any) -> Any:
        return a


class Sum(Field):
    """A number to which others are added."""

    def __init__(self, data_type: Callable[[Any], Any] = int) -> None:
        self.data_type = data_type

    def default(self) -> Any:
        return self.data_type(0)

    def merge(self, a: Any, b: Any) -> Any:
        return a + b


class Diff(Sum):
    """A number from which all later ones are subtracted."""

    def merge(self, a: Any, b: Any) -> Any:
        return a - b


class ListAppend(Field):
    """A list to which others are appended."""

    def default(self) -> List[Any]:
        return []

    def merge(self, a: Sequence[Any], b: Sequence[Any]) -> List[Any]:
        return [*a, *b]


class SetAppend(Field):
    """A set to which the elements of others are added."""

    def default(self) -> Any:
        return set()

    def merge(self, a: Any, b: Any) -> Any:
        return set(a) | set(b)

    def dump(self, value: Any) -> List[Any]:
        return sorted(value, key=repr)

    def load(self, value: Any) -> Any:
        return set(value)


class WindowedList(Field):
    """Pairs of a time and a value, of which the latest are kept."""

    def __init__(self, window_length: Optional[int] = None) -> None:
        self.window_length = window_length or 10

    def default(self) -> List[Tuple[Any, Any]]:
        return []

    def merge(self, a: Any, b: Any) -> List[Tuple[Any, Any]]:
        pairs: List[Tuple[Any, Any]] = sorted([*a, *b], key=operator.itemgetter(0))
        return pairs[-self.window_length:]

    def load(self, value: Any) -> List[Tuple[Any, Any]]:
        return [(time, each) for time, each in value]
