"""redis-py's pipelines and transactions, over a Client's connections."""

from typing import Any, Dict, List, Mapping, Optional, Sequence, Tuple

import redis
from redis.client import Pipeline as RedisPipeline

from ...exceptions import NotAppliedError, UnknownOutcomeError
from ..runtime.clock import Backoff
from . import blocking
from .link import TRANSIENT, Command, Link, for_redis_py, is_reply
from .pool import Pool

# A command with the options that redis-py's method has added.
Call = Tuple[Command, Dict[str, Any]]

# Options of a call: the result of a command that need not be sent, and a reply that is binary.
EMPTY_RESPONSE, NEVER_DECODE = "EMPTY_RESPONSE", "NEVER_DECODE"

# Commands that may change a connection, which then must not return to the pool that locks and merges use.
_STATEFUL = frozenset((
    "AUTH", "CLIENT", "HELLO", "MONITOR", "MULTI", "PSUBSCRIBE", "QUIT", "READONLY", "RESET", "SELECT", "SSUBSCRIBE",
    "SUBSCRIBE", "WATCH"))


def convert(callbacks: Mapping[str, Any], call: Call, reply: Any) -> Any:
    """Converts a reply to the result of redis-py's method."""
    command, options = call
    callback = callbacks.get(command[0])
    if callback is None or isinstance(reply, Exception):
        return reply
    return callback(reply, **{name: value for name, value in options.items() if name not in ("keys", NEVER_DECODE)})


class Pipeline(RedisPipeline):  # type: ignore[misc]
    """A pipeline that is never resent. NotAppliedError and WatchError mean that none of its commands was applied."""

    watching: bool

    def __init__(self, client: Pool, *args: Any) -> None:
        self._client = client
        self._link: Optional[Link] = None  # held from the first command that is sent until reset
        self._changed = False  # whether a command may have changed the connection, other than by a plain WATCH
        super().__init__(*args)

    def reset(self) -> None:
        link, self._link = self._link, None
        if link is not None:
            if self.watching and not self._changed:
                link.pipeline([("UNWATCH",)])
            if self._changed and not link.closed:
                link.close()
            else:
                self._client.give_back(link)
        self._changed = False
        super().reset()

    def immediate_execute_command(self, *args: Any, **options: Any) -> Any:
        if EMPTY_RESPONSE in options:
            return options[EMPTY_RESPONSE]
        name = blocking.name(args)
        self._changed |= name != "WATCH" and name in _STATEFUL
        reply = self._send_watching((args, options)) if self.watching else self._send_retrying((args, options))
        if isinstance(reply, Exception):
            raise for_redis_py(reply)
        if name in ("WATCH", "UNWATCH"):
            self.watching = name == "WATCH"
        return convert(self.response_callbacks, (args, options), reply)

    def execute(self, raise_on_error: bool = True) -> List[Any]:
        calls: List[Call] = self.command_stack
        if not calls and not self.watching:
            return []

        try:
            if self.scripts:
                self.load_scripts()
            self._check_watch()
            sent = [call for call in calls if EMPTY_RESPONSE not in call[1]]
            self._changed |= any(blocking.name(command) in _STATEFUL for command, _ in sent)
            if self.transaction or self.explicit_transaction:
                replies = iter(self._transact(sent))
            else:
                replies = iter(self._pipeline(sent, raise_on_error))

            results = []
            for command, options in calls:
                if EMPTY_RESPONSE in options:
                    results.append(options[EMPTY_RESPONSE])
                else:
                    results.append(convert(self.response_callbacks, (command, options), next(replies)))

            if raise_on_error:
                self.raise_first_error(calls, results)
            return results
        finally:
            self.reset()

    def _send(self, calls: Sequence[Call], decode_all: bool = False) -> List[Any]:
        if self._link is None:
            try:
                self._link = self._client.borrow()
            except NotAppliedError as error:
                raise for_redis_py(error)
        binary = () if decode_all else {i for i, (_, options) in enumerate(calls) if NEVER_DECODE in options}
        return self._link.pipeline([command for command, _ in calls], self._client.pipeline_timeout, binary=binary)

    def _send_retrying(self, call: Call) -> Any:
        """Sends a first WATCH, or loads scripts. Both can be repeated on another node."""
        backoff = Backoff(self._client.timeout)
        while True:
            [reply] = self._send([call])
            if not isinstance(reply, TRANSIENT) or self._link is None:
                return reply
            link, self._link = self._link, None
            self._client.give_back(link)
            if not backoff.sleep():
                return _outcome(NotAppliedError, f"{call[0][0]} failed", reply)

    def _send_watching(self, call: Call) -> Any:
        self._check_watch()
        [reply] = self._send([call])
        if isinstance(reply, TRANSIENT) and not is_reply(reply):
            self._check_watch()
        return reply

    def _check_watch(self) -> None:
        """Raises WatchError if the connection that watches keys is lost."""
        if self.watching and self._link is not None and not self._link.idle():
            address = self._link.address
            self._link.close()
            self.reset()
            raise redis.WatchError(f"the connection to {address} broke while it watched keys")

    def _pipeline(self, calls: Sequence[Call], raise_on_error: bool) -> List[Any]:
        replies = self._send(calls)
        failed = [reply for reply in replies if isinstance(reply, TRANSIENT)]
        if failed and (raise_on_error or not all(map(is_reply, failed))):
            if all(isinstance(reply, NotAppliedError) for reply in replies):
                raise for_redis_py(failed[0])
            raise _outcome(UnknownOutcomeError, "the pipeline may have been applied in part or in full", failed[-1])
        return [for_redis_py(reply) if isinstance(reply, TRANSIENT) else reply for reply in replies]

    def _transact(self, calls: Sequence[Call]) -> List[Any]:
        begun, *queued, result = self._send([(("MULTI",), {}), *calls, (("EXEC",), {})], decode_all=True)
        if isinstance(result, UnknownOutcomeError):
            raise for_redis_py(result)
        if isinstance(begun, Exception):  # the commands ran outside a transaction
            self._changed = True
            raise _outcome(UnknownOutcomeError, "MULTI failed", begun) if isinstance(begun, TRANSIENT) else begun

        self.watching = False
        if isinstance(result, Exception):
            self._changed |= not isinstance(result, redis.exceptions.ExecAbortError)  # MULTI may still be open
            for reply in queued:
                if isinstance(reply, TRANSIENT):
                    raise _outcome(NotAppliedError, "the transaction was aborted", reply)
            self.raise_first_error(calls, queued)
            raise for_redis_py(result)

        if result is None:
            raise redis.WatchError("a watched key has changed")
        if len(result) != len(calls):
            self._changed = True
            raise redis.ResponseError(f"EXEC returned {len(result)} replies for {len(calls)} commands")
        return list(result)


def _outcome(kind: Any, what: str, failure: Exception) -> Exception:
    """Returns the error of an operation whose outcome differs from that of the command that failed."""
    error = kind(f"{what}: {failure}")
    error.__cause__ = failure.__cause__
    return for_redis_py(error)
