"""The Python client for phonond: distributed locks, reference counting, and updates that are merged exactly once.

    import phonond

    phonond.configure("redis://localhost:6379")  # or rediss://, or the client directory of phonond init
    with phonond.Process() as process, process.lock("report") as lock:
        print(lock.token)

Start with Process for locks and elections, and with Aggregator to count events in a table. The modules are:

    client       Client: connections, failover, and redis-py's methods
    connections  configure, and the default Client
    process      Process, which creates locks, semaphores, elections and references, and closes them
    lock         Lock
    semaphore    Semaphore
    election     Election
    reference    Reference: acquiring and releasing a counted reference
    completion   Completion, which a handler receives, and NotMineError, with which it declines
    update       Update: its class options, and the methods that an application overrides
    cache        LruCache: set, eviction, back pressure and expire
    model        Model, an Update with declared fields
    fields       the field types of Model, such as Sum, and how each merges
    registry     the process-wide cache of models
    sqlguard     stores the record of an Update once in PostgreSQL or SQLite
    aggregator   Aggregator: its options, add, get, read_log, flush and close
    asyncio      the asyncio versions of Process, Reference, LruCache, Aggregator and Election
    asynclock    the asyncio versions of Lock and Semaphore
    exceptions   the exception classes
    version      the package's version
"""

from . import fields, registry
from ._internal.aggregation.logs.reader import LogLine
from .aggregator import Aggregator
from .cache import LruCache
from .client import Client
from .completion import Completion
from .connections import configure
from .election import Election
from .exceptions import (
    AlreadyLocked, BackPressureError, ClosedError, ConfigError, DeadLetterError, DisRefError, EncodingError, LostError,
    MismatchError, NotAcquiredError, NotAppliedError, PartlyMergedError, PendingError, PermanentError, PhononError,
    ReentrantCallError, SessionLostError, SourceLostError, TooLargeError, UnknownOutcomeError)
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
    "ConflictFreeUpdate", "DeadLetterError", "DisRefError", "Election", "EncodingError", "Lock", "LogLine",
    "LostError", "LruCache", "MismatchError", "Model", "NotAcquiredError", "NotAppliedError", "PHONON_NAMESPACE",
    "PartlyMergedError", "PendingError", "PermanentError", "PhononError", "Process", "ReentrantCallError", "Reference",
    "Semaphore", "SessionLostError", "SourceLostError", "TTL", "TooLargeError", "UnknownOutcomeError", "Update",
    "configure", "fields", "registry",
]
