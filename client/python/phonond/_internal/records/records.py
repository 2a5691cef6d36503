"""Selects the Update class that executes a record left behind by another process."""

from functools import partial
from typing import Any, Callable, Dict, List, NamedTuple, Optional, Tuple

from ...completion import Completion, NotMineError
from ..jobs.job import Handler, Policy
from ..transport import replies
from .kinds import Kind, ambiguous

PREFIX = "phonon_Update."

# A key that ends like one of a resource's auxiliary keys is placed with that resource. So a resource with such a name
# can be in another group than its own auxiliary keys. It then gets ESCAPE appended, as in the Go client.
AUXILIARY_SUFFIXES = ".lock", ".nodelist", ".refcount", ".times_modified", ".reflist", ".completions"
ESCAPE = "\x1f"

# With more collections than this, the takeover lists the records of all collections at once.
MAX_PREFIXES = 16


class Query(NamedTuple):
    """Arguments of REF.RECORDS."""

    prefix: str
    type: Optional[str]


class Classes:
    """The Update classes that a process has used, with the resource prefixes used by each.

    :param load: returns the update to execute for a record for which this process has no update object
    """

    def __init__(self, load: Callable[[Kind, Completion], Any]) -> None:
        self._load = load
        self._used: Dict[Tuple[str, str], Kind] = {}  # by type and prefix
        self._turn = 0

    def add(self, kind: Kind, prefix: str) -> None:
        self._used[kind.type, prefix] = kind

    def queries(self) -> Tuple[List[Query], List[Query]]:
        """Returns the queries for records of these types, and those for untyped and ambiguous records."""
        used = list(self._used)
        if len(used) > MAX_PREFIXES:
            # Other applications' records can fill the replies for all collections, so each also gets its turn.
            self._turn = (self._turn + MAX_PREFIXES) % len(used)
            in_turn = (2 * used)[self._turn:self._turn + MAX_PREFIXES]
            used = in_turn + [(ours, _root(prefix)) for ours, prefix in used]

        exact = {Query(prefix, ours) for ours, prefix in used}
        loose = {Query(prefix, None) for _, prefix in used}
        return list(exact), list(loose)

    def is_shared(self, resource: str) -> bool:
        """Whether the process uses several pickled classes for a resource."""
        return sum(kind.cls.pickled for (_, prefix), kind in list(self._used.items())
                   if resource.startswith(prefix)) > 1

    def select(self, resource: str, theirs: str) -> Optional[Handler]:
        """Returns the handler for a record of the given type, or None if it belongs to another application."""
        used = list(self._used.items())
        local = [kind for (_, prefix), kind in used if resource.startswith(prefix)]
        if not theirs:
            return self._untyped(local) if local else None
        matches = [kind for kind in local if kind.type == theirs or ambiguous(kind.type, theirs)]
        return Handler(matches[0].policy, partial(self._load_own, matches[0])) if matches else None

    def _load_own(self, kind: Kind, done: Completion) -> Any:
        """Declines a record of the collection "shop.test", whose key has the prefix of the collection "shop" too."""
        update = self._load(kind, done)
        if update is not None and self._in_unused_collection(done.resource, update._prefix()):
            raise NotMineError("this process does not use the record's collection")
        return update

    def _in_unused_collection(self, resource: str, collection_prefix: str) -> bool:
        if not resource.startswith(collection_prefix):
            return False
        matching = [prefix for _, prefix in list(self._used) if resource.startswith(prefix)]
        return not any(prefix.startswith(collection_prefix) for prefix in matching)

    def _untyped(self, kinds: List[Kind]) -> Handler:
        """Returns the handler for a record without a type, such as phonon's. It uses the class name in its payload."""
        def load(done: Completion) -> Any:
            payload = replies.payload(done.payload)
            if payload is None:
                return None

            readable = False
            for kind in kinds:
                try:
                    name, _ = kind.cls.decode(payload)
                except Exception:  # another class, with another encoding
                    continue
                if kind.is_named(name):
                    return self._load_own(kind, done)
                readable = True

            if not readable and payload.startswith(b'{"class":"%s",' % kinds[0].cls.__name__.encode()):
                return self._load(kinds[0], done)  # it is ours but corrupt, and becomes a dead letter
            raise NotMineError("this process does not use the record's class")

        if len(kinds) == 1:
            return Handler(kinds[0].policy, load)
        return Handler(Policy(lambda updates: updates[0]._kind().policy.store(updates)), load)


def _root(prefix: str) -> str:
    return PREFIX if prefix.startswith(PREFIX) else prefix


def unescaped(resource: str) -> str:
    return resource[:-1] if resource.endswith(ESCAPE) and resource[:-1].endswith(AUXILIARY_SUFFIXES) else resource


def is_record(done: Completion) -> bool:
    """Whether an untyped payload is the record of an Update or a Model."""
    payload = replies.payload(done.payload)
    if payload is None:
        return False
    if done.resource.startswith(PREFIX):
        return True
    model = done.resource.partition(".")[0].encode("utf-8", "surrogateescape")
    return payload.startswith(b'{"class":"%s",' % model)
