"""The test harness: a cluster, subprocesses that can be killed or paused, and a proxy that can hang.

PHONOND_NODES holds the space-separated addresses of a cluster. If it is unset, the tests start one with the binary in
PHONOND, by default bin/phonond in the checkout.
"""

import atexit
import os
import queue
import random
import re
import select
import signal
import socket
import subprocess
import sys
import threading
import time
import unittest
import uuid
from pathlib import Path

import phonond

HERE = Path(__file__).parent
PACKAGE = HERE.parent
CHECKOUT = PACKAGE.parent.parent
PHONOND = Path(os.environ.get("PHONOND", CHECKOUT / "bin" / "phonond"))

# How long a test waits for an expected event, in seconds. It is generous because machines may be busy.
TIMEOUT = 120


def code_blocks(page: str, language: str = "python") -> list[str]:
    """Returns the examples on a page of the manual."""
    return re.findall(f"```{language}\n(.*?)```", (CHECKOUT / page).read_text(), re.DOTALL)


def until(condition, what="the condition"):
    """Polls condition until it returns a true value, and returns that value."""
    end = time.monotonic() + TIMEOUT
    while time.monotonic() < end:
        value = condition()
        if value:
            return value
        time.sleep(0.01)
    raise AssertionError(f"timed out waiting for {what}")


_nodes = os.environ.get("PHONOND_NODES", "").split()


def nodes():
    """Returns the addresses of the cluster."""
    if not _nodes:
        _, port = start_cluster("a=1,b=1")
        _nodes.extend(f"localhost:{port + i}" for i in range(2))
    return list(_nodes)


def start_cluster(topology):
    """Starts "phonond dev" with two nodes, and returns its process and first port."""
    port, claim = reserve_ports()
    with claim:  # a cluster that is ready holds its ports
        cluster = subprocess.Popen([PHONOND, "dev", "--topology", topology, "--port", str(port)],
                                   stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        atexit.register(cluster.kill)
        output = []
        for line in cluster.stdout:
            if line == "ready\n":
                break
            output.append(line)
        else:
            raise RuntimeError(f"phonond dev exited with code {cluster.wait()}:\n{''.join(output)}")
    threading.Thread(target=cluster.stdout.read, daemon=True).start()
    return cluster, port


def reserve_ports() -> tuple[int, socket.socket]:
    """Returns the first port of a block for "phonond dev", and a socket that reserves the block until it is closed.

    It shares its blocks with ReserveDevPorts in scripts/harness/proctest, which explains the numbers.
    """
    blocks = range(3000, 3430, 10)
    for port in random.sample(blocks, len(blocks)):
        try:
            claim = socket.create_server(("127.0.0.1", port + 9))
        except OSError:
            continue
        if all(_is_free(port + node + offset) for node in range(9) for offset in (0, 1000, 1567, 2000, 20000)):
            return port, claim
        claim.close()
    raise RuntimeError("no free ports for phonond dev")


def _is_free(port: int) -> bool:
    try:
        with socket.create_server(("127.0.0.1", port)), socket.socket(type=socket.SOCK_DGRAM) as udp:
            udp.bind(("127.0.0.1", port))
    except OSError:
        return False
    return True


class Case(unittest.TestCase):
    """A test case with clients and a unique key prefix.

    The code under test uses app, or another client with the same login. The test itself uses client, which is never
    restricted.
    """

    prefix = "test."

    def setUp(self):
        self.client = phonond.Client(nodes(), db=1)
        self.addCleanup(self.client.close)
        self.name = self.prefix + uuid.uuid4().hex
        self.login = self.create_user()
        phonond.configure(nodes(), db=1, **self.login)
        self.app = self.client
        if self.login:
            self.app = phonond.Client(nodes(), db=1, **self.login)
            self.addCleanup(self.app.close)

    def create_user(self) -> dict[str, str]:
        """Returns the options with which the code under test logs in."""
        return {}

    def process(self, **options):
        process = phonond.Process(options.pop("client", self.app), **options)
        self.addCleanup(process.close)
        return process

    def program(self, name, *args):
        program = Program(name, *args)
        self.addCleanup(program.end)
        return program


class Program:
    """A subprocess that runs a script from the programs directory and communicates by lines."""

    def __init__(self, name, *args):
        path = os.pathsep.join([str(PACKAGE), *sys.path])
        env = dict(os.environ, PYTHONPATH=path, PHONOND_NODES=" ".join(nodes()), PYTHONUNBUFFERED="1")
        self._process = subprocess.Popen([sys.executable, HERE / "programs" / (name + ".py"), *map(str, args)], env=env,
                                         stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self._lines = queue.Queue()
        self._reader = threading.Thread(target=self._read, daemon=True)
        self._reader.start()

    def _read(self):
        for line in self._process.stdout:
            self._lines.put(line.rstrip("\n"))
        self._lines.put(None)

    def line(self):
        """Returns the next line of output, or None at EOF."""
        return self._lines.get(timeout=TIMEOUT)

    def expect(self, want):
        got = self.line()
        assert got == want, f"output line = {got!r}, want {want!r}"

    def send(self, line=""):
        """Writes a line to the program's input."""
        self._process.stdin.write(line + "\n")
        self._process.stdin.flush()

    def signal(self, number):
        self._process.send_signal(number)

    def wait(self):
        return self._process.wait(timeout=TIMEOUT)

    def end(self):
        if self._process.poll() is None:
            self._process.send_signal(signal.SIGCONT)
            self._process.kill()
        self._process.wait()
        self._process.stdin.close()
        self._reader.join()
        self._process.stdout.close()


class Proxy:
    """A TCP proxy to a node. While it hangs, it accepts connections but forwards nothing."""

    def __init__(self, node):
        host, port = node.rsplit(":", 1)
        self._target = (host, int(port))
        self._hangs = threading.Event()
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = "127.0.0.1:%d" % self._listener.getsockname()[1]
        threading.Thread(target=self._accept, daemon=True).start()

    def hang(self):
        self._hangs.set()

    def resume(self):
        self._hangs.clear()

    def _accept(self):
        while True:
            try:
                conn, _ = self._listener.accept()
            except OSError:
                return
            threading.Thread(target=self._serve, args=(conn,), daemon=True).start()

    def _serve(self, client):
        with client, socket.create_connection(self._target) as server:
            while True:
                ready = select.select([client, server], [], [], 0.1)[0]
                while self._hangs.is_set():
                    time.sleep(0.01)
                for each in ready:
                    try:
                        data = each.recv(65536)
                        if not data:
                            return
                        (server if each is client else client).sendall(data)
                    except OSError:
                        return

    def close(self):
        self._listener.close()
