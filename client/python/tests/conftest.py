"""pytest's hooks. Its options are in pyproject.toml.

Give subTest only strings and numbers: Debian's pytest cannot send other values from a worker.
"""

from typing import List

import pytest

# The timeout of an exhaustive test, in seconds. It is within the limit that "make clients" sets for the whole suite.
EXHAUSTIVE_TIMEOUT = 1500


def pytest_collection_modifyitems(items: List[pytest.Item]) -> None:
    """Starts with the exhaustive tests, so that each gets a worker, and none is left to run alone at the end."""
    items.sort(key=lambda item: item.get_closest_marker("exhaustive") is None)
    for item in items:
        if item.get_closest_marker("exhaustive"):
            item.add_marker(pytest.mark.timeout(EXHAUSTIVE_TIMEOUT))
