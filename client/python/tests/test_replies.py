"""Ties the words by which the package recognizes a reply to what a node sends."""

import re

import redis

from phonond._internal.transport import compat

from .harness import CHECKOUT, Case


def declared(path: str, name: str) -> redis.ResponseError:
    """Returns a reply that the server's source declares. Provoking it takes thousands of writes, or an old node."""
    text, = re.findall(rf'\b{name} += \w+\("ERR ([^"]+)"', (CHECKOUT / path).read_text())
    return redis.ResponseError(text)


class RepliesTest(Case):
    def test_unknown_command_and_option(self) -> None:
        command, option = self.client.persist_all([("REF.FUTURE",), ("REF.RELEASE", self.name, "owner", "FUTURE")])
        self.assertTrue(compat.lacks_command(command), command)
        self.assertTrue(compat.lacks_option(option), option)
        self.assertFalse(compat.lacks_command(option))

    def test_limits_and_unfinished_upgrade(self) -> None:
        self.assertTrue(compat.is_queue_full(declared("fsm/errtext/replies.go", "QueueFull")))
        self.assertTrue(compat.is_source_limit(declared("fsm/errtext/replies.go", "TooManySources")))
        self.assertTrue(compat.lacks_command(declared("redisproto/resp/errors.go", "ErrVersionGated")))
