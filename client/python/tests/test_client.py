"""Tests of blocking commands, pipelines and subscriptions on nodes that are idle, hung or gone."""

import asyncio
import math
import os
import queue
import socket
import threading
import time
import unittest
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, Callable, List, Optional, Tuple

import redis

import phonond
import phonond.asyncio
from phonond._internal.transport import blocking

from .harness import TIMEOUT, Case, nodes, until

# The clients' reply and connect timeout, in seconds, and a silence that exceeds it.
REPLY_TIMEOUT, SILENCE = 1.0, 1.3


class Node:
    """A proxy that stands for a node that fails."""

    def __init__(self, target: str) -> None:
        host, port = target.rsplit(":", 1)
        self._target = host, int(port)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = "127.0.0.1:%d" % self._listener.getsockname()[1]
        self.hung = False  # discards all traffic
        self.greeting: Optional[bytes] = None  # if set, new connections get this and are closed
        self.lose_reply_to: Optional[bytes] = None  # disconnects instead of replying to the next request with this text
        self.replace = b"", b""  # a substitution in replies
        self.requests = b""
        self.sockets: List[socket.socket] = []
        threading.Thread(target=self._accept, daemon=True).start()

    def disconnect(self) -> None:
        for each in list(self.sockets):
            with suppress(OSError):
                each.shutdown(socket.SHUT_RDWR)

    def kill(self) -> None:
        self.greeting = b""
        self.disconnect()

    def close(self) -> None:
        self.kill()
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with suppress(OSError), client, socket.create_connection(self._target) as node:
            self.sockets.append(client)
            if self.greeting is not None:
                client.recv(65536)
                return client.sendall(self.greeting)
            doomed = threading.Event()
            threading.Thread(target=self._reply, args=(node, client, doomed), daemon=True).start()
            with suppress(OSError):
                while data := client.recv(65536):
                    if self.lose_reply_to is not None and self.lose_reply_to in data:
                        self.lose_reply_to = None
                        doomed.set()
                    self.requests += data
                    if not self.hung:
                        node.sendall(data)
            node.shutdown(socket.SHUT_RDWR)

    def _reply(self, node: socket.socket, client: socket.socket, doomed: threading.Event) -> None:
        with suppress(OSError):
            while (data := node.recv(65536)) and not doomed.is_set():
                if not self.hung:
                    client.sendall(data.replace(*self.replace))
            client.shutdown(socket.SHUT_RDWR)


def start(function: Callable[..., Any], *args: Any) -> "Future[Any]":
    future: "Future[Any]" = Future()

    def run() -> None:
        try:
            future.set_result(function(*args))
        except Exception as error:
            future.set_exception(error)
    threading.Thread(target=run, daemon=True).start()
    return future


class FailoverCase(Case):
    def connect(self, alone: bool = False, **options: Any) -> Tuple[Node, Any]:
        """Returns a node, and a client that prefers it to another."""
        node = Node(nodes()[0])
        self.addCleanup(node.close)
        client = phonond.Client({"near": [node.address], "far": [] if alone else nodes()[1:2]}, region="near", db=1,
                                **{"reply_timeout": REPLY_TIMEOUT, "connect_timeout": REPLY_TIMEOUT, **options})
        self.addCleanup(client.close)
        return node, client


class DurationTest(unittest.TestCase):
    def test_duration_is_read_from_the_arguments(self) -> None:
        for command, want in (
            (("GET", "WAIT", 5), 0),
            (("BLPOP", "a", "b", 1.5), 1.5),
            ((b"brpop", b"a", b"0"), math.inf),
            (("BLPOP a 5",), 5),
            (("BLMPOP", 7, 1, "a", "LEFT", "COUNT", 2), 7),
            (("WAIT", 1, 250), 0.25),
            (("XREAD", "STREAMS", "a", 0), 0),
            (("XREAD", b"block", "9000", "STREAMS", "BLOCK", 1), 9),
            (("LOCK.ACQUIRE", "WAIT", "me", 0, "WAIT", 0), math.inf),
            (("EVENTS", "a", "FROM", 0, "BLOCK", 500), 0.5),
            (("BLPOP", "a", "soon"), 0),
            (("BLPOP", "a", -1), 0),
            (("BLPOP", "a", "nan"), 0),
            (("BLMPOP",), 0),
        ):
            self.assertEqual(blocking.duration(command), want, command)


class BlockingTest(FailoverCase):
    def test_every_blocking_command_of_the_server_is_known(self) -> None:
        names = [name for name, _, flags, *_ in self.client.execute("COMMAND") if b"blocking" in flags]
        self.assertIn(b"blpop", names)
        self.assertEqual([name for name in names if not blocking.duration((name, 1, "WAIT", 1, "BLOCK", 1))], [])

    def test_blocking_commands_outlast_the_reply_timeout(self) -> None:
        node, client = self.connect(alone=True)
        key, cursor = self.name, self.client.execute("EVENTS", self.name, "FROM", "$")[0]
        self.client.execute("LOCK.ACQUIRE", key + "lock", "other", 60000)
        milliseconds = int(SILENCE * 1000)
        expiring = [
            start(client.blpop, key, SILENCE), start(client.bzpopmin, key, SILENCE),
            start(client.brpoplpush, key, key, SILENCE), start(client.xread, {key: "$"}, 1, milliseconds),
            start(client.execute, "LOCK.ACQUIRE", key + "lock", "me", 1000, "WAIT", milliseconds),
            start(lambda: client.execute("EVENTS", key, "FROM", cursor, "BLOCK", milliseconds)[1]),
            start(lambda: client.pipeline(False).get(key).blpop(key, SILENCE).execute()[1]),
            start(asyncio.run, phonond.asyncio.call(client.blpop, key, SILENCE))]
        endless = start(client.blpop, key + "list", 0)
        self.assertEqual([bool(each.result(TIMEOUT)) for each in expiring], [False] * len(expiring))
        self.client.rpush(key + "list", "late")
        self.assertEqual(endless.result(TIMEOUT)[1], b"late")

    def test_hung_node_ends_an_endless_wait(self) -> None:
        node, client = self.connect()
        waiting = start(client.blpop, self.name, 0)
        until(lambda: b"BLPOP" in node.requests)
        node.hung = True
        self.assertRaisesRegex(phonond.UnknownOutcomeError, "PING", waiting.result, TIMEOUT)
        self.assertTrue(client.ping())

    def test_node_that_refuses_more_clients_is_not_hung(self) -> None:
        node, client = self.connect()
        client.ping()
        node.greeting = b"-ERR max number of clients reached\r\n"
        self.assertIsNone(client.blpop(self.name, SILENCE))
        self.assertGreater(len(node.sockets), 1)

    def test_close_ends_an_endless_wait(self) -> None:
        node, client = self.connect()
        waiting = start(client.blpop, self.name, 0)
        until(lambda: b"BLPOP" in node.requests)
        client.close()
        self.assertRaises(phonond.UnknownOutcomeError, waiting.result, TIMEOUT)


class PipelineTest(FailoverCase):
    def test_results_and_errors_are_those_of_redis_py(self) -> None:
        host, port = nodes()[0].rsplit(":", 1)
        plain, key = redis.Redis(host, int(port), db=1, decode_responses=True), self.name
        self.addCleanup(plain.connection_pool.disconnect)

        def outcomes(client: Any) -> List[Any]:
            found, script = [], client.register_script("return ARGV[1] -- " + self.name)
            for transaction in True, False:
                for raises in True, False:
                    for last in ("PING",), ("LPUSH", key, 1), ("NO.SUCH.COMMAND",):
                        pipeline = client.pipeline(transaction).set(key, "é").get(key).hgetall(key + "h")
                        script(args=["x"], client=pipeline)
                        try:
                            found.append(repr(pipeline.execute_command(*last).mget([]).execute(raises)))
                        except redis.ResponseError as error:
                            found.append(repr(error))
                        found.append(len(pipeline))
            return [*found, client.pipeline().execute(), client.mget([]), client.dump(key),
                    client.pipeline(False).dump(key).get(key).execute()]
        self.assertEqual(outcomes(self.connect(decode_responses=True)[1]), outcomes(plain))

    def test_pipeline_moves_to_another_node(self) -> None:
        for transaction in True, False:
            node, client = self.connect()
            pipeline = client.pipeline(transaction)
            self.assertEqual(pipeline.set(self.name, 1).execute(), [True])
            node.kill()
            self.assertEqual(pipeline.incr(self.name).execute(), [2])

    def test_hung_node_costs_one_pipeline(self) -> None:
        node, client = self.connect()
        client.pipeline().ping().execute()
        node.hung = True
        self.assertRaises(phonond.UnknownOutcomeError, client.pipeline().incr(self.name).execute)
        self.assertEqual(client.pipeline().incr(self.name).execute(), [1])

    def test_lost_reply_is_an_unknown_outcome_and_is_not_resent(self) -> None:
        for n, (transaction, raises) in enumerate(((True, True), (False, True), (False, False)), 1):
            node, client = self.connect(retry_on_timeout=True)
            node.lose_reply_to = b"INCR"
            with self.assertRaises(phonond.UnknownOutcomeError) as caught:
                client.pipeline(transaction).incr(self.name).execute(raises)
            self.assertIsInstance(caught.exception, redis.ConnectionError)
            until(lambda: self.client.get(self.name) == b"%d" % n)

    def test_no_node_means_not_applied(self) -> None:
        node, client = self.connect(alone=True)
        node.kill()
        with self.assertRaises(phonond.NotAppliedError) as caught:
            client.pipeline().incr(self.name).execute()
        self.assertIsInstance(caught.exception, redis.ConnectionError)

    def test_pipeline_is_not_applied_only_if_no_command_is(self) -> None:
        node, client = self.connect(alone=True)
        node.replace = b"$4\r\ndown\r\n", b"-CLUSTERDOWN no quorum\r\n"
        self.assertRaises(phonond.NotAppliedError, client.pipeline(False).echo("down").echo("down").execute)
        self.assertRaises(phonond.UnknownOutcomeError, client.pipeline(False).echo("down").incr(self.name).execute)
        refused, count = client.pipeline(False).echo("down").incr(self.name).execute(raise_on_error=False)
        self.assertIsInstance(refused, phonond.NotAppliedError)
        self.assertIsInstance(refused, redis.ResponseError)
        self.assertEqual(count, 2)

    def increment(self, client: Any, between: Callable[[int], object] = lambda attempt: None) -> List[int]:
        """Increments the key in a WATCH loop, and returns the values that the attempts read."""
        read: List[int] = []

        def attempt(pipeline: Any) -> None:
            read.append(int(pipeline.get(self.name) or 0))
            between(len(read))
            pipeline.multi()
            pipeline.set(self.name, read[-1] + 1)
        client.transaction(attempt, self.name)
        return read

    def test_transaction_repeats_after_a_conflict(self) -> None:
        self.assertEqual(self.increment(self.connect()[1], lambda n: n == 1 and self.client.set(self.name, 5)), [0, 5])
        self.assertEqual(self.client.get(self.name), b"6")

    def test_transaction_moves_to_another_node_before_exec(self) -> None:
        for n, command in enumerate((b"WATCH", b"GET")):
            node, client = self.connect()
            node.lose_reply_to = command
            self.assertEqual(self.increment(client), [n])
        node, client = self.connect()
        self.assertEqual(self.increment(client, lambda _: node.kill()), [2, 2])
        self.assertEqual(self.client.get(self.name), b"3")

    def test_transaction_does_not_repeat_after_a_lost_exec(self) -> None:
        node, client = self.connect()
        node.lose_reply_to = b"EXEC"
        self.assertRaises(phonond.UnknownOutcomeError, self.increment, client)
        self.assertEqual(node.requests.count(b"EXEC"), 1)

    def test_pipeline_leaves_no_state_in_the_pool(self) -> None:
        client = self.connect()[1]
        with client.pipeline() as pipeline:
            pipeline.watch(self.name)
        self.client.set(self.name, 1)
        self.assertEqual(client.pipeline().get(self.name).execute(), [b"1"])
        self.assertEqual(client.pipeline(False).select(2).get(self.name).execute(), [True, None])
        self.assertEqual(client.get(self.name), b"1")


class SubscriptionTest(FailoverCase):
    def listen(self, subscription: Any) -> Tuple[Callable[[], Tuple[str, Any]], "Future[Any]"]:
        """Listens in a thread. Returns a function that returns the next message, and the thread's result."""
        messages: "queue.Queue[Any]" = queue.Queue()
        done = start(lambda: [messages.put((each["type"], each["data"])) for each in subscription.listen()])
        done.add_done_callback(lambda _: messages.put(("end", done.exception())))
        return lambda: messages.get(timeout=TIMEOUT), done

    def test_listen_and_monitor_survive_idleness(self) -> None:
        client = self.connect(alone=True)[1]
        with client.pubsub() as subscription, client.monitor() as monitor:
            subscription.subscribe(self.name)
            message, _ = self.listen(subscription)
            seen = start(lambda: next(each for each in monitor.listen() if self.name + "seen" in each["command"]))
            self.assertEqual(message(), ("subscribe", 1))
            time.sleep(SILENCE)
            client.publish(self.name, "late")
            self.assertEqual(message(), ("message", b"late"))
            client.get(self.name + "seen")
            self.assertEqual(seen.result(TIMEOUT)["db"], 1)
        self.assertEqual(message(), ("end", None))

    def test_subscriptions_move_from_a_dead_or_hung_node(self) -> None:
        for fail in Node.kill, lambda node: setattr(node, "hung", True):
            node, client = self.connect()
            subscription, channel = client.pubsub(), b"\xff" + self.name.encode()
            subscription.subscribe(channel)
            subscription.psubscribe(self.name + "*")
            message, _ = self.listen(subscription)
            confirmations = [("subscribe", 1), ("psubscribe", 2)]
            self.assertEqual([message(), message()], confirmations)
            fail(node)
            self.assertEqual([message(), message()], confirmations)
            self.client.publish(channel, "a")
            self.client.publish(self.name, "b")
            self.assertEqual([message(), message()], [("message", b"a"), ("pmessage", b"b")])
            client.close()
            self.assertIsInstance(message()[1], phonond.ClosedError)

    def test_polling_without_a_timeout_detects_a_hung_node(self) -> None:
        node, client = self.connect()
        subscription = client.pubsub()
        subscription.subscribe(self.name)
        until(subscription.get_message)
        node.hung = True
        self.assertEqual(until(subscription.get_message)["type"], "subscribe")

    def test_lost_unsubscribe_still_ends_listen(self) -> None:
        node, client = self.connect()
        subscription = client.pubsub()
        subscription.subscribe(self.name)
        message, _ = self.listen(subscription)
        message()
        node.lose_reply_to = b"UNSUBSCRIBE"
        subscription.unsubscribe()
        self.assertEqual([message(), message()], [("unsubscribe", 0), ("end", None)])

    def test_subscription_reports_an_outage_and_resumes_after_it(self) -> None:
        node, client = self.connect(alone=True, timeout=0.2)
        subscription, got = client.pubsub(), []
        subscription.subscribe(**{self.name: got.append})
        until(subscription.get_message)
        node.kill()
        with self.assertRaises(phonond.NotAppliedError) as caught:
            subscription.get_message(timeout=TIMEOUT)
        self.assertIsInstance(caught.exception, redis.ConnectionError)
        node.greeting = None
        until(subscription.get_message)
        thread = subscription.run_in_thread(0.01, daemon=True)
        self.client.publish(self.name, "again")
        self.assertEqual(until(lambda: got)[0]["data"], b"again")
        thread.stop()
        thread.join(TIMEOUT)

    def test_forked_child_subscribes_on_its_own_connection(self) -> None:
        subscription = self.client.pubsub()
        subscription.subscribe(self.name)
        until(subscription.get_message)
        child = os.fork()
        if child == 0:
            try:
                os._exit(subscription.get_message(timeout=TIMEOUT)["type"] != "subscribe")
            finally:
                os._exit(2)
        self.assertEqual(os.waitpid(child, 0)[1], 0)
        self.client.publish(self.name, "parent")
        self.assertEqual(until(subscription.get_message)["data"], b"parent")
