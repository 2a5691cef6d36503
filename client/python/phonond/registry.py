"""The process-wide cache of models that have not completed yet."""

from typing import Any, Dict

from .cache import LruCache, _shown
from .model import Model
from .update import Update


class Registry(LruCache):
    """A cache of models, keyed by class and id. phonon's ioloop argument is ignored: a thread expires the models."""

    def __init__(self, max_entries: int = 10000, ioloop: object = None, **options: Any) -> None:
        super().__init__(max_entries, **options)

    @property
    def models(self) -> Dict[Any, Update]:
        return {each.key: _shown(each) for each in self._snapshot()}

    def register(self, model: Model, *args: Any, **kwargs: Any) -> None:
        """Merges a model into the cached one with the same class and id, or adds it with on_complete's arguments."""
        model._on_complete_args = args, kwargs
        self.set(model.registry_key(), model)

    def expire(self, key: Any) -> None:
        """Expires a model, given the model or its key."""
        super().expire(key.registry_key() if isinstance(key, Model) else key)

    def clear(self) -> None:
        self.expire_all()


registry = Registry()


def configure(max_entries: int = 10000) -> None:
    """Sets the maximum number of models that this process caches."""
    registry.max_entries = max_entries


def register(model: Model, *args: Any, **kwargs: Any) -> None:
    """Merges a model into the cached one with the same class and id, or adds it."""
    registry.register(model, *args, **kwargs)


def clear() -> None:
    """Flushes all cached models."""
    registry.expire_all()
