"""Prints the public names of the package phonond: modules, their exports, attributes of classes, and parameters."""

import importlib
import inspect
import pkgutil
from typing import Iterator

import phonond


def parameters(value: object) -> list[str]:
    try:
        return list(inspect.signature(value).parameters) if callable(value) else []
    except ValueError:  # a built-in has no signature
        return []


def names() -> Iterator[str]:
    modules = [phonond]
    for found in pkgutil.iter_modules(phonond.__path__):
        if not found.name.startswith("_"):
            yield found.name
            modules.append(importlib.import_module(f"phonond.{found.name}"))
    for module in modules:
        for name in getattr(module, "__all__", dir(module)):
            value = getattr(module, name)
            if name.startswith("_") or inspect.ismodule(value):
                continue
            yield name
            yield from parameters(value)
            for member in dir(value) if inspect.isclass(value) else []:
                if not member.startswith("_"):
                    yield member
                    yield from parameters(getattr(value, member, None))


if __name__ == "__main__":
    print(*sorted(set(names())), sep="\n")
