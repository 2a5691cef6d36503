"""Tests what dir, help and an editor show."""

import ast
import gc
import inspect
import re
import unittest
from typing import Dict, Set
from unittest import mock

import jedi
import redis

import phonond
import phonond.asyncio

from .harness import CHECKOUT, PACKAGE, TIMEOUT, Case, nodes, until


def public(value: object) -> Set[str]:
    return {name for name in dir(value) if not name.startswith("_")}


def completions(expression: str) -> Set[str]:
    script = jedi.Script(f"import phonond\n{expression}.", project=jedi.Project(PACKAGE),
                         environment=jedi.InterpreterEnvironment())
    return {each.name for each in script.complete()}


def stubs() -> Dict[str, ast.arguments]:
    tree = ast.parse((PACKAGE / "phonond/_internal/transport/methods.pyi").read_text())
    functions = [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)]
    return {node.name: node.args for node in functions if node.name != "__init__"}


class SurfaceTest(Case):
    def test_no_attribute_hides_a_method_of_redis_py(self) -> None:
        methods = {name for name in public(redis.Redis) if inspect.isroutine(getattr(redis.Redis, name))}
        self.assertGreater(len(methods), 300)
        ours = methods & {*vars(phonond.Client), *vars(self.client)}
        self.assertEqual(ours, {"client", "close", "from_url"})  # only phonon's client has another meaning
        self.assertEqual(public(phonond.Client) - public(redis.Redis), {"db", "execute", "timeout"})

    def test_session_closes_after_its_process_and_client_are_collected(self) -> None:
        process = phonond.Process(phonond.Client(nodes(), db=1), ttl=30 * TIMEOUT)
        process.lock(self.name).acquire()
        del process
        until(lambda: gc.collect() >= 0 and not self.client.exists(self.name), "the release")

    def test_asyncio_constructors_have_the_defaults_of_the_blocking_ones(self) -> None:
        for name in "Aggregator", "LruCache", "Process":
            blocking = inspect.signature(getattr(phonond, name).__init__).parameters
            for each in inspect.signature(getattr(phonond.asyncio, name).__init__).parameters.values():
                self.assertEqual(each, blocking[each.name], name)

    def test_borrowed_pool_dials_nothing(self) -> None:
        with self.assertRaises(phonond.ConfigError):
            self.client.connection_pool.make_connection()

    def test_commands_go_through_an_overridden_execute(self) -> None:
        with mock.patch.object(self.client, "execute", return_value=b"mocked"):
            self.assertEqual(self.client.get(self.name), b"mocked")

    def test_persist_removes_the_ttl(self) -> None:
        for key in self.name, "time":
            self.addCleanup(self.client.delete, key)
            self.client.set(key, 1, ex=1000)
            self.assertIs(self.client.persist(key), True)
            self.assertEqual(self.client.ttl(key), -1)
            self.assertIs(self.client.persist(name=key), False)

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
