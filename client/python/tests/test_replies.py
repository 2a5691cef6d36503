"""Ties the words by which the package recognizes a reply to what a node sends."""

import re
import unittest

import redis

from phonond._internal.transport import replies

from .harness import CHECKOUT


def declared(path: str, name: str) -> redis.ResponseError:
    """Returns a reply that the server's source declares. Provoking it takes thousands of writes."""
    text, = re.findall(rf'\b{name} += \w+\("ERR ([^"]+)"', (CHECKOUT / path).read_text())
    return redis.ResponseError(text)


class RepliesTest(unittest.TestCase):
    def test_limits_are_recognized(self) -> None:
        self.assertTrue(replies.is_queue_full(declared("fsm/errtext/replies.go", "QueueFull")))
        self.assertTrue(replies.is_source_limit(declared("fsm/errtext/replies.go", "TooManySources")))
