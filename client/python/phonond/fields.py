"""Field types for Model. Each defines a default value and how two values are merged."""

import operator
from typing import Any, Callable, List, Optional, Sequence, Tuple


class Field:
    """A field of a Model."""

    def default(self) -> Any:
        """Returns the field's default value."""
        raise NotImplementedError

    def merge(self, a: Any, b: Any) -> Any:
        """Returns the merge of two values."""
        raise NotImplementedError

    def dump(self, value: Any) -> Any:
        """Converts a value to a JSON-serializable one."""
        return value

    def load(self, value: Any) -> Any:
        """Reverses dump."""
        return value


class ID(Field):
    """The record's identifier. Every model has one, named id."""

    def merge(self, a: Any, b: Any) -> Any:
        return a


class Sum(Field):
    """A number that is merged by addition."""

    def __init__(self, data_type: Callable[[Any], Any] = int) -> None:
        self.data_type = data_type

    def default(self) -> Any:
        return self.data_type(0)

    def merge(self, a: Any, b: Any) -> Any:
        return a + b


class Diff(Sum):
    """A number from which all later values are subtracted."""

    def merge(self, a: Any, b: Any) -> Any:
        return a - b


class ListAppend(Field):
    """A list that is merged by concatenation."""

    def default(self) -> List[Any]:
        return []

    def merge(self, a: Sequence[Any], b: Sequence[Any]) -> List[Any]:
        return [*a, *b]


class SetAppend(Field):
    """A set that is merged by union."""

    def default(self) -> Any:
        return set()

    def merge(self, a: Any, b: Any) -> Any:
        return set(a) | set(b)

    def dump(self, value: Any) -> List[Any]:
        return sorted(value, key=repr)

    def load(self, value: Any) -> Any:
        return set(value)


class WindowedList(Field):
    """A list of (timestamp, value) pairs that keeps only the latest window_length."""

    def __init__(self, window_length: Optional[int] = None) -> None:
        self.window_length = window_length or 10

    def default(self) -> List[Tuple[Any, Any]]:
        return []

    def merge(self, a: Any, b: Any) -> List[Tuple[Any, Any]]:
        pairs: List[Tuple[Any, Any]] = sorted([*a, *b], key=operator.itemgetter(0))
        return pairs[-self.window_length:]

    def load(self, value: Any) -> List[Tuple[Any, Any]]:
        return [(time, each) for time, each in value]
