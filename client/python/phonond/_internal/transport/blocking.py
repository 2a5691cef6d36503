"""How long a command asks the server to block."""

import functools
import math
from typing import Any, Dict, Sequence, Union

# Where a blocking command has its timeout, which is an index of the arguments or the keyword before it, by unit.
_SECONDS: Dict[str, Union[int, str]] = {
    "BLMOVE": -1, "BLMPOP": 1, "BLPOP": -1, "BRPOP": -1, "BRPOPLPUSH": -1, "BZMPOP": 1, "BZPOPMAX": -1, "BZPOPMIN": -1,
}
_MILLISECONDS: Dict[str, Union[int, str]] = {
    "EVENTS": "BLOCK", "LOCK.ACQUIRE": "WAIT", "LOCK.MULTI": "WAIT", "REF.WAITLAST": "WAIT", "SEM.ACQUIRE": "WAIT",
    "WAIT": -1, "XREAD": "BLOCK", "XREADGROUP": "BLOCK",
}
_TIMEOUTS = {**_SECONDS, **_MILLISECONDS}


def name(command: Sequence[Any]) -> str:
    """Returns the name of a command in upper case, without the subcommand."""
    first = command[0]
    return _name(first) if isinstance(first, (bytes, str)) else _name(_word(first))


@functools.lru_cache(maxsize=256)  # each reply of a pipeline asks
def _name(first: Union[bytes, str]) -> str:
    return _word(first).partition(" ")[0]


def duration(command: Sequence[Any]) -> float:
    """Returns how many seconds a command may block: 0 if it does not, and infinity if it has no limit.

    A key or value that equals the timeout's keyword can make the result too long, but never too short.
    """
    known = name(command)
    where = _TIMEOUTS.get(known)
    if where is None:
        return 0.0
    words = [*_word(command[0]).split(), *map(_word, command[1:])]  # redis-py splits the first argument
    if isinstance(where, int):
        timeouts = words[where:][:1]
    else:
        timeouts = [value for keyword, value in zip(words[1:], words[2:]) if keyword == where]
    return max(map(_timeout, timeouts), default=0.0) / (1 if known in _SECONDS else 1000)


def is_pop(command: Sequence[Any]) -> bool:
    """Whether a command is a blocking pop. A node puts the element back if such a client leaves before its reply."""
    return name(command) in ("BLMPOP", "BLPOP", "BRPOP", "BZMPOP", "BZPOPMAX", "BZPOPMIN")


def _word(argument: Any) -> str:
    return (str(argument, "latin1") if isinstance(argument, (bytes, memoryview)) else str(argument)).upper()


def _timeout(word: str) -> float:
    """Parses a timeout. An invalid one yields 0, because the server rejects it at once."""
    try:
        number = float(word)
    except ValueError:
        return 0.0
    if number == 0:
        return math.inf
    return number if number > 0 else 0.0
