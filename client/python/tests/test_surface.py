"""Tests what dir, help and an editor show, and that the names which they omit still work."""

import ast
import inspect
import pydoc
import re
import unittest
from typing import Any, Dict, Set
from unittest import mock

import jedi
import redis

import phonond
import phonond.asyncio

from .harness import CHECKOUT, PACKAGE, Case, nodes

# The attributes that 0.6.0 shows, although no user calls them.
INTERNAL = {
    "Client": "attempts borrow check_key check_size connect dedicate give_back has_merge leave link patience "
              "persist_all pipeline_timeout",
    "Lock": "get refused",
    "Reference": "held missing over prepared session take",
}


def public(value: object) -> Set[str]:
    return {name for name in dir(value) if not name.startswith("_")}


def completions(expression: str) -> Set[str]:
    script = jedi.Script(f"import phonond\n{expression}.", project=jedi.Project(PACKAGE),
                         environment=jedi.InterpreterEnvironment())
    return {each.name for each in script.complete()}


def stubs() -> Dict[str, ast.arguments]:
    tree = ast.parse((PACKAGE / "phonond/_internal/transport/methods.pyi").read_text())
    return {node.name: node.args for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)}


class SurfaceTest(Case):
    def test_no_attribute_hides_a_method_of_redis_py(self) -> None:
        methods = {name for name in public(redis.Redis) if inspect.isroutine(getattr(redis.Redis, name))}
        self.assertGreater(len(methods), 300)
        self.client.ping()
        ours = {name for name in methods if getattr(self.client, name) != getattr(self.client._commands, name)}
        self.assertEqual(ours, {"client", "close", "from_url", "persist"})  # only phonon's client has another meaning

    def test_persist_removes_the_ttl(self) -> None:
        for key in self.name, "time":
            self.addCleanup(self.client.delete, key)
            self.client.set(key, 1, ex=1000)
            self.assertIs(self.client.persist(key), True)
            self.assertEqual(self.client.ttl(key), -1)
            self.assertIs(self.client.persist(name=key), False)

    def test_persist_still_sends_a_command_with_arguments(self) -> None:
        self.assertEqual(self.client.persist("ECHO", "text"), b"text")
        self.assertEqual(self.client.persist("PING", within=60), b"PONG")

    def test_subclass_overrides_released_methods_and_chooses_its_metaclass(self) -> None:
        class Own(phonond.Client, metaclass=type("Singleton", (type,), {})):
            def connect(self, *args: Any) -> Any:
                self.last = super().connect(*args)
                return self.last

        with Own(nodes()) as client:
            client.client.ping()
            self.assertIn(str(client.last.address), nodes())

    def test_mocks_accept_released_calls(self) -> None:
        process = mock.create_autospec(phonond.Process)(30, "host", heartbeat_interval=1)
        process.lock("a", block=False)
        process.lock.assert_called_once()
        client = mock.MagicMock(spec=phonond.Client)
        self.assertIs(phonond.Process(client).client, client)

    def test_internals_are_reachable_but_not_shown(self) -> None:
        process = self.process()
        for each in self.client, process.lock(self.name), process.reference(self.name):
            cls = type(each)
            completed = completions(f"phonond.{cls.__name__}()")
            self.assertIn("__enter__", completed)
            for name in INTERNAL[cls.__name__].split():
                self.assertTrue(hasattr(each, name), name)
                self.assertNotIn(name, public(each) | public(cls) | completed)
        self.assertEqual(public(self.client) - public(redis.Redis), {"db", "execute", "timeout"})
        self.assertEqual(public(phonond), {*phonond.__all__, "exceptions"})
        self.assertEqual(public(phonond.asyncio), set(phonond.asyncio.__all__))

    def test_released_attributes_of_a_client_can_be_set_and_patched(self) -> None:
        self.client.patience, self.client.timeout = 70, 80
        self.assertEqual((self.client.reply_timeout, self.client.timeout), (70, 80))
        with mock.patch.object(self.client, "borrow", side_effect=ZeroDivisionError):
            self.assertRaises(ZeroDivisionError, self.client.ping)
        self.assertTrue(self.client.ping())

    def test_help_omits_phonons_arguments(self) -> None:
        for each, shown, omitted in (
            (phonond.configure, "region", "shard"), (phonond.Process, "on_lost", "heartbeat_interval"),
            (phonond.asyncio.Process, "on_lost", "hosts"), (phonond.Update, "collection", "database:"),
        ):
            text = pydoc.render_doc(each)
            self.assertIn(shown, text)
            self.assertNotIn(omitted, text)

    def test_every_command_of_the_server_is_completed(self) -> None:
        rows = re.findall(r"^\| `([A-Z_]+)[^`]*` \| \d", (CHECKOUT / "docs/reference/commands.md").read_text(), re.M)
        commands = {name.lower() for name in rows} & public(redis.commands.CoreCommands)
        self.assertGreater(len(commands), 150)
        self.assertEqual(commands - completions("phonond.Client()"), set())
        self.assertEqual(commands - public(self.client), set())

    @unittest.skipIf(redis.VERSION < (7,), "the stubs follow the newest redis-py: run make python-newest")
    def test_stubs_have_the_parameters_of_redis_py(self) -> None:
        for name, arguments in stubs().items():
            ours = [each.arg for each in arguments.args]
            self.assertEqual(ours, list(inspect.signature(getattr(redis.Redis, name)).parameters)[:len(ours)], name)
