"""The models of this process that are not complete yet."""

from typing import Any, Dict

from .cache import LruCache
from .model import Model
from .update import Update


class Registry(LruCache):
    """A cache of models, by their classes and ids. phonon's ioloop has no effect: a thread expires them."""

    def __init__(self, max_entries: int = 10000, ioloop: object = None, **options: Any) -> None:
        super().__init__(max_entries, **options)

    @property
    def models(self) -> Dict[Any, Update]:
        return dict(self.items())

    def register(self, model: Model, *args: Any, **kwargs: Any) -> None:
        """Merges a model into that of the same class and id, or adds it with the arguments for its on_complete."""
        model._on_complete_args = args, kwargs
        self.set(model.registry_key(), model)

    def expire(self, key: Any) -> None:
        """Expires a model, which is given by itself or by its key."""
        super().expire(key.registry_key() if isinstance(key, Model) else key)

    def clear(self) -> None:
        self.expire_all()


registry = Registry()


def configure(max_entries: int = 10000) -> None:
    """Sets how many models this process keeps."""
    registry.max_entries = max_entries


def register(model: Model, *args: Any, **kwargs: Any) -> None:
    """Merges a model into that of the same class and id, or adds it."""
    registry.register(model, *args, **kwargs)


def clear() -> None:
    """Ends the work of this process on all models."""
    registry.expire_all()
