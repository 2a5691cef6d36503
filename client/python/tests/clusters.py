"""Clusters that one test has to itself, and phononctl."""

import re
import shlex
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any

import phonond

from .harness import PHONOND, TIMEOUT, reserve_ports, until


def phononctl(address: str, *args: str) -> str:
    """Returns the output of a command that must succeed."""
    done = subprocess.run([PHONOND.with_name("phononctl"), "--addr", address, *args], stdin=subprocess.DEVNULL,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=TIMEOUT)
    assert done.returncode == 0, f"phononctl {args} has failed: {done.stdout}"
    return done.stdout


def follow_advice(address: str, error: BaseException) -> None:
    """Runs the first command that an error names."""
    command = re.search(r'"phononctl ([^"]*)"', str(error))
    assert command, f"the error names no command: {error}"
    phononctl(address, *shlex.split(command[1]), "--yes")


class OwnCluster:
    """A new cluster of one node. Unlike those of "phonond dev", each has an identity of its own."""

    def __init__(self, case: unittest.TestCase, dev: bool = False) -> None:
        directory = tempfile.TemporaryDirectory()
        case.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)
        port, claim = reserve_ports()
        case.addCleanup(claim.close)
        self.address, peers = f"127.0.0.1:{port}", f"127.0.0.1:{port + 1000}"
        self._arguments = ["dev", "--topology", "a=1", "--port", str(port)] if dev else [
            "server", "--node", "n", "--region", "a", "--regions", f"a={peers}", "--data-dir", f"{directory.name}/data",
            "--resp-listen", self.address, "--cluster-listen", peers, "--gossip-listen", f"127.0.0.1:{port + 1567}",
            "--http-listen", "off"]
        self._case = case
        self.start()
        self.client = self.connect()

    def start(self) -> None:
        output = self.directory / "output"
        with output.open("w") as file:
            self._process = subprocess.Popen([PHONOND, *self._arguments], stdin=subprocess.DEVNULL, stdout=file,
                                             stderr=subprocess.STDOUT)
        self._case.addCleanup(self.kill)
        until(lambda: re.search("^ready", output.read_text(), re.M) or self._process.poll() is not None, "the node")
        assert self._process.poll() is None, output.read_text()

    def kill(self) -> None:
        self._process.kill()
        self._process.wait()

    def connect(self, db: int = 0, **options: Any) -> phonond.Client:
        client = phonond.Client(self.address, db=db, **options)
        self._case.addCleanup(client.close)
        return client

    def backup(self) -> str:
        path = str(self.directory / "backup")
        phononctl(self.address, "backup", path)
        return path

    def restore(self, path: str) -> None:
        phononctl(self.address, "restore", path)
