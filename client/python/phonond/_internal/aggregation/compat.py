"""What an aggregator does on old nodes."""

import logging
from typing import Optional

from ...exceptions import ConfigError
from ..transport.compat import lacks_command, lacks_option

logger = logging.getLogger("phonond")


def require_aggregators(error: Exception) -> None:
    """Up to 0.4.0: nodes lack aggregators."""
    if lacks_command(error):
        raise ConfigError(f"aggregators need phonond 0.5.0 or later on all nodes: {error}") from error


def require_get(error: Exception) -> None:
    """Up to 0.5.0: nodes lack AGG.GET."""
    if lacks_command(error):
        raise ConfigError(f"get needs phonond 0.6.0 or later on all nodes: {error}") from error


def types_error(error: Exception, typed: bool) -> Optional[ConfigError]:
    """Up to 0.5.0: nodes refuse the option TYPES, so AGG.ADD and AGG.CLAIM have it only if they need it."""
    if not typed or not lacks_option(error):
        return None
    return ConfigError(f"tuples, UUIDs, dates, times and Decimals need phonond 0.6.0 or later on all nodes: {error}")


def lacks_optional(error: Exception) -> bool:
    """Up to 0.5.0: nodes lack AGG.CHECK, AGG.INCARNATION and AGG.PEEK. Up to 0.6.0: they lack AGG.DEFER."""
    return lacks_option(error)


class UncheckedGuard:
    """Judges a guard without the cluster's verdict.

    Up to 0.5.0: nodes lack AGG.CHECK, and users created for them may not run it.
    """

    def __init__(self, name: str) -> None:
        self._name = name
        self._warned_ahead = False

    def covers(self, generation: int, oldest: int, fence: int, confirmed: bool) -> bool:
        """Like Guard.covers. confirmed says whether the claim has the sources' positions."""
        if generation > fence and confirmed and not self._warned_ahead:
            self._warned_ahead = True
            logger.warning(
                "the guard of the aggregator %s is ahead of the cluster, so its rows count as stored. Unless the "
                "cluster was recovered or restored, another cluster has written to this database, and events are being "
                "lost. The cluster can tell once all nodes are upgraded and this user may call AGG.CHECK",
                self._name)
        return generation >= oldest
