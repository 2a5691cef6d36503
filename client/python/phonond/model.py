"""Model is an Update whose declared fields define how it is merged."""

from typing import Any, Collection, Dict, Iterable, TypeVar, Union

from ._internal.records.records import unescaped
from .exceptions import ArgumentError
from .fields import ID, Diff, Field
from .process import Process
from .reference import Reference
from .update import AsyncProcess, Update

M = TypeVar("M", bound="Model")

# A model with the default TTL completes after this many seconds, even if it is still changing.
_HARD_SESSION = 3600.0


class Model(Update):
    """A record with declared fields that many processes contribute to. Pass instances to registry.register.

        class Visit(Model):
            id = ID()
            pages = Sum()

            def on_complete(self):
                store(self.id, self.pages)

    soft_session is 30 seconds, and hard_session an hour. If the class sets TTL, they are TTL and twice TTL.
    """

    # A model completes after this many seconds without a change. If a subclass overrides TTL, a model that keeps
    # changing completes after twice the TTL.
    TTL = 30.0
    _fields: Dict[str, Field] = {}

    def __init_subclass__(cls, **options: Any) -> None:
        super().__init_subclass__(**options)
        own = {name: each for name, each in vars(cls).items() if isinstance(each, Field)}
        cls._fields = {"id": ID(), **cls._fields, **own}

    def __init__(self, process: Union[Process, AsyncProcess, None] = None, **values: Any) -> None:
        unknown = values.keys() - self._fields.keys()
        if unknown:
            raise ArgumentError(f"{type(self).__name__} has no field {sorted(unknown)[0]}")
        if "id" not in values:
            raise ArgumentError("id is a required field")
        for name, field in self._fields.items():
            setattr(self, name, values[name] if name in values else field.default())
        self._id = self.id
        self._diff_totals: Dict[str, Any] = {}  # the total subtracted so far, per Diff field
        self._on_complete_args: Any = (), {}  # args and kwargs
        self._begin(process, True, _HARD_SESSION if self.TTL is Model.TTL else 2 * self.TTL, self.TTL)

    id: Any

    def on_complete(self, *args: Any, **kwargs: Any) -> Any:
        """Stores the completed record. If it raises, it is retried later."""

    def __getattr__(self, name: str) -> Reference:
        """Provides phonon's reference attribute. A property would prevent subclasses from using that name."""
        if name != "reference":
            raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")
        return self.ref

    def registry_key(self) -> str:
        return self.resource_id

    def merge(self, other: Any) -> None:
        for name, field in self._fields.items():
            theirs = getattr(other, name)
            if isinstance(field, Diff):  # subtract all of other's values, so that the merge is associative
                theirs += 2 * other._diff_totals.get(name, 0)
                self._diff_totals = {**self._diff_totals, name: self._diff_totals.get(name, 0) + theirs}
            setattr(self, name, field.merge(getattr(self, name), theirs))

    def execute(self) -> Any:
        args, kwargs = self._on_complete_args
        return self.on_complete(*args, **kwargs)

    def _join_stored(self: M, stored: M) -> M:
        self._process._session.call(stored.merge, self)  # the stored values are the older ones
        return stored

    def _writes_itself(self) -> bool:
        return False  # phonon's cache writes one key per field, which cannot be part of an atomic merge

    def _state_names(self) -> Iterable[str]:
        return self._fields

    def _drop_fields(self, names: Collection[str]) -> None:
        pass  # __setstate__ gives them their defaults

    def _has_local_attributes(self) -> bool:
        return any(self._on_complete_args) or super()._has_local_attributes()

    def _prefix(self) -> str:
        return type(self).__name__ + "."

    def _name_in_key(self) -> Any:
        return self._id.decode("utf-8", "backslashreplace") if isinstance(self._id, bytes) else self._id

    def _adopt_resource(self, resource: str) -> None:
        self._fixed_resource_id = resource
        self._id = unescaped(resource)[len(self._prefix()):]
        self._diff_totals = {}
        self._on_complete_args = ((), {})

    def _reset_change(self) -> None:
        self.__setstate__({"id": self.id})
        self._diff_totals = {}

    def __getstate__(self) -> Dict[str, Any]:
        return {name: field.dump(getattr(self, name)) for name, field in self._fields.items()}

    def __setstate__(self, state: Dict[str, Any]) -> None:
        for name, field in self._fields.items():
            setattr(self, name, field.load(state[name]) if name in state else field.default())
