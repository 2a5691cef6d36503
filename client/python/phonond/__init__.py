"""The Python client for phonond: distributed locks, reference counting, and updates that are merged exactly once.

    import phonond

    phonond.configure({"us-east-1": ["localhost:6379"]})
    with phonond.Process() as process, process.lock("report") as lock:
        print(lock.token)
"""

from . import _compat, fields, registry
from .aggregator import Aggregator
from .cache import LruCache
from .client import Client
from .completion import Completion
from .connections import configure
from .election import Election
from .exceptions import (
    AlreadyLocked, BackPressureError, ClosedError, ConfigError, DeadLetterError, DisRefError, EncodingError, LostError,
    MismatchError, NotAcquiredError, NotAppliedError, PendingError, PermanentError, PhononError, ReentrantCallError,
    SessionLostError, SourceLostError, TooLargeError, UnknownOutcomeError)
from .lock import Lock
from .model import Model
from .process import Process
from .reference import Reference
from .semaphore import Semaphore
from .update import TTL, ConflictFreeUpdate, Update
from .version import __version__ as __version__  # noqa: F401

PHONON_NAMESPACE = "phonon"

__all__ = [
    "Aggregator", "AlreadyLocked", "BackPressureError", "Client", "ClosedError", "Completion", "ConfigError",
    "ConflictFreeUpdate", "DeadLetterError", "DisRefError", "Election", "EncodingError", "Lock", "LostError",
    "LruCache", "MismatchError", "Model", "NotAcquiredError", "NotAppliedError", "PHONON_NAMESPACE", "PendingError",
    "PermanentError", "PhononError", "Process", "ReentrantCallError", "Reference", "Semaphore", "SessionLostError",
    "SourceLostError", "TTL", "TooLargeError", "UnknownOutcomeError", "Update", "configure", "fields", "registry",
]

_compat.install()
