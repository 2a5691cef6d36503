"""Tests of address parsing and failover order. They need no cluster."""

import unittest

import phonond
from phonond.nodes import Nodes, parse


class NodesTest(unittest.TestCase):
    def test_reads_addresses(self):
        for text, want in {"a": ("a", 6379), "a:1": ("a", 1), "[::1]:2": ("::1", 2), "[::1]": ("::1", 6379),
                           "::1": ("::1", 6379)}.items():
            self.assertEqual(parse(text), want)
        for text in "", ":1", "a:b":
            with self.assertRaises(phonond.ConfigError):
                parse(text)

    def test_prefers_its_region_and_leaves_nodes_that_fail(self):
        nodes = Nodes({"east": ["a", "b"], "west": ["c"]}, "west")
        self.assertEqual(nodes.order()[0].host, "c")
        nodes.failed(nodes.order()[0])
        self.assertEqual(nodes.order()[-1].host, "c")
        with self.assertRaises(phonond.ConfigError):
            Nodes({"east": ["a"]}, "north")
        self.assertEqual(Nodes({"east": "a:1"}, None).order(), [("a", 1)])
