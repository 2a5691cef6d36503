"""Merges an update into a stored payload, and turns a payload into the update that execute sees.

Other versions of the program may have written the payload. A field that this version does not know is never dropped,
and one that the payload lacks is never taken from the update.
"""

import json
from contextlib import suppress
from typing import Any, Collection, Dict, FrozenSet, Iterable, List, Optional, Protocol, Tuple, TypeVar

from ...completion import Completion, NotMineError
from ...exceptions import EncodingError, PermanentError, ReentrantCallError
from ..jobs.claiming import describe
from ..jobs.retries import UnknownFieldError
from ..sessions.session import SessionOwner
from ..transport import replies
from . import documents
from .kinds import PYTHON, Hooks, Kind

State = Dict[str, Any]
R = TypeVar("R", bound="Record")

# Fields that describe a record rather than its change. phonon's versions store different ones.
IDENTITY = frozenset(("resource_id", "_id", "spec", "collection", "database", "hard_expiration"))


class Record(Hooks, Protocol):
    """An Update as a value that can be encoded, copied and merged."""

    resource_id: str
    generation: int
    _claim_token: int
    _last_written: Optional[Tuple[bytes, "Record"]]

    @property
    def _process(self) -> SessionOwner: ...
    def _kind(self) -> Kind: ...

    # Fields
    def __getstate__(self) -> State: ...
    def __setstate__(self, state: State) -> None: ...
    def _state_names(self) -> Iterable[str]: ...
    def _has_local_attributes(self) -> bool: ...
    def _clear_doc(self) -> None: ...
    def _reset_change(self) -> None: ...

    # Encoding
    def _writes_itself(self) -> bool: ...
    def _encoded(self) -> bytes: ...
    def _to_payload(self) -> bytes: ...

    # Copies
    def _make_clone(self: R, deep: bool = False) -> R: ...
    def _clone_with(self: R, state: State, missing: Collection[str] = ()) -> R: ...
    def _join_stored(self: R, stored: R) -> R: ...


class UnmergeableError(EncodingError):
    """The stored record cannot be merged without loss, so the update must start the next generation."""


class OtherTypeError(UnmergeableError):
    """The stored record has another type, so the update could never join it."""


def merged(update: Record, own: bytes, stored: bytes, stored_type: str, queued: bool) -> bytes:
    """Returns the stored record merged with own, the update's encoding. It does not modify the update.

    :param queued: whether the record is of an earlier generation, or has the update's own earlier changes. Its values
        must then not win over the update's, so merge gets both in the order in which a cache would pass them.
    """
    foreign = _check_type(update, stored_type)
    if _is_own_json(update, own):
        return _merged_json(update, stored, stored_type if foreign else "")

    own_name, ours = update.decode(own)
    try:
        name, theirs = update.decode(stored)
        plain = documents.is_record(own) and not documents.is_plain(own) and documents.is_plain(stored)
        unknown = [] if theirs.keys() == ours.keys() else _unknown(update, theirs, frozenset(ours))
    except ReentrantCallError:
        raise
    except Exception as error:
        if foreign:
            raise _mismatch(update, stored_type) from error
        raise UnmergeableError(f"{update.resource_id} holds a value that cannot be decoded: {error}") from error

    # The other language may share a record, but only one with the same fields.
    if foreign and unknown:
        raise _mismatch(update, stored_type)
    if not stored_type and name != own_name and not update._kind().merges_untyped(name):
        raise _other_type(update, name)
    if plain:
        ours, theirs = (update.decode(each)[1] for each in documents.align(own, stored))

    payload = _merged_states(update, ours, theirs, queued)
    if unknown:
        carried = documents.carry(payload, stored, unknown)
        if carried is None:
            raise UnmergeableError(_unknown_field(update, unknown))
        payload = carried
    return documents.mark_plain(payload) if plain else payload


def _check_type(update: Record, stored_type: str) -> bool:
    """Raises if the record's type rules out a merge. Returns whether another language has written the record."""
    kind = update._kind()
    if kind.accepts(stored_type):
        return False
    if not stored_type.startswith(PYTHON):
        return True

    if not kind.merges_with(stored_type):
        raise _other_type(update, stored_type)
    return False


def _other_type(update: Record, theirs: str) -> EncodingError:
    kind = update._kind()
    if kind.refuses(theirs):
        return _mismatch(update, theirs)
    kind.note_neighbour(theirs, update.resource_id)
    return OtherTypeError(f"{update.resource_id} holds a record of the type {theirs!r}")


def _merged_states(update: Record, ours: State, theirs: State, queued: bool) -> bytes:
    """Calls the application's merge on copies of the update, and returns the encoded result."""
    missing = ours.keys() - theirs.keys() - IDENTITY
    try:
        newer = update._clone_with(ours)
        older = update._clone_with(theirs, missing)
        if queued:
            update._process._session.call(older.merge, newer)
            return older._to_payload()
        return newer._join_stored(older)._to_payload()
    except (AttributeError, LookupError) as error:
        if not missing:
            raise
        raise UnmergeableError(f"{update.resource_id} lacks the field {min(missing)}: {error}") from error


def _merged_json(update: Record, stored: bytes, foreign_type: str) -> bytes:
    try:
        theirs = json.loads(stored)
    except ValueError as error:
        if foreign_type:
            raise _mismatch(update, foreign_type) from error
        raise UnmergeableError(f"{update.resource_id} holds a value that is not JSON: {error}") from error
    whole = update._make_clone(deep=True)
    update._process._session.call(whole.merge, theirs)
    payload = whole._to_payload()
    update._last_written = payload, whole
    return payload


def load(update: Record, done: Completion, untyped: bool = False) -> Optional[Record]:
    """Returns a copy of the update with the completion's record, or None if there is no record.

    :param untyped: whether only the name in the payload says which class the record belongs to
    """
    payload = replies.payload(done.payload)
    if payload is None:
        return None
    if _is_own_json(update, payload):
        whole = _load_json(update, payload)
    else:
        whole = _load_record(update, payload, untyped)
    whole.generation = done.generation
    whole._claim_token = done.token or 0
    return whole


def _load_record(update: Record, payload: bytes, untyped: bool) -> Record:
    try:
        name, state = update.decode(payload)
        kind = update._kind()
        known = frozenset(state)
        if untyped and not kind.has_codec and not kind.is_named(name):
            raise NotMineError(f"it is a record of the class {name}")

        if not kind.has_codec or known != kind.fields:  # a custom encoding may be slow
            known = field_names(update)
        if state.keys() == known:
            return update._clone_with(state)
        unknown = _unknown(update, state, known)
        whole = update._clone_with(state, missing=known - state.keys() - IDENTITY)
    except (NotMineError, ReentrantCallError, UnmergeableError):
        raise
    except Exception as error:
        raise PermanentError(f"the record cannot be decoded: {describe(error)}") from error

    if unknown:
        raise UnknownFieldError(_unknown_field(update, unknown))
    return whole


def _load_json(update: Record, payload: bytes) -> Record:
    if update._last_written is not None and update._last_written[0] == payload:
        return update._last_written[1]._make_clone(deep=True)
    try:
        stored = json.loads(payload)
    except ValueError as error:
        raise PermanentError(f"the record cannot be decoded: {describe(error)}") from error

    whole = update._make_clone(deep=True)
    whole._reset_change()
    if isinstance(stored, dict):
        whole.__setstate__({name: stored[name] for name in ("spec", "collection", "database") if name in stored})
    update._process._session.call(whole.merge, stored)
    return whole


def field_names(update: Record) -> FrozenSet[str]:
    """Returns the fields that the update would store. Without its attributes, it returns those of its class."""
    with suppress(AttributeError, LookupError, TypeError, ValueError, RuntimeError):
        return frozenset(update.decode(update._encoded())[1] if update._kind().has_codec else update._state_names())
    return update._kind().fields or frozenset()


def drop_fields(update: Record, names: Collection[str]) -> None:
    """Implements Update._drop_fields."""
    cls = type(update)
    # A property or a custom __setstate__ keeps a field's value under another name, from which it would leak.
    hidden = {name for name in names
              if name not in vars(update) and isinstance(getattr(cls, name, property()), property)}
    for name in vars(update).keys() & names:
        if name == "doc":
            update._clear_doc()
        else:
            delattr(update, name)

    empty: State = {}
    with suppress(AttributeError):  # clear may modify an attribute in place
        empty = {name: value for name, value in (update.clear() or {}).items() if name in names}

    if hidden - empty.keys() and update._has_local_attributes():
        raise UnmergeableError(f"{update.resource_id} lacks the field {min(hidden - empty.keys())!r}: return its empty "
                               "value from clear")
    for name, value in empty.items():
        setattr(update, name, value)


def _unknown(update: Record, state: State, known: FrozenSet[str]) -> List[str]:
    """Returns the fields of a record that the update's class would not store again."""
    extra = state.keys() - known - IDENTITY - update._kind().retired
    if extra:  # the class may store some fields only if they are set
        extra -= field_names(update._clone_with(state))
    return sorted(extra)


def _is_own_json(update: Record, data: bytes) -> bool:
    """Whether a payload is JSON written by the subclass's cache method."""
    return update._writes_itself() and data.lstrip()[:1] in (b"{", b"[") and not documents.is_record(data)


def _mismatch(update: Record, theirs: str) -> EncodingError:
    return EncodingError(f"{update.resource_id} holds a record of type {theirs!r}, not {update._kind().type!r}: use "
                         "another collection, or the same phonond_type")


def _unknown_field(update: Record, names: List[str]) -> str:
    return (f"{update.resource_id} has the field {names[0]!r}, which {type(update).__name__} does not know: it needs "
            "a newer worker, or that name in retired_fields")
