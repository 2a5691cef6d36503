"""Tests that the package's imports go one way, and that released imports and pickles work. They need no cluster."""

import ast
import graphlib
import importlib
import importlib.util
import inspect
import pickle
import pkgutil
import re
import subprocess
import sys
import tempfile
import threading
import unittest
from pathlib import Path
from unittest import mock

import phonond
from phonond._internal.jobs.claiming import describe
from phonond._internal.jobs.retries import UnknownFieldError
from phonond._internal.runtime.claims import held_by_interrupted_call

from . import released
from .harness import PACKAGE, TIMEOUT

# The packages of _internal, and the public modules that they use. Each may import only those before it.
LAYERS = [
    "exceptions", "fields", "completion", "runtime", "transport", "sessions", "jobs", "records", "reference", "updates",
    "aggregation"]

# An expression for values that cross process boundaries, as the results and errors of a pool's tasks do.
VALUES = """[
    phonond.Completion("resource", 1, 2, b"payload", 3), phonond.nodes.Address("host", 1), phonond.outbox.Goal.STORE,
    phonond.LostError("text"), phonond.link._NoReplyError("text"), phonond.scheduler._UnconfirmedError("text"),
    phonond.payloads.UnmergeableError("text"), phonond.retries.UnknownFieldError("text")]"""


def modules(root):
    """Returns the path of each module of the package in a directory, by name."""
    return {".".join(path.relative_to(root).with_suffix("").parts).removesuffix(".__init__"): path
            for path in root.glob("phonond/**/*.py")}


def import_graph():
    """Returns the modules of the package that each imports, also within functions or under TYPE_CHECKING."""
    paths = modules(PACKAGE)
    graph = {}
    for name, path in paths.items():
        package = ".".join(path.parent.relative_to(PACKAGE).parts)
        imported = set()
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.Import):
                imported.update(each.name for each in node.names)
            elif isinstance(node, ast.ImportFrom):
                source = importlib.util.resolve_name("." * node.level + (node.module or ""), package)
                members = [f"{source}.{each.name}" for each in node.names]
                imported.update(each if each in paths else source for each in members)
        graph[name] = {each for each in imported if each.partition(".")[0] == "phonond"}
    return graph


def layer(module):
    return module.removeprefix("phonond.").removeprefix("_internal.").partition(".")[0]


def definitions(path):
    """Yields the names that a module defines, other than those of private functions and variables."""
    for node in ast.parse(path.read_text()).body:
        names = []
        if isinstance(node, ast.ClassDef):
            yield node.name
        elif isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)):
            names = [node.name]
        elif isinstance(node, (ast.Assign, ast.AnnAssign)):
            target = node.targets if isinstance(node, ast.Assign) else [node.target]
            names = [each.id for part in target for each in ast.walk(part) if isinstance(each, ast.Name)]
        yield from (name for name in names if not name.startswith("_"))


def python(root, program, data=b""):
    """Runs a program in a new interpreter, with the package in a directory, and returns its output."""
    return subprocess.run([sys.executable, "-c", program], cwd=root, input=data, stdout=subprocess.PIPE, check=True,
                          timeout=TIMEOUT).stdout


class LayoutTest(unittest.TestCase):
    def test_imports_have_no_cycle(self):
        graph = import_graph()
        self.assertIn("phonond._internal.updates.outbox", graph["phonond.cache"])
        self.assertEqual(set().union(*graph.values()) - graph.keys(), set(), "an alias would hide a cycle")
        graphlib.TopologicalSorter(graph).prepare()  # raises CycleError

    def test_machinery_imports_only_lower_layers(self):
        for name, imported in import_graph().items():
            if name.startswith("phonond._internal."):
                allowed = LAYERS[:LAYERS.index(layer(name)) + 1]
                self.assertEqual([each for each in imported if layer(each) not in allowed], [], name)

    def test_docstring_of_each_package_lists_its_modules(self) -> None:
        for name, path in modules(PACKAGE).items():
            if path.name == "__init__.py":
                listed = re.findall(r"^ *(\w+)  +\S", importlib.import_module(name).__doc__, re.MULTILINE)
                present = [each.name for each in pkgutil.iter_modules([str(path.parent)]) if each.name != "_internal"]
                self.assertCountEqual(listed, present, name)

    def test_lock_counts_as_held_by_an_interrupted_call_in_any_subpackage(self):
        for package, held in ("phonond", True), ("phonond._internal.updates", True), ("phonond_app", False):
            lock = threading.RLock()
            lock.acquire()
            interrupted = {"__package__": package, "handler": lambda: held_by_interrupted_call([lock])}
            self.assertEqual(eval("handler()", interrupted), held, package)


class ReleasedNamesTest(unittest.TestCase):
    def test_patches_take_effect(self):
        with mock.patch("phonond.completion.EXECUTE_TIMEOUT", 7):
            self.assertEqual(phonond.completion.Policy(print).timeout, 7)
        with mock.patch("phonond.process.default_process", side_effect=ZeroDivisionError):
            self.assertRaises(ZeroDivisionError, phonond.Reference, "resource")

    def export(self, release):
        """Returns a directory with a release's package."""
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        try:
            released.extract(release, Path(directory.name), "client/python/phonond")
        except released.MissingHistoryError as error:
            self.skipTest(str(error))
        return Path(directory.name, "client", "python")

    def test_modules_and_exports_of_every_release_can_be_imported(self):
        for release in released.COMMITS:
            root = self.export(release)
            for name in modules(root):
                if "._" not in name:
                    self.assertIs(importlib.import_module(name), eval(name))
            exported = python(root, "import phonond; print(*phonond.__all__)").decode().split()
            self.assertEqual([name for name in exported if not hasattr(phonond, name)], [])

    def test_released_module_can_be_the_first_import(self):
        python(PACKAGE, "from phonond.nodes import Address")

    def test_released_module_is_the_internal_one(self):
        self.assertIs(phonond.scheduler, phonond._internal.jobs.scheduler)

    def test_definitions_of_040_keep_their_names_in_imports_and_pickles(self):
        root = self.export("0.4.0")
        values = [getattr(importlib.import_module(module), name)
                  for module, path in modules(root).items() for name in definitions(path)]
        named = [each for each in values if inspect.isclass(each) or inspect.isfunction(each)]
        self.assertGreater(len(named), 100)

        echo = "import pickle, sys; pickle.dump(pickle.load(sys.stdin.buffer), sys.stdout.buffer)"
        self.assertEqual(pickle.loads(python(root, echo, pickle.dumps(named))), named)

    def test_pickled_values_are_exchanged_with_040(self):
        root = self.export("0.4.0")
        values = eval(VALUES)

        written = python(root, f"import phonond, pickle, sys; pickle.dump({VALUES}, sys.stdout.buffer)")
        self.assertEqual(repr(pickle.loads(written)), repr(values))

        read = python(root, "import pickle, sys; print(pickle.load(sys.stdin.buffer))", pickle.dumps(values))
        self.assertEqual(read.decode().strip(), repr(values))

    def test_error_of_a_dead_letter_names_the_released_module(self):
        self.assertEqual(describe(UnknownFieldError("text")), "phonond.retries.UnknownFieldError: text")

    def test_all_modules_use_one_logger(self):
        loaded = map(importlib.import_module, modules(PACKAGE))
        self.assertEqual({each.logger.name for each in loaded if hasattr(each, "logger")}, {"phonond"})
