"""Parts tracks which changes of a cached update are still to be merged, once a checkpoint has taken the first.

The application's object stays the sum of all changes, but only get and the final flush bring it up to date. So set
merges each change once, and a checkpoint never writes to an object that the application may be using. If the
application changes the object itself, the difference is one more change.

Each method returns the next state, so that one assignment records it.
"""

from typing import NamedTuple, Optional, Protocol, Tuple, TypeVar, Union

from ..records import subtraction
from ..records.payloads import Record, State

P = TypeVar("P", bound="Part")

# The content of an update: its encoding or, if its cache method writes that, its attributes.
Snapshot = Union[bytes, State]


class Part(Record, Protocol):
    """An Update, as the sum of some changes."""

    def _is_empty(self) -> bool: ...
    def _copy(self: P) -> P: ...
    def _copy_for(self, cached: P) -> P: ...
    def _plain_attributes(self) -> State: ...


class Parts(NamedTuple):
    shown: Optional[Snapshot]  # the object, as far as its changes are counted; None while it is being updated
    fresh: Optional[Part] = None  # the changes that are neither in unsent nor in unshown yet
    unsent: Optional[Part] = None  # the changes that no checkpoint has taken. It is never modified
    unshown: Optional[Part] = None  # the changes that the object lacks

    @property
    def hidden(self) -> bool:
        """Whether the object lacks changes."""
        return self.fresh is not None or self.unshown is not None

    def added(self, update: Part, change: Part) -> "Parts":
        if self.fresh is not None:
            update._process._session.call(self.fresh.refresh, change)
        elif not change._is_empty():
            fresh = change._copy_for(update)
            if not update._is_empty():  # set must reject what merge does, or no later change could be merged
                update._process._session.call(update._copy().merge, change)
            return self._replace(fresh=fresh)
        return self

    def settled(self, update: Part) -> Tuple["Parts", bool]:
        """Returns the state in which unsent has all changes, and whether it lacks one that was made to the object."""
        unsent, unshown, current, lost = self.unsent, self.unshown, snapshot(update), False
        if self.shown is not None and not subtraction.equal(self.shown, current):
            before, after = _state(update, self.shown), _state(update, current)
            if not subtraction.equal(before, after):
                difference = subtraction.remainder(update, before, after, lambda each: _state(each, snapshot(each)))
                unsent, lost = joined(unsent, difference), difference is None

        if self.fresh is not None:
            unsent = joined(unsent, self.fresh)
            if unshown is None:
                unshown = self.fresh._copy()
            else:
                update._process._session.call(unshown.merge, self.fresh._copy())
        return Parts(current, None, unsent, unshown), lost


def joined(older: Optional[P], newer: Optional[P]) -> Optional[P]:
    """Returns the sum of two changes, and modifies neither."""
    if older is None or newer is None:
        return newer if older is None else older
    both = older._copy()
    both._process._session.call(both.merge, newer._copy())
    return both


def snapshot(update: Part) -> Snapshot:
    return update._plain_attributes() if update._writes_itself() else update._encoded()


def _state(update: Part, content: Snapshot) -> State:
    return update.decode(content)[1] if isinstance(content, bytes) else content
