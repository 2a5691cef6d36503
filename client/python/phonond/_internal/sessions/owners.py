"""Owner names, which must be unique across all processes: a reference's name is the idempotency key of its merge."""

import itertools
import os

from ..runtime import forks


class _Names:
    """A random prefix and a counter. A random name for each reference would cost a system call."""

    def __init__(self) -> None:
        self._forked()
        forks.watch(self)

    def _forked(self) -> None:
        self.prefix = os.urandom(12).hex()
        self.counter = itertools.count()


_names = _Names()


def new_owner(process: str) -> str:
    return f"{process}/{_names.prefix}{next(_names.counter):08x}"
