"""Tests of address parsing and failover order. They need no cluster."""

import unittest

import phonond
from phonond._internal.transport.nodes import Nodes, parse


class NodesTest(unittest.TestCase):
    def test_parse_accepts_host_port_and_ipv6(self):
        for text, want in {"a": ("a", 6379), "a:1": ("a", 1), "[::1]:2": ("::1", 2), "[::1]": ("::1", 6379),
                           "::1": ("::1", 6379)}.items():
            self.assertEqual(parse(text), want)
        for text in "", ":1", "a:b":
            with self.assertRaises(phonond.ConfigError):
                parse(text)

    def test_node_order_prefers_the_local_region_and_avoids_failed_nodes(self):
        nodes = Nodes({"east": ["a", "b"], "west": ["c"]}, "west")
        self.assertEqual(nodes.order()[0].host, "c")
        nodes.failed(nodes.order()[0])
        self.assertEqual(nodes.order()[-1].host, "c")
        with self.assertRaises(phonond.ConfigError):
            Nodes({"east": ["a"]}, "north")
        self.assertEqual(Nodes({"east": "a:1"}, None).order(), [("a", 1)])
