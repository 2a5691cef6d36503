"""Merges the changes that an application makes to an update after force_expiry has merged it."""

import copy
from typing import Any, List, Optional, Protocol, Tuple

from ...exceptions import EncodingError, NotAppliedError
from ..jobs.scheduler import reentrant
from ..records.payloads import State
from ..records.subtraction import equal, remainder
from ..runtime.claims import Claim
from ..runtime.clock import Backoff
from .delivery import Change, Delivery, Goal
from .outbox import raise_first


class Forced(Change, Protocol):
    """An Update, with what it remembers of force_expiry."""

    _delivery: Optional[Delivery]
    _remainder: Optional[Tuple[Any, State]]

    def _merged_by_force(self) -> bool: ...
    def _current_delivery(self) -> Delivery: ...


def late_changes(update: Forced) -> List[Delivery]:
    """Returns the deliveries for what was changed after force_expiry had merged the update."""
    if not update._merged_by_force():
        return []
    assert update._delivery is not None
    mutex, backoff = update._delivery.mutex, Backoff(update._delivery.outbox.session.wait_limit, 0.001, 0.05)
    claim = Claim()
    with claim.running:
        while not mutex.take(claim):  # two flushes would each merge the difference
            if mutex.taken_by_caller():
                raise reentrant()
            if not backoff.sleep():
                raise NotAppliedError(f"another thread is working on {update.resource_id}")
        return _late_changes(update)


def _late_changes(update: Forced) -> List[Delivery]:
    assert update._delivery is not None and update._delivery.snapshot is not None
    rest, merged = update._remainder or (None, update._delivery.snapshot)
    found = [] if rest is None else [rest._current_delivery()]
    current = update.__getstate__()
    if not equal(current, merged):
        if found and found[0].outcome is None:  # it must not be forgotten before it is merged
            raise_first(found[0].outbox.flush(found, Goal.MERGE))
        rest = remainder(update, merged, current, lambda each: each.__getstate__())
        if rest is None:
            raise EncodingError(f"{update.resource_id} was changed after force_expiry had merged it, and the change is "
                                "not merged: put it into a new update")
        update._remainder = rest, copy.deepcopy(current)
        found.append(rest._current_delivery())
    return found
