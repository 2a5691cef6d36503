"""Update is one process's change to a shared record, which the last process to finish stores."""

import copy
import json
import os
from numbers import Real
from pickle import PickleError
from typing import Any, Dict, List, Optional, Protocol, Tuple, Type, TypeVar, Union

from . import commands, documents, merging, outbox, pickles, records, replies
from .clock import now
from .completion import Complete, Completion
from .delivery import Delivery, Outcome
from .exceptions import ClosedError, ConfigError, EncodingError, LostError, UnknownOutcomeError
from .process import Process, default_process as default_process
from .reference import Reference

# The defaults of hard_session and soft_session, in seconds.
TTL = 1800.0

T = TypeVar("T", bound="Update")


class AsyncProcess(Protocol):
    sync: Process


class Update:
    """One process's change to a shared record, which the last process to finish stores.

    Subclass it with merge and execute, and put instances into an LruCache. Flushing an update atomically merges it into
    the record in the cluster and releases its reference. The process that releases the last reference calls execute
    with the whole record. If that process dies, another one takes over.

    execute runs at least once: a process may die after storing the record but before acknowledging it. To store each
    record exactly once, store generation with it, and do nothing unless the stored generation is lower.

    :param process: holds the reference. Default: a global Process
    :param _id: the record's key in the application's database. Default: its key in the LruCache
    :param database: for use by execute
    :param collection: distinguishes records with the same _id
    :param spec: for use by execute: selects the record to change
    :param doc: for use by merge and execute: the change
    :param init_cache: whether to merge the change immediately, so that it is not lost if this process dies
    :param block: whether to wait for locks
    :param hard_session: seconds after which the record is executed even if other references remain
    :param soft_session: seconds without a change after which the update is flushed from the cache
    """

    # Whether records are pickles, for compatibility with phonon's Python 2 clients, rather than JSON.
    pickled = False

    # The record type; not inherited. Default: "module.Class". After renaming a class, set it to the old name.
    phonond_type: Optional[str] = None

    generation = 0  # during execute, the record's generation, which increases with each completion

    _fixed_resource_id: Optional[str] = None
    _carrier: Optional[Delivery] = None  # the cache entry into which this update was merged
    _sent_by_force = False  # whether force_expiry sent the change before the update was put into a cache

    def __init__(
        self, process: Union[Process, AsyncProcess, None] = None, _id: Any = None, database: str = "test",
        collection: str = "test", spec: Optional[Dict[str, Any]] = None, doc: Any = None, init_cache: bool = False,
        block: bool = True, hard_session: float = TTL, soft_session: float = TTL / 2,
    ) -> None:
        self.database = database
        self.collection = collection
        self.spec = spec
        self.doc = {} if doc is None else doc
        self.init_cache = init_cache
        self._id = _id
        self._begin(process, block, hard_session, soft_session)
        if init_cache:
            try:
                self._send_early()
            except BaseException:
                if self._delivery is not None:
                    self._delivery.withdraw()  # the program has no object by which to release the reference
                raise

    def _begin(
        self, process: Union[Process, AsyncProcess, None], block: bool, hard_session: float, soft_session: float,
    ) -> None:
        for name, seconds in ("hard_session", hard_session), ("soft_session", soft_session):
            if not isinstance(seconds, Real):  # it would keep all updates of a cache from expiring in time
                raise ConfigError(f"invalid {name} {seconds!r}: must be a number of seconds")
        self.hard_session = hard_session
        self.soft_session = soft_session
        self._given_process = given = process or default_process()
        self._process = given if isinstance(given, Process) else given.sync
        self._block = block
        self._pid = os.getpid()
        self._delivery: Optional[Delivery] = None
        self._forced = False
        self._began = self._touched = now()
        self._last_written: Optional[Tuple[bytes, Update]] = None  # the last payload that cache wrote, and its source

    # Methods that subclasses must define

    def merge(self, other: Any) -> Any:
        """Merges another update of the same class into this one."""
        raise NotImplementedError(f"{type(self).__name__} must define merge")

    def execute(self) -> Any:
        """Stores the completed record. If it raises, it is retried later."""
        raise NotImplementedError(f"{type(self).__name__} must define execute")

    # Methods that subclasses may override

    def state(self) -> Dict[str, Any]:
        """Returns additional attributes to store in the record."""
        return {}

    def clear(self) -> Optional[Dict[str, Any]]:
        """Resets the attributes in state, or returns their empty values. Only init_cache needs it."""
        return None

    def encode(self) -> bytes:
        """Serializes the record for storage in the cluster."""
        return pickles.dumps(self) if self.pickled else documents.dumps(type(self).__name__, self.__getstate__())

    @classmethod
    def decode(cls, data: bytes) -> Tuple[str, Dict[str, Any]]:
        """Deserializes a record, and returns its class name and attributes."""
        try:
            return documents.loads(data, cls.__name__) if documents.is_json(data) else pickles.loads(data, cls)
        except (ValueError, LookupError, TypeError, AttributeError, ArithmeticError, EOFError, PickleError) as error:
            raise EncodingError(f"the stored value is not a {cls.__name__} record: {error}") from error

    def cache(self) -> None:
        """Merges the change into the record immediately, as init_cache does.

        As in phonon, a subclass may override it to choose the payload, by calling
        process().client.set(self.resource_id, value). That SET is intercepted, and the value goes into the atomic
        merge. If it is JSON, merge receives it parsed.
        """
        if commands.capturing():
            self._process.client.set(self.resource_id, self.encode())
        else:
            self._send_early()

    # Methods for applications

    @property
    def resource_id(self) -> str:
        """The key of the record in the cluster."""
        return self._fixed_resource_id or f"{self._prefix()}{self._name_in_key()}"

    @resource_id.setter
    def resource_id(self, key: str) -> None:
        self._fixed_resource_id = key

    @property
    def ref(self) -> Reference:
        """The reference to the record. The first use acquires it."""
        delivery = self._current_delivery()
        if delivery.outcome is None and not delivery.frozen and delivery.prepare().held is None:
            merging.acquire(self._process._session, [delivery])
        assert delivery.reference is not None
        return delivery.reference

    def process(self) -> Any:
        return self._given_process

    def is_expired(self) -> bool:
        """Whether hard_session or soft_session has elapsed."""
        return now() - self._began >= self.hard_session or now() - self._touched >= self.soft_session

    def force_expiry(self) -> None:
        """Like end_session, but executes the record even if other references remain."""
        self._forced = True
        if self._id is not None:  # otherwise it gets its _id later, from a cache
            delivery = self._delivery_of_change()
            delivery.update._forced = True
            self._sent_by_force = delivery.cache is None
            self.end_session()

    def refresh(self, update: Any) -> None:
        """Merges another update into this one, and restarts the soft_session timer."""
        if self._delivery is not None:
            if self._delivery.frozen:
                raise UnknownOutcomeError(f"{self.resource_id} may have been merged: call end_session first")
            if self._delivery.outcome is not None:
                self._delivery = None
        self._touched, self._carrier, self._sent_by_force = now(), None, False
        self._process._session.call(self.merge, update)

    def end_session(self, block: bool = True) -> None:
        """Merges the update into the record. If it held the last reference, executes the record.

        It is safe to retry after an exception: the update is merged at most once.
        """
        self._block = block
        delivery = self._delivery_of_change()
        delivery.check_process()
        outbox.raise_first(delivery.outbox.flush([delivery], wait=True))
        if delivery.outcome is Outcome.UNKNOWN:
            raise merging.expired(delivery)
        if delivery.outcome is Outcome.WITHDRAWN:
            raise ClosedError(f"{self.resource_id} was not merged: another thread has closed its process or removed it")

    def __getitem__(self, name: str) -> Any:
        """Returns an attribute of the record, for merge methods that expect a dict, as in phonon 1."""
        return self.__getstate__()[name]

    def get(self, name: str, default: Any = None) -> Any:
        return self.__getstate__().get(name, default)

    # Encoding and merging

    def _prefix(self) -> str:
        """Returns the key prefix of the collection's records."""
        return f"{records.PREFIX}{self.collection}."

    def _name_in_key(self) -> Any:
        return self._id

    def _current_delivery(self) -> Delivery:
        if self._id is None:
            raise TypeError("an update needs an _id, or must be added to an LruCache")
        delivery = self._delivery
        return self._new_delivery() if delivery is None or delivery.outcome is Outcome.WITHDRAWN else delivery

    def _delivery_of_change(self) -> Delivery:
        """Returns the delivery that carries this update's change. A second delivery would count it twice."""
        carrier = self._carrier
        return self._current_delivery() if carrier is None or carrier.outcome is Outcome.WITHDRAWN else carrier

    def _new_delivery(self) -> Delivery:
        self._delivery = Delivery(self, self._process._outbox)
        return self._delivery

    def _ends_itself(self) -> bool:
        return type(self).end_session is not Update.end_session

    def _writes_itself(self) -> bool:
        return type(self).cache is not Update.cache and callable(type(self).cache)

    def _complete_option(self) -> List[str]:
        reference = self._delivery.reference if self._delivery is not None else None
        forced = self._forced or reference is not None and reference.force_expiry
        return ["COMPLETE"] if forced or now() - self._began >= self.hard_session else []

    def _check_mergeable(self) -> None:
        """Raises an error if the update cannot be merged as it is."""
        if self._pid != os.getpid():
            raise LostError(f"{self.resource_id} belongs to the parent process and cannot be used after fork")
        if self._process._session.closed:
            raise ClosedError("the process is closed")
        if not self._writes_itself():
            self._process.client.check_size(self.resource_id, len(self.encode()))

    def _to_payload(self) -> bytes:
        if self._writes_itself():
            payload = commands.capture(self.resource_id, self.cache)
            if payload is not None:
                self._last_written = payload, self
                return payload
        encoded: Union[bytes, str] = self.encode()
        return encoded.encode() if isinstance(encoded, str) else encoded

    def _is_own_json(self, data: bytes) -> bool:
        """Whether a payload is JSON written by the subclass's cache method."""
        return self._writes_itself() and data.lstrip()[:1] in (b"{", b"[") and not documents.is_record(data)

    def _merged(self, own: bytes, stored: bytes) -> bytes:
        """Returns the stored record merged with own, this update's encoding. It does not modify the update."""
        call = self._process._session.call
        if self._is_own_json(own):
            whole = self._make_clone(deep=True)
            call(whole.merge, json.loads(stored))
            payload = whole._to_payload()
            self._last_written = payload, whole
            return payload
        ours, theirs = self.decode(own)[1], self.decode(stored)[1]
        plain = documents.is_record(own) and not documents.is_plain(own) and documents.is_plain(stored)
        if plain:
            ours, theirs = (self.decode(each)[1] for each in documents.align(own, stored))
        payload = self._clone_with(ours)._join_stored(self._clone_with(theirs))._to_payload()
        return documents.mark_plain(payload) if plain else payload

    def _join_stored(self: T, stored: T) -> T:
        self._process._session.call(self.merge, stored)
        return self

    def _make_clone(self: T, deep: bool = False) -> T:
        clone = type(self).__new__(type(self))
        clone.__dict__.update(self.__dict__)
        clone._delivery = clone._last_written = None
        if deep:
            clone.__dict__.update({name: copy.deepcopy(value) for name, value in vars(clone).items()
                                  if isinstance(value, (dict, list, set))})
        return clone

    def _clone_with(self: T, state: Dict[str, Any]) -> T:
        """Returns a copy of this object with the attributes of a record."""
        clone = self._make_clone()
        clone.__setstate__(state)
        return clone

    def _reset_change(self) -> None:
        """Clears the change. doc keeps its class, on which merge may rely."""
        if isinstance(self.doc, (dict, list, set)):
            self.doc = copy.copy(self.doc)
            self.doc.clear()
        else:
            self.doc = {}
        cleared = self.clear()
        if cleared:
            self.__setstate__(cleared)

    def _send_early(self) -> None:
        """Merges the change into the record immediately, then clears it."""
        self._check_mergeable()
        own = self._current_delivery()  # its reference keeps the record from completing
        if own.frozen or own.outcome is not None:
            return self.end_session()
        early = self._make_clone()._new_delivery()
        try:
            merging.acquire(own.outbox.session, [own, early])
            failures = early.outbox.flush([early], wait=False, execute=False)
        finally:
            early.withdraw()
            if early.outcome is not Outcome.WITHDRAWN:
                self._reset_change()
        if early.outcome is not Outcome.MERGED:
            outbox.raise_first(failures)
        elif early.job is None:  # otherwise execute must wait until the constructor has returned
            outbox.report(early.outbox.flush([early], wait=False))

    # Execution

    def _select_older(self, kind: str) -> Optional[Complete]:
        """Returns the handler for an older generation of the same resource."""
        if records.accepts(type(self), kind):
            return self._execute
        return self._process._outbox.classes.select(self.resource_id, kind)

    def _execute(self, done: Completion) -> Any:
        payload = replies.payload(done.payload)
        if payload is None:
            return None
        if not self._is_own_json(payload):
            whole = self._clone_with(self.decode(payload)[1])
        elif self._last_written is not None and self._last_written[0] == payload:
            whole = self._last_written[1]._make_clone(deep=True)
        else:
            whole, stored = self._make_clone(deep=True), json.loads(payload)
            whole._reset_change()
            if isinstance(stored, dict):
                whole.__setstate__({name: stored[name] for name in ("spec", "collection", "database")
                                    if name in stored})
            self._process._session.call(whole.merge, stored)
        whole.generation = done.generation
        return whole.execute()

    @classmethod
    def _execute_orphaned(cls: Type[T], process: Process, done: Completion) -> Any:
        """Executes a record left behind by another process. It skips __init__, whose arguments are unknown."""
        update = cls.__new__(cls)
        update._adopt_resource(done.resource)
        update._begin(process._facade() or process, True, TTL, TTL)
        return update._execute(done)

    def _adopt_resource(self, resource: str) -> None:
        """Sets the attributes that a record may lack: phonon's clients do not store _id."""
        self._fixed_resource_id = resource
        self.collection, _, self._id = resource[len(records.PREFIX):].partition(".")
        self.database, self.spec, self.doc, self.init_cache = "test", None, {}, False

    # Pickle support

    def __getstate__(self) -> Dict[str, Any]:
        return {"resource_id": self.resource_id, "_id": self._id, "spec": self.spec, "doc": self.doc,
                "collection": self.collection, "database": self.database, **self.state()}

    def __setstate__(self, state: Dict[str, Any]) -> None:
        for name, value in state.items():
            if name not in ("resource_id", "hard_expiration"):  # some phonon versions store hard_expiration
                setattr(self, name, value)


class ConflictFreeUpdate(Update):
    """An update whose doc and state attributes are numbers or dicts of numbers, which merge adds up."""

    def merge(self, other: Any) -> None:
        for name in "doc", *self.state():
            ours, theirs = getattr(self, name), getattr(other, name)
            if isinstance(ours, dict):
                for key, amount in (theirs or {}).items():
                    ours[key] = ours.get(key, 0) + amount
            elif theirs:
                setattr(self, name, ours + theirs if ours else theirs)

    def _writes_itself(self) -> bool:
        return False  # phonon's cache increments hash fields, which cannot be part of an atomic merge


BaseUpdate = Update  # phonon's name
