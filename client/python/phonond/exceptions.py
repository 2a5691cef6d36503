"""The exceptions of phonond.

A command that the server rejects raises redis-py's ResponseError. Other cluster failures raise a PhononError with the
redis-py exception as its cause.
"""

from typing import Any


class PhononError(Exception):
    """The base of all exceptions of this package."""


class ConfigError(PhononError, ValueError):
    """An address or an option is invalid."""


class NotAppliedError(PhononError):
    """The command was not applied, and is safe to retry."""


class BackPressureError(NotAppliedError):
    """Updates arrive faster than they are merged or stored. The update was not merged: retry later."""


class UnknownOutcomeError(PhononError):
    """No reply arrived, so the command may or may not have been applied."""


class NotAcquiredError(PhononError):
    """Another client holds the lock or the permits."""


class LostError(PhononError):
    """A lock, permits or a reference expired or were revoked. Another client may hold them."""


class SessionLostError(LostError):
    """The session expired or was closed, which released everything the process held."""


class SourceLostError(LostError):
    """An aggregator's source is not where this process left it. Its unsent events were discarded: read them again."""


class ClosedError(PhononError):
    """The process or the client was closed."""


class EncodingError(PhononError, TypeError):
    """An update contains a value that its encoding cannot preserve, or a stored record cannot be decoded."""


class TooLargeError(PhononError, ValueError):
    """A record exceeds the nodes' size limit."""


class PermanentError(PhononError):
    """Raise it from execute if no retry can succeed. The record becomes a dead letter at once."""


class PendingError(PhononError):
    """The updates are merged and safe in the cluster, but a record is not stored yet. It is retried."""


class MismatchError(PendingError):
    """A database, a table or a source is not the one that the cluster knows. Nothing is stored or lost meanwhile.

    The message names both sides, and the phononctl command that resolves it. If add raises it, the event is not added.
    """


class DeadLetterError(PhononError):
    """The updates are merged, but a record is a dead letter. It stays in the cluster until an operator retries it."""


class PartlyMergedError(PhononError):
    """LruCache.pop has removed an update of which a checkpoint had merged changes. Those will be stored."""

    unmerged: Any = None  # an update with the other changes, or None


class ReentrantCallError(RuntimeError):
    """A signal handler or callback needs an update that the interrupted call is working on.

    It is not a PhononError, and this package never catches it: it must propagate to the application.
    """


# Aliases for compatibility with phonon.
ArgumentError = ConfigError
AlreadyLocked = NotAcquiredError
CacheError = DisRefError = PhononError
