"""The exceptions of phonond.

A command that the server refuses raises redis-py's ResponseError. Other failures of the cluster are a PhononError,
which has the exception of redis-py as its cause.
"""


class PhononError(Exception):
    """The base of all exceptions of this package."""


class ConfigError(PhononError, ValueError):
    """An address or an option is invalid."""


class NotAppliedError(PhononError):
    """No node has applied the command. It may be sent again."""


class UnknownOutcomeError(PhononError):
    """The command may have been applied or not, because no reply has arrived."""


class NotAcquiredError(PhononError):
    """Others hold the lock or the permits."""


class LostError(PhononError):
    """A lock, permits or a reference were taken away, or their time is over. Others may have them now."""


class SessionLostError(LostError):
    """The session has ended, and with it all that the process held."""


class ClosedError(PhononError):
    """The process or the client was closed."""


class EncodingError(PhononError, TypeError):
    """An update has a value that its encoding would change, or a stored record cannot be read."""


class TooLargeError(PhononError, ValueError):
    """A record is larger than the nodes accept."""


class ReentrantCallError(RuntimeError):
    """A signal handler or a callback needs an update that the call it has interrupted is working on.

    It is no PhononError, and the package never catches it: it has to get through the interrupted call to the program.
    """


# The names that phonon has for them.
ArgumentError = ConfigError
AlreadyLocked = NotAcquiredError
CacheError = DisRefError = PhononError
