"""Tests of the harness itself."""

import unittest

from .harness import reserve_ports, start_cluster


class HarnessTest(unittest.TestCase):
    def test_reserved_ports_are_not_handed_out_again(self) -> None:
        ports = []
        for _ in range(15):  # leaves most blocks to other tests
            port, claim = reserve_ports()
            self.addCleanup(claim.close)
            ports.append(port)
        self.assertCountEqual(ports, set(ports))

    def test_failed_start_reports_the_cause(self) -> None:
        with self.assertRaisesRegex(RuntimeError, "(?s)code 2.*is not REGION=NODES"):
            start_cluster("a")
