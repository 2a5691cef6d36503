"""Tests that the package's imports go one way, and patch nothing. They need no cluster."""

import ast
import graphlib
import importlib
import importlib.util
import inspect
import pkgutil
import re
import sys
import threading
import unittest

from phonond._internal.runtime.claims import held_by_interrupted_call

from .harness import PACKAGE

# The packages of _internal, and the public modules that they use. Each may import only those before it.
LAYERS = [
    "exceptions", "fields", "completion", "runtime", "transport", "sessions", "jobs", "records", "reference", "updates",
    "aggregation"]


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

    def test_modules_classes_and_functions_are_what_their_sources_say(self) -> None:
        paths = modules(PACKAGE)
        for name, path in paths.items():
            module = importlib.import_module(name)
            self.assertEqual(vars(module).keys() & {"__dir__", "__getattr__"}, set(), name)
            for node in ast.parse(path.read_text()).body:
                if isinstance(node, (ast.ClassDef, ast.FunctionDef, ast.AsyncFunctionDef)):
                    value = getattr(module, node.name)
                    self.assertEqual(value.__module__, name, node.name)
                    for each in value, *vars(value).values():
                        self.assertFalse(inspect.isfunction(each) and hasattr(each, "__signature__"), each)
        self.assertCountEqual([name for name in sys.modules if name.partition(".")[0] == "phonond"], paths)

    def test_all_modules_use_one_logger(self):
        loaded = map(importlib.import_module, modules(PACKAGE))
        self.assertEqual({each.logger.name for each in loaded if hasattr(each, "logger")}, {"phonond"})
