"""Writes a generation under the guard, and finds the rows that the database rejects.

A row whose error is known to concern it is found by bisection with savepoints, inside the one transaction. After any
other error that may be a row's, probes find it: transactions that call store on some rows, and always roll back.
Either way, a row is set aside only if another one, the control, succeeds.
"""

import itertools
import random
from contextlib import suppress
from typing import Any, Callable, Dict, Iterator, List, Optional, Protocol, Set, Tuple

from ...exceptions import ConfigError, PermanentError
from ..runtime.clock import now
from .cluster import Cluster
from .errors import Scope, unwrapped
from .guard import Claim, Guard, GuardRows, Permit
from .rows import Page, in_key_order
from .sql import Transaction, UnexplainedError

# How many rows are tried as the control: in all, and of the claimed generation.
CONTROLS, OWN_CONTROLS = 8, 5

# How long there are no probes after some that explained nothing, in seconds. The pause doubles.
FIRST_PAUSE, LONGEST_PAUSE = 1.0, 30.0

# How long a generation must have kept failing before it is probed, in seconds, because a row may fail only for a
# moment, as when store looks up something that is about to be created. Meanwhile, close retries after each pause.
PROBE_DELAY, RETRY_PAUSE = 3.0, 0.5

# A row is at fault if it fails alone this many times, each followed by a success of the control. Once an attempt has
# found MANY_CULPRITS, chance is an unlikely cause, and fewer times suffice.
CONFIRMATIONS, BRIEF_CONFIRMATIONS = 4, 2
MANY_CULPRITS = 8

# After so many rejected rows in succession, an earlier success proves nothing: the table may have failed since.
STREAK = 8

# How often the rows of a page that have failed before are halved, while the table is at fault.
RETRY_SPLITS = 32

Rejections = List[Tuple[bytes, Exception]]


class Attempt(Protocol):
    claim: Claim
    is_last: bool  # whether the process is about to end

    def pages(self) -> Iterator[Page]: ...
    def reject(self, rejections: Rejections) -> None: ...
    def defer(self, rejections: Rejections) -> None: ...

    def renew(self) -> None:
        """Gives the next call of store its time, or raises if the attempt has been abandoned."""

    def pause(self, seconds: float) -> bool:
        """Sleeps before a retry. It returns False instead if a later attempt will retry, or if close has no time."""


class History:
    """What one process has seen of store."""

    def __init__(self, cluster: Cluster) -> None:
        self.probe_at = 0.0
        self.refused = 0  # the generation whose rows were all rejected
        self.rejected: Set[bytes] = set()  # the keys that have failed, and still wait in the cluster
        self._pause = FIRST_PAUSE
        self._cluster = cluster
        self._inside = self._outside = False
        self._failing = 0  # the generation that fails
        self._failing_since = 0.0

    def writes_outside(self) -> bool:
        """Whether a rollback cannot undo store. One that has ever used the transaction may just be skipping rows."""
        return self._outside and not self._inside

    def note_call(self, used: bool, error: Optional[Exception]) -> None:
        """A call that fails may not have reached its first statement, unless an ORM has passed on a driver's error."""
        self._inside |= used
        if self._inside or self._outside or error is not None and unwrapped(error) is error:
            return
        self._outside = True
        self._cluster.report(self.outside_error())

    def outside_error(self) -> ConfigError:
        return ConfigError(
            "store has not used its cursor. Whatever it writes in another way is outside the transaction of "
            f"{self._cluster.schema.name}, and counts again in each retry. Write through the cursor, or, for Django's "
            "ORM, let connect return Django's connection. To skip events, filter them before add")

    def note_failure(self, generation: int) -> float:
        """Returns how much longer the generation must fail before it is probed."""
        if generation != self._failing:
            self._failing = generation
            self._failing_since = now()
        return self._failing_since + PROBE_DELAY - now()

    def note_futile_probes(self) -> None:
        self.probe_at = now() + self._pause
        self._pause = min(2 * self._pause, LONGEST_PAUSE)

    def note_stored(self) -> None:
        self._failing = 0
        self.probe_at = 0.0
        self._pause = FIRST_PAUSE


class _AlreadyStored(Exception):
    """The guard covers the claimed generation."""


class _AllRejected(Exception):
    """The database has rejected every row, so nothing shows that the rows are at fault."""


class Writer:
    """The work of one attempt in the database."""

    def __init__(
        self, cluster: Cluster, guard: Guard, history: History, attempt: Attempt, transaction: Transaction,
    ) -> None:
        self._cluster = cluster
        self._guard = guard
        self._history = history
        self._attempt = attempt
        self._transaction = transaction
        self._culprits: Dict[bytes, Exception] = {}  # the rows that probes have found at fault
        self._verified = False  # whether a control has succeeded after all rows were rejected
        self._streak = STREAK  # the rows that were rejected for their own fault since the last success
        self._doubtful: Page = []  # those of them that the streak leaves without a control
        self._deferred: Set[bytes] = set()

    @property
    def _controlled(self) -> bool:
        """Whether rejected rows may be set aside. Repeating a store that writes outside would count its rows again."""
        return self._verified or self._streak < STREAK or self._history.writes_outside()

    def run(self) -> bytes:
        """Returns the sources' positions in the database, once that holds the generation."""
        try:
            self._store()
        except _AlreadyStored:
            pass
        self._guard.note_stored()
        self._history.note_stored()
        self._history.rejected = self._deferred
        return self._transaction.positions

    def _store(self) -> None:
        """Once all rows were rejected, each attempt tries only a few of them and the new rows, until one succeeds."""
        if self._history.refused != self._attempt.claim.oldest:
            try:
                return self._store_all()
            except _AllRejected:
                self._history.refused = self._attempt.claim.oldest
                self._transaction.rollback()
        first = self._first_page()[:1]
        if first and (error := self._probe(first)):
            if not self._find_control() and not self._untried_row_succeeds():
                raise error
        self._verified = True
        self._store_all()

    def _untried_row_succeeds(self) -> bool:
        self._begin()
        later = self._peek()
        with suppress(UnexplainedError):  # the next attempt's sample may find one
            for page in itertools.chain(self._attempt.pages(), [later]):
                untried = self._without_culprits([row for row in page if row[0] not in self._history.rejected])
                bisect(untried, lambda rows, _: None if self._controlled else self._write(rows))
        self._transaction.rollback()
        return self._controlled

    def _store_all(self) -> None:
        """Once the generation has kept failing, it goes on for as long as probes find further rows at fault."""
        repeated = False
        while (error := self._commit()) is not None:
            paused = now() < self._history.probe_at and not self._attempt.is_last
            if paused or self._history.writes_outside():
                raise error
            if (wait := self._history.note_failure(self._attempt.claim.oldest)) > 0:
                if not self._attempt.pause(min(wait, RETRY_PAUSE)):
                    raise error
            elif repeated and not self._find_culprits():
                self._history.note_futile_probes()
                raise error
            repeated = True

    def _begin(self) -> Tuple[GuardRows, Permit]:
        self._attempt.renew()
        claim = self._attempt.claim
        guard = self._transaction.begin()
        if guard.generation == -claim.oldest:
            raise ConfigError(
                f"generation {claim.oldest} may be partly stored: either a store has committed the transaction, as DDL "
                "does, or phonond_aggregators had an engine that cannot roll back. Remove any such commit. Then drop "
                "that generation with 'phononctl records drop', or, to store all of it, set the generation in "
                f"phonond_aggregators to {claim.oldest - 1}")
        permit = self._permit(guard)
        self._transaction.set_guard(-claim.oldest)  # until the commit has seen all rows
        return guard, permit

    def _permit(self, guard: GuardRows) -> Permit:
        permit = self._guard.permit(self._attempt.claim, guard)
        if permit is None:
            raise _AlreadyStored
        return permit

    def _commit(self) -> Optional[Exception]:
        """Stores the generation in one transaction, or returns an error that a row may have caused.

        It reads the rows only while the guard is locked, so that no other attempt is about to reject one of them.
        """
        guard, permit = self._begin()
        self._doubtful = []
        try:
            rejections: Rejections = []
            for page in self._attempt.pages():
                rejections += [(row[0], self._culprits[row[0]]) for row in page if row[0] in self._culprits]
                rejections += self._write_page(self._without_culprits(page))
                if self._controlled:
                    self._set_aside(rejections)
                    rejections = []
            self._set_aside(rejections)  # after the commit, a retry would skip them
            # The positions pass deferred rows, so the binding must hold them. And another aggregator may have stored
            # the same source meanwhile: the locks on the table's rows have waited for its commit.
            latest = guard._replace(bindings=self._transaction.bindings())
            if self._deferred or latest != guard:
                permit = self._permit(latest)
            self._transaction.commit(self._attempt.claim.fence, permit)
        except UnexplainedError as failure:
            self._transaction.rollback()
            return failure.error
        return None

    def _write_page(self, page: Page) -> Rejections:
        """Writes the rows that have failed before apart, because finding each of them again would delay the others."""
        splits = itertools.count()

        def retry(rows: Page) -> Rejections:
            error = self._write(rows) if rows else None
            if error is None:
                return []
            if len(rows) == 1 or self._transaction.scope_of(error) is Scope.TABLE and next(splits) >= RETRY_SPLITS:
                return [(row[0], error) for row in rows]
            halves = rows[:len(rows) // 2], rows[len(rows) // 2:]
            return [rejection for half in random.sample(halves, 2) for rejection in retry(half)]

        known = self._history.rejected
        failed = [row for row in page if row[0] in known] if known else []
        others = [row for row in page if row[0] not in known] if failed else page
        return bisect(others, lambda rows, _: self._write(rows)) + retry(failed)

    def _set_aside(self, rejections: Rejections) -> None:
        if not self._controlled and not all(isinstance(error, PermanentError) for _, error in rejections):
            raise _AllRejected
        if self._doubtful:  # they have failed before the control, so the table may have been mended in between
            again, keys = in_key_order(self._doubtful), {row[0] for row in self._doubtful}
            rejections = [each for each in rejections if each[0] not in keys] + self._write_page(again)
            self._doubtful = []
        waiting = {key for key, error in rejections if self._transaction.scope_of(error) is Scope.TABLE}
        self._attempt.reject([each for each in rejections if each[0] not in waiting])
        self._attempt.defer([each for each in rejections if each[0] in waiting])
        self._deferred |= waiting

    def _without_culprits(self, page: Page) -> Page:
        return in_key_order([row for row in page if row[0] not in self._culprits] if self._culprits else page)

    def _write(self, rows: Page) -> Optional[Exception]:
        self._attempt.renew()
        try:
            rejection = self._transaction.write(rows)
        except UnexplainedError as failure:
            self._history.note_call(self._transaction.used, failure.error)
            raise
        self._history.note_call(self._transaction.used, rejection)
        if rejection is None:
            self._streak = 0 if self._transaction.used else self._streak
        elif len(rows) == 1 and not isinstance(rejection, PermanentError):
            self._history.rejected.add(rows[0][0])
            if self._transaction.scope_of(rejection) is Scope.ROW:
                self._streak += 1
                self._doubtful += [] if self._controlled else rows
        return rejection

    def _find_culprits(self) -> bool:
        """Looks for rows that fail alone while a control succeeds, and returns whether it has found any."""
        control = self._find_control()
        if not control:
            return False

        def probe(rows: Page, _: str) -> Optional[Exception]:
            error = self._probe(rows)
            if error is not None and len(rows) == 1 and self._confirm(rows, control):
                self._culprits[rows[0][0]] = error
            return error

        known = len(self._culprits)
        for page in self._attempt.pages():
            bisect(self._without_culprits(page), probe)
        return len(self._culprits) > known

    def _confirm(self, row: Page, control: Page) -> bool:
        """Whether a row that has just failed alone goes on failing while the control succeeds.

        Neither an outage nor a store that fails at random is likely to do that.
        """
        for failures in range(CONFIRMATIONS if len(self._culprits) < MANY_CULPRITS else BRIEF_CONFIRMATIONS):
            if failures and self._probe(row) is None:
                return False
            if (general := self._probe(control)) is not None:
                self._history.note_futile_probes()
                raise general
        return True

    def _find_control(self) -> Page:
        """Returns one row that store writes without an error, or none."""
        for row in self._candidates():
            if self._history.writes_outside():
                break
            if self._probe([row]) is None and self._transaction.used:
                return [row]
        return []

    def _candidates(self) -> Iterator[Tuple[Any, ...]]:
        """The sample is random, so that a later attempt tries other rows."""
        page = self._first_page()
        own = random.sample(page, min(len(page), OWN_CONTROLS))
        yield from own

        failed = {row[0] for row in own}
        later = self._peek()
        random.shuffle(later)
        yield from sorted(later, key=lambda row: row[0] in failed)[:CONTROLS - len(own)]

    def _first_page(self) -> Page:
        return self._without_culprits(next((page for page in self._attempt.pages() if page), []))

    def _peek(self) -> Page:
        """Returns some rows of the open generation."""
        schema = self._cluster.schema
        return schema.from_cells(self._cluster.call("AGG.PEEK", *schema.columns))

    def _probe(self, rows: Page) -> Optional[Exception]:
        """Returns the error that a transaction with these rows would have."""
        self._begin()
        error: Optional[Exception]
        try:
            error = self._transaction.rehearse(lambda: self._write(rows))
        except UnexplainedError as failure:
            error = failure.error
        self._transaction.rollback()
        return error


def bisect(rows: Page, write: Callable[[Page, str], Optional[Exception]], path: str = "") -> Rejections:
    """Writes rows. If write returns a rejection, it halves them until it has found the rows at fault.

    :param write: also gets the path of halves that leads to its rows, such as "01"
    """
    rejection = write(rows, path) if rows else None
    if rejection is None:
        return []
    if len(rows) == 1:
        return [(rows[0][0], rejection)]
    half = len(rows) // 2
    return bisect(rows[:half], write, path + "0") + bisect(rows[half:], write, path + "1")
