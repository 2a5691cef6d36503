"""Notifies objects in the child process after a fork.

A child of os.fork, such as a gunicorn or Celery worker, inherits copies of its parent's connections, locks and session,
but none of its threads. It must not use these copies.
"""

import os
import weakref
from typing import Protocol


class Forkable(Protocol):
    def _forked(self) -> None:
        """Called in the child before any application code runs."""


_watched: "weakref.WeakSet[Forkable]" = weakref.WeakSet()


def watch(what: Forkable) -> None:
    _watched.add(what)


def _in_child() -> None:
    for what in list(_watched):
        what._forked()


if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=_in_child)
