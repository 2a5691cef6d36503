"""Model is an update whose fields say how they are merged."""

from typing import Any, Dict, TypeVar, Union

from .exceptions import ArgumentError
from .fields import ID, Diff, Field
from .process import Process
from .reference import Reference
from .update import AsyncProcess, Update

M = TypeVar("M", bound="Model")

# After this time, in seconds, a model with the default TTL is complete even if it is still being changed.
HARD_SESSION = 3600.0


class Model(Update):
    """A record with fields that many processes add to. Give its objects to registry.register.

        class Visit(Model):
            id = ID()
            pages = Sum()

            def on_complete(self):
                store(self.id, self.pages)
    """

    # In seconds: a model that was not changed for this time is complete. If a class sets it, a model that is still
    # being changed is complete after twice the time.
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
        self._diff_totals: Dict[str, Any] = {}  # from each Diff so far
        self._on_complete_args: Any = (), {}  # of on_complete
        self._begin(process, True, HARD_SESSION if self.TTL is Model.TTL else 2 * self.TTL, self.TTL)

    id: Any

    def on_complete(self, *args: Any, **kwargs: Any) -> Any:
        """Stores the record, which is complete. After an exception it is called again later."""

    def __getattr__(self, name: str) -> Reference:
        """Returns phonon's attribute reference. A property would take the name from the program's own attributes."""
        if name != "reference":
            raise AttributeError(f"{type(self).__name__!r} object has no attribute {name!r}")
        return self.ref

    def registry_key(self) -> str:
        return self.resource_id

    def merge(self, other: Any) -> None:
        for name, field in self._fields.items():
            theirs = getattr(other, name)
            if isinstance(field, Diff):  # subtract all that the other has seen, however the models were grouped
                theirs += 2 * other._diff_totals.get(name, 0)
                self._diff_totals = {**self._diff_totals, name: self._diff_totals.get(name, 0) + theirs}
            setattr(self, name, field.merge(getattr(self, name), theirs))

    def execute(self) -> Any:
        args, kwargs = self._on_complete_args
        return self.on_complete(*args, **kwargs)

    def _join_stored(self: M, stored: M) -> M:
        self._process._session.call(stored.merge, self)  # the stored values came first
        return stored

    def _writes_itself(self) -> bool:
        return False  # in phonon, cache changes a key for each field, which cannot be part of an atomic merge

    def _prefix(self) -> str:
        return type(self).__name__ + "."

    def _name_in_key(self) -> Any:
        return self._id.decode("utf-8", "backslashreplace") if isinstance(self._id, bytes) else self._id

    def _adopt_resource(self, resource: str) -> None:
        self._fixed_resource_id, self._id = resource, resource[len(self._prefix()):]
        self._diff_totals, self._on_complete_args = {}, ((), {})

    def _reset_change(self) -> None:
        self.__setstate__({"id": self.id})
        self._diff_totals = {}

    def __getstate__(self) -> Dict[str, Any]:
        return {name: field.dump(getattr(self, name)) for name, field in self._fields.items()}

    def __setstate__(self, state: Dict[str, Any]) -> None:
        for name, field in self._fields.items():
            setattr(self, name, field.load(state[name]) if name in state else field.default())
