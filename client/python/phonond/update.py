"""Update is one process's change to a shared record, which the last process to finish stores."""

import copy
import os
from functools import partial
from numbers import Real
from pickle import PickleError
from types import MethodType
from typing import (
    Any, Collection, Dict, Iterable, List, Optional, Protocol, Sequence, Tuple, Type, TypeVar, Union, cast)

from ._internal.jobs.job import EXECUTE_TIMEOUT, Handler
from ._internal.records import attributes, documents, payloads, pickles, records, subtraction, unstored
from ._internal.records.kinds import BATCH_SIZE, Kind
from ._internal.runtime import forks
from ._internal.runtime.claims import Claim
from ._internal.runtime.clock import Backoff, milliseconds, now
from ._internal.transport import commands
from ._internal.updates import differences, merging, outbox
from ._internal.updates.delivery import Delivery, Goal, Outcome
from .completion import Completion
from .exceptions import ClosedError, ConfigError, EncodingError, LostError, NotAppliedError, UnknownOutcomeError
from .process import Process, _default_process
from .reference import Reference

# The defaults of hard_session and soft_session, in seconds.
TTL = 1800.0

# The highest MAXAGE that is sent, in seconds, because hard_session may be infinite.
_LONGEST_AGE = 1e9

# The attributes that this package sets on an update, and also has after a takeover.
_INTERNAL = payloads.IDENTITY | {
    "doc", "init_cache", "hard_session", "soft_session", "_given_process", "_process", "_block", "_pid", "_delivery",
    "_forced", "_began", "_touched", "_last_written", "_fixed_resource_id", "_carrier", "_sent_by_force",
    "_claim_token", "_state_when_empty", "_remainder", "_diff_totals", "_on_complete_args"}

T = TypeVar("T", bound="Update")


class AsyncProcess(Protocol):
    """A phonond.asyncio.Process, which this module cannot import without a cycle."""

    sync: Process


class Update:
    """One process's change to a shared record, which the last process to finish stores.

    Subclass it with merge and execute, and put instances into an LruCache. Flushing an update atomically merges it into
    the record in the cluster and releases its reference. The process that releases the last reference calls execute
    with the whole record. If that process dies, another one takes over.

    execute runs at least once: a process may die after storing the record but before acknowledging it. To store each
    record exactly once in PostgreSQL or SQLite, use phonond.sqlguard. In another database, keep one generation per
    resource_id and database number, apart from your own rows, which several resources may write. Store it in the
    transaction of the record, and do nothing unless the stored generation is lower.

    :param process: holds the reference. Default: a global Process
    :param _id: the record's key in the application's database. Default: its key in the LruCache
    :param collection: distinguishes records with the same _id
    :param doc: for use by merge and execute: the change
    :param init_cache: whether to merge the change immediately, instead of within seconds. Pass _id with it
    :param hard_session: seconds after which the record is executed even if other references remain
    :param soft_session: seconds without a change after which the update is flushed from the cache

    The other arguments are phonon's. database and spec are attributes for execute, and block says whether to wait for
    the lock of a pickled record.
    """

    # Whether records are pickles, for compatibility with phonon's Python 2 clients, rather than JSON.
    pickled = False

    # The record type; not inherited. Default: "module.Class". After renaming a class, set it to the old name.
    phonond_type: Optional[str] = None

    # The options below are read once per class. Their type is Any because a model may have fields with these names.

    # Whether LruCache.set leaves acquiring references and evicting to background threads, and so does no I/O.
    background_references: Any = False

    batch_size: Any = BATCH_SIZE  # the maximum number of updates per call of execute_batch

    # Seconds after which a call of execute or execute_batch counts as failed, or None for no limit.
    execute_timeout: Any = EXECUTE_TIMEOUT

    # Failed attempts after which a record becomes a dead letter. Default: 10 while other records are being stored,
    # otherwise as many as fit into a day. A program may have its own attribute of this name, so it counts only in a
    # class that also sets phonond_type, execute_timeout, execute_batch or background_references.
    max_attempts: Any = None

    retired_fields: Any = ()  # the names of former fields, which are dropped from records

    generation = 0  # during execute, the record's generation, which increases with each completion

    _claim_token = 0  # during execute, the fencing token of this attempt
    _fixed_resource_id: Optional[str] = None
    _carrier: Optional[Delivery] = None  # the cache entry into which this update was merged
    _sent_by_force = False  # whether force_expiry sent the change before the update was put into a cache
    _state_when_empty: Optional[Dict[str, Any]] = None  # the state after the change was merged early and cleared
    _remainder: Optional[Tuple["Update", Dict[str, Any]]] = None  # the change since force_expiry, and the state with it
    _delivery: Optional[Delivery] = None  # an instance without one must lack the attribute: see _current_delivery
    _cached_kind: Optional[Kind] = None

    def __init__(
        self, process: Union[Process, AsyncProcess, None] = None, _id: object = None, database: str = "test",
        collection: str = "test", spec: Optional[Dict[str, Any]] = None, doc: object = None, init_cache: bool = False,
        block: bool = True, hard_session: float = TTL, soft_session: float = TTL / 2,
    ) -> None:
        self.database = database
        self.collection = collection
        self.spec = spec
        self.doc: Any = {} if doc is None else doc
        self.init_cache = init_cache
        self._id: Any = _id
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
            if not isinstance(seconds, (float, int, Real)):  # it would keep a cache from expiring updates in time
                raise ConfigError(f"invalid {name} {seconds!r}: must be a number of seconds")

        forks.check()
        self._kind()  # reports invalid options
        self.hard_session = hard_session
        self.soft_session = soft_session
        self._given_process = given = process or _default_process()
        self._process = given if isinstance(given, Process) else given.sync
        self._block = block
        self._pid = os.getpid()
        if self._delivery is not None:  # __init__ is called again
            self._forget_delivery()
        self._forced = False
        self._began = self._touched = now()
        # The last payload that cache wrote, and its source.
        self._last_written: Optional[Tuple[bytes, payloads.Record]] = None

    # Methods that subclasses must define

    def merge(self, other: Any) -> Any:
        """Merges another update of the same class into this one. Either may be the older."""
        raise NotImplementedError(f"{type(self).__name__} must define merge")

    def execute(self) -> Any:
        """Stores the completed record. If it raises, it is retried later.

        Calls run in this package's threads, so they never join a transaction of the thread that flushes. They normally
        run one after another, but overlap if one takes more than a second, or if several threads flush at once.

        A plain function that exceeds execute_timeout keeps its thread. A worker allows three such calls per resource,
        and 32 in all. The record is then tried for at least a day, whatever max_attempts says.

        execute may add updates to a cache, and flush it. That flush need not wait for records that were already waiting
        when this call began, or whose own execute is in a flush too, which could deadlock.
        """
        raise NotImplementedError(f"{type(self).__name__} must define execute, or the class method execute_batch")

    # Methods that subclasses may override

    @classmethod
    def execute_batch(cls, updates: Sequence[Any]) -> Any:
        """Stores records of distinct resources in one transaction, instead of execute.

        If it raises, it must have stored none of them. It is then called with parts of the batch.
        """
        raise NotImplementedError(f"{cls.__name__} does not define execute_batch")

    def state(self) -> Dict[str, Any]:
        """Returns additional attributes to store in the record.

        If a record has a field that the class lacks, a merge preserves it; with pickles or a custom encoding, the
        update starts a new generation instead. The worker leaves executing that record to one whose class has the
        field. This counts as a failed attempt, but the record is tried for at least a day.

        If a record lacks a field, merge and execute see the default from clear, a class attribute or the Model's
        declaration. Without one, the attribute is missing. If merge then raises AttributeError, or if the record cannot
        be decoded, the update starts a new generation.
        """
        return {}

    def clear(self) -> Optional[Dict[str, Any]]:
        """Resets the attributes in state, or returns their empty values.

        It is used after init_cache, and for attributes that a record of an earlier version lacks.
        """
        return None

    def encode(self) -> bytes:
        """Serializes the record for storage in the cluster.

        The default is JSON. These types also come back unchanged, even as dictionary keys: tuple, set, frozenset,
        bytes, bytearray, complex, Decimal, UUID, dates and times, Counter, OrderedDict, deque, defaultdict with a
        built-in factory, and enums, named tuples and classes that are defined at the top level of a module. Other
        subclasses of str, int and float come back as their base type. For any other type, override encode and decode.

        With pickled, records are Python 2 pickles, which a worker changes under the resource's lock. No code from a
        pickle is ever run, so instances of custom classes, and time zones other than fixed offsets, are rejected. A str
        key and a unicode key with the same text are combined with merge. If that fails, or if their dictionary is
        inside a list, the str key becomes bytes.
        """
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
        delivery.check_process()
        if delivery.outcome is None and not delivery.frozen and delivery.prepare()._held is None:
            delivery.await_acquisition()
            merging.acquire(self._process._session, [delivery])
        assert delivery.reference is not None
        return delivery.reference

    def process(self) -> Any:
        """Returns the Process that holds the reference."""
        return self._given_process

    def is_expired(self) -> bool:
        """Whether hard_session or soft_session has elapsed."""
        return now() - self._began >= self.hard_session or now() - self._touched >= self.soft_session

    def force_expiry(self) -> None:
        """Like end_session, but executes the record even if other references remain.

        Those references then apply to the next record. If the object changes afterwards, the next flush merges only the
        difference. It raises EncodingError unless merge, given the old state and that difference, produces the new
        state.
        """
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
                # What force_expiry has merged must not count again, unless the application has cleared it.
                holds_merged_change = self._merged_by_force() and getattr(self, "doc", True)
                if not holds_merged_change:
                    self._forget_delivery()

        self._touched = now()
        self._carrier = None
        # merge need not accept an update whose change was cleared.
        if isinstance(update, Update) and update._is_empty():
            return

        if isinstance(update, Update) and self._is_empty():
            self.__setstate__({name: copy.deepcopy(value) for name, value in update.__getstate__().items()
                               if name not in payloads.IDENTITY})
        else:
            self._process._session.call(self.merge, update)

    def end_session(self, block: bool = True) -> None:
        """Merges the update into the record. If it held the last reference, executes the record.

        It is safe to retry after an exception: the update is merged at most once.

        After an UnknownOutcomeError, here or from init_cache, never create a second update for the same event: the
        process keeps retrying the first, which Process.unknown lists.
        """
        self._block = block
        delivery = self._delivery_of_change()
        delivery.check_process()
        if not delivery.merge_only:
            delivery.outbox.scheduler.executor.note_caller()

        failures = delivery.outbox.flush([delivery], Goal.MERGE if delivery.merge_only else Goal.STORE)
        for each in differences.late_changes(self):
            failures.update(each.outbox.flush([each], Goal.STORE))

        outbox.raise_first(failures)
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

    @classmethod
    def _kind(cls) -> Kind:
        kind = cls._cached_kind
        if kind is None or kind.cls is not cls:
            kind = cls._cached_kind = Kind(cls, Update)
        return kind

    def _register(self, classes: Optional[records.Classes]) -> None:
        kind = self._kind()
        if kind.fields is None:
            fields = payloads.field_names(self)
            kind.unstored = self._unstored_attribute(fields)
            kind.merged_fields = tuple(fields - payloads.IDENTITY) or ("doc",)
            kind.fields = fields or None  # last, because other threads then skip the check
        if kind.unstored is not None:
            raise ConfigError(
                f"{type(self).__name__}.merge combines {kind.unstored}, which the record lacks, so other workers' "
                "shares would be lost: keep it in doc, or return it from state(). If it concerns only this worker, "
                "begin its name with an underscore")
        if classes is not None:
            prefix = self._prefix()
            resource = self.resource_id
            custom = resource.startswith(records.PREFIX) and not resource.startswith(prefix)
            classes.add(kind, records.PREFIX if custom else prefix)

    def _unstored_attribute(self, fields: Collection[str]) -> Optional[str]:
        """Returns an attribute that merge combines, although the record lacks it."""
        own = self._own_attributes()
        names = [name for name in own if name != "doc" and name not in fields and not name.startswith("_")]
        if not names or self._writes_itself():
            return None
        # A trial must not reach objects that the copies would share, such as a message that merge acknowledges.
        plain = unstored.samples(own)
        return unstored.find(self, {**dict.fromkeys(own), **plain}, [name for name in names if name in plain])

    def _prefix(self) -> str:
        """Returns the key prefix of the collection's records."""
        return f"{records.PREFIX}{self.collection}."

    def _name_in_key(self) -> Any:
        return self._id

    def _current_delivery(self) -> Delivery:
        if self._id is None:
            raise TypeError("an update needs an _id, or must be added to an LruCache")
        # Two deliveries would each merge the change. setdefault is atomic among threads and signal handlers.
        delivery = self._delivery or vars(self).setdefault("_delivery", Delivery(self, self._process._outbox))
        if delivery.outcome is Outcome.WITHDRAWN:
            delivery = self._delivery = vars(delivery).setdefault("successor", Delivery(self, self._process._outbox))
        return cast(Delivery, delivery)

    def _delivery_of_change(self) -> Delivery:
        """Returns the delivery that carries this update's change. A second delivery would count it twice."""
        carrier = self._carrier
        return self._current_delivery() if carrier is None or carrier.outcome is Outcome.WITHDRAWN else carrier

    def _new_delivery(self) -> Delivery:
        if self._remainder is not None:
            self._remainder = None
        self._delivery = Delivery(self, self._process._outbox)
        return self._delivery

    def _forget_delivery(self) -> None:
        vars(self).pop("_delivery", None)
        self._remainder = None
        self._sent_by_force = False

    def _ends_itself(self) -> bool:
        return type(self).end_session is not Update.end_session

    def _has_checkpoints(self) -> bool:
        """A cache method may keep the change in any attribute, so all of them must be safe to copy."""
        return not self._ends_itself() and (not self._writes_itself() or all(
            attributes.is_plain(value) for name, value in vars(self).items() if name not in _INTERNAL))

    def _writes_itself(self) -> bool:
        return self._kind().has_cache_hook

    def _state_names(self) -> Iterable[str]:
        return self.__getstate__()

    def _local_names(self) -> Collection[str]:
        """Returns the attributes that are known not to be in the record."""
        kind = self._kind()
        return () if kind.fields is None or self._writes_itself() else vars(self).keys() - _INTERNAL - kind.fields

    def _has_local_attributes(self) -> bool:
        """Whether execute may need attributes that are not in the record."""
        return bool(vars(self).keys() - _INTERNAL - (self._kind().fields or frozenset()))

    def _is_empty(self) -> bool:
        """Whether nothing has changed since the update was merged early."""
        return self._state_when_empty is not None and subtraction.equal(self.__getstate__(), self._state_when_empty)

    def _merged_by_force(self) -> bool:
        delivery = self._delivery
        return delivery is not None and delivery.outcome is Outcome.MERGED and delivery.snapshot is not None

    def _max_age_ms(self) -> int:
        left = self.hard_session - (now() - self._began)
        seconds = max(min(_LONGEST_AGE, left), 0)
        return max(milliseconds(seconds), 1)

    def _complete_option(self) -> List[str]:
        reference = self._delivery.reference if self._delivery is not None else None
        forced = self._forced or reference is not None and reference.force_expiry
        return ["COMPLETE"] if forced or now() - self._began >= self.hard_session else []

    def _check_mergeable(self) -> int:
        """Raises an error if the update cannot be merged as it is. Returns at least the size of its encoding."""
        size, client = self._checked_size(), self._process._session.client
        if size > client.accepted_size:
            client.check_size(self.resource_id, size)
        return size

    def _checked_size(self) -> int:
        """Like _check_mergeable, without I/O."""
        if self._pid != os.getpid():
            raise LostError(f"{self.resource_id} belongs to the parent process and cannot be used after fork")
        if self._process._session.closed:
            raise ClosedError("the process is closed")
        if self._writes_itself() or self._is_empty():
            return 0
        if self.pickled or self._kind().has_codec:
            return len(self.encode())
        return documents.measure(type(self).__name__, self.__getstate__())

    def _to_payload(self) -> bytes:
        if self._writes_itself():
            payload = commands.capture(self.resource_id, self.cache)
            if payload is not None:
                self._last_written = payload, self
                return payload
        return self._encoded()

    def _encoded(self) -> bytes:
        encoded: Union[bytes, str] = self.encode()
        return encoded.encode() if isinstance(encoded, str) else encoded

    def _join_stored(self: T, stored: T) -> T:
        self._process._session.call(self.merge, stored)
        return self

    def _make_clone(self: T, deep: bool = False) -> T:
        clone = type(self).__new__(type(self))
        clone.__dict__.update(self.__dict__)
        vars(clone).pop("_delivery", None)
        clone._last_written = clone._state_when_empty = clone._remainder = None
        if deep:
            local = self._local_names()
            clone.__dict__.update({name: attributes.unshared(value) if name in local else copy.deepcopy(value)
                                   for name, value in vars(clone).items() if isinstance(value, attributes.CONTAINERS)})
        return clone

    def _copy(self: T) -> T:
        """Returns a clone that shares none of the change, nor a container to which merge may add."""
        if self._writes_itself():
            return self._make_clone(deep=True)
        clone = self._make_clone()
        clone.__dict__.update({name: attributes.unshared(vars(self)[name]) for name in self._local_names()})
        clone.__setstate__(self.decode(self._encoded())[1])
        return clone

    def _unshare(self) -> None:
        """Copies the record's containers, which merge may change or adopt. Other updates may have the same ones."""
        own = vars(self)
        for name in self._kind().merged_fields:
            if name in own:
                own[name] = attributes.unshared(own[name])

    def _copy_for(self, cached: Any) -> Any:
        """Returns a copy that belongs to the record of a cached update, and has its class."""
        own = self._copy() if type(self) is type(cached) else cached._converted(self._copy())
        own._id, own._fixed_resource_id = cached._id, cached.resource_id
        own._process, own._given_process, own._forced = cached._process, cached._given_process, False
        return own

    def _converted(self: T, other: "Update") -> T:
        """Returns a clone with the change of an update of a related class in place of its own."""
        clone, state = self._copy(), other.__getstate__()
        clone._drop_fields(payloads.field_names(self) - state.keys() - payloads.IDENTITY)
        for name in self._local_names():
            if isinstance(value := vars(clone)[name], attributes.CONTAINERS):
                value.clear()
        vars(clone).update({name: value for name, value in vars(other).items() if name not in _INTERNAL})
        clone.__setstate__(state)
        return clone

    def _own_attributes(self) -> Dict[str, Any]:
        """Returns the attributes that may hold the change."""
        return {name: value for name, value in vars(self).items() if name == "doc" or name not in _INTERNAL}

    def _plain_attributes(self) -> Dict[str, Any]:
        """Returns a copy of those that are plain data."""
        return attributes.plain_copies(self._own_attributes())

    def _clone_with(self: T, state: Dict[str, Any], missing: Collection[str] = ()) -> T:
        """Returns a copy of this object with the attributes of a record.

        :param missing: this update's fields that the record lacks
        """
        clone = self._make_clone(deep=bool(missing))
        if missing:
            clone._drop_fields(missing)
        clone.__setstate__(state)
        return clone

    def _drop_fields(self, names: Collection[str]) -> None:
        """Gives fields the values from clear. Without one, a field has its class's default, or does not exist."""
        payloads.drop_fields(self, names)

    def _clear_doc(self) -> None:
        """doc keeps its class, on which merge may rely."""
        if isinstance(self.doc, (dict, list, set)):
            self.doc = copy.copy(self.doc)
            self.doc.clear()
        else:
            self.doc = {}

    def _reset_change(self) -> None:
        """Clears the change."""
        self._clear_doc()
        cleared = self.clear()
        if cleared:
            self.__setstate__(cleared)

    def _send_early(self) -> None:
        """Merges the change into the record immediately, then clears it."""
        self._check_mergeable()
        own = self._current_delivery()  # its reference keeps the record from completing
        backoff = Backoff(self._process._session.wait_limit, 0.0001, 0.05)
        claim = Claim()
        with claim.running:
            while not own.mutex.take(claim) and not own.mutex.taken_by_caller():
                if not backoff.sleep():
                    raise NotAppliedError(f"another thread is working on {self.resource_id}")
            if not own.frozen and own.outcome is None:
                return self._send_remainder(own)
        self.end_session()

    def _send_remainder(self, own: Delivery) -> None:
        change = cast(Optional[Update], own.remainder())
        if change is None:
            return self._clear_merged(own) if own.parts is not None else None

        early = change._make_clone(deep=True)._new_delivery()
        try:
            own.await_acquisition()
            merging.acquire(own.outbox.session, [own, early])
            failures = early.outbox.flush([early], Goal.TRY)
        finally:
            early.withdraw()
            if early.outcome is not Outcome.WITHDRAWN:
                self._clear_merged(own)
        if early.outcome is not Outcome.MERGED:
            outbox.raise_first(failures)

    def _clear_merged(self, own: Delivery) -> None:
        own.parts = own.changed_at = None
        self._reset_change()
        self._state_when_empty = copy.deepcopy(self.__getstate__())

    # Execution

    def _handler(self) -> Handler:
        return Handler(self._kind().policy, MethodType(payloads.load, self))

    def _select_older(self, kind: str) -> Optional[Handler]:
        """Returns the handler for another generation of the same resource."""
        classes = self._process._outbox.classes
        # Only the payload of an untyped record tells which of the classes that share its name it belongs to.
        if self._kind().accepts(kind) and (kind or not classes.is_shared(self.resource_id)):
            return Handler(self._kind().policy, partial(payloads.load, self, untyped=not kind))
        return classes.select(self.resource_id, kind)

    @classmethod
    def _load_orphaned(cls: Type[T], process: Process, done: Completion) -> Optional[payloads.Record]:
        """Loads a record left behind by another process. It skips __init__, whose arguments are unknown."""
        update = cls.__new__(cls)
        update._adopt_resource(done.resource)
        update._begin(process._facade() or process, True, TTL, TTL)
        return payloads.load(update, done)

    def _adopt_resource(self, resource: str) -> None:
        """Sets the attributes that a record may lack: phonon's clients do not store _id."""
        self._fixed_resource_id = resource
        self.collection, _, self._id = records.unescaped(resource)[len(records.PREFIX):].partition(".")
        self.database = "test"
        self.spec = None
        self.doc = {}
        self.init_cache = False

    # Pickle support

    def __getstate__(self) -> Dict[str, Any]:
        return {
            "resource_id": self.resource_id,
            "_id": self._id,
            "spec": self.spec,
            "doc": self.doc,
            "collection": self.collection,
            "database": self.database,
            **self.state(),
        }

    def __setstate__(self, state: Dict[str, Any]) -> None:
        for name, value in state.items():
            if name not in ("resource_id", "hard_expiration"):  # some phonon versions store hard_expiration
                setattr(self, name, value)


class ConflictFreeUpdate(Update):
    """An update whose doc and state attributes are numbers or dicts of numbers, which merge adds up."""

    def merge(self, other: Any) -> None:
        for name in "doc", *self.state():
            ours = getattr(self, name)
            theirs = getattr(other, name)
            if isinstance(ours, dict):
                for key, amount in (theirs or {}).items():
                    ours[key] = ours.get(key, 0) + amount
            elif theirs:
                setattr(self, name, ours + theirs if ours else theirs)

    def _drop_fields(self, names: Collection[str]) -> None:
        for name in names:
            ours = getattr(self, name, 0)
            setattr(self, name, {} if isinstance(ours, dict) else 0)

    def _writes_itself(self) -> bool:
        return False  # phonon's cache increments hash fields, which cannot be part of an atomic merge


BaseUpdate = Update  # phonon's name
