"""Fault injection: a RESP-aware proxy, a round-trip counter, and simulated signal handlers."""

import os
import socket
import sys
import threading
from contextlib import contextmanager, suppress
from types import FrameType
from typing import Any, BinaryIO, Callable, Dict, Iterator, List, Optional, Set, Tuple
from unittest import mock

import redis

import phonond

Command = List[bytes]


class CommandProxy:
    """A proxy to a node that can drop a request or its reply, or reply with an error."""

    def __init__(self, node: str) -> None:
        host, port = node.rsplit(":", 1)
        self._target = host, int(port)
        self._listener = socket.create_server(("127.0.0.1", 0))
        self.address = "127.0.0.1:%d" % self._listener.getsockname()[1]
        self.seen: List[Command] = []
        self.errors: Dict[Tuple[bytes, ...], str] = {}  # error replies, by command and optionally its first argument
        self.unanswered: Set[bytes] = set()  # commands to discard
        self.down = False  # closes each connection at its next command
        self.replace: Dict[bytes, bytes] = {}  # substitutions applied to replies
        self._fault: Optional[Tuple[bool, Callable[[], object]]] = None
        threading.Thread(target=self._accept, daemon=True).start()

    def lose_merge(self, forward: bool, then: Callable[[], object] = lambda: None) -> None:
        """Drops the connection at the next merge, after forwarding it if forward is set, and after calling then."""
        self._fault = forward, then

    def commands(self, name: bytes) -> List[Command]:
        return [each for each in self.seen if each[0] == name]

    def close(self) -> None:
        self._listener.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=self._serve, args=(self._listener.accept()[0],), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        muted = threading.Event()
        with suppress(OSError), client, socket.create_connection(self._target) as node, client.makefile("rb") as reader:
            for each in client, node:
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self._reply, args=(node, client, muted), daemon=True).start()
            while (command := _read(reader)) and not self.down:
                self.seen.append(command)
                if command[0] in self.unanswered:
                    continue
                if error := self.errors.get(tuple(command[:2])) or self.errors.get((command[0],)):
                    command = [b"EVAL", b"return {err = ARGV[1]}", b"0", error.encode()]
                if self._fault and command[0] == b"REF.MERGE" and command[4]:
                    (forward, then), self._fault = self._fault, None
                    muted.set()
                    if forward:
                        node.sendall(_packed(command))
                    then()
                    break
                node.sendall(_packed(command))
            node.shutdown(socket.SHUT_RDWR)

    def _reply(self, node: socket.socket, client: socket.socket, muted: threading.Event) -> None:
        with suppress(OSError):
            while data := node.recv(65536):
                for old, new in self.replace.items():
                    data = data.replace(old, new)
                if not muted.is_set():
                    client.sendall(data)
            client.shutdown(socket.SHUT_RDWR)


def _read(requests: BinaryIO) -> Command:
    count = requests.readline()[1:]
    return [requests.read(int(requests.readline()[1:] or 0) + 2)[:-2] for _ in range(int(count or 0))]


def _packed(command: Command) -> bytes:
    return b"*%d\r\n" % len(command) + b"".join(b"$%d\r\n%s\r\n" % (len(each), each) for each in command)


@contextmanager
def round_trips() -> Iterator[List[None]]:
    """Yields a list that gets an element whenever this thread sends requests."""
    sent: List[None] = []
    thread, send = threading.current_thread(), redis.Connection.send_packed_command

    def counted(*args: Any, **options: Any) -> Any:
        if threading.current_thread() is thread:
            sent.append(None)
        return send(*args, **options)
    with mock.patch.object(redis.Connection, "send_packed_command", counted):
        yield sent


class Interrupter:
    """Simulates a signal handler that interrupts the package's code, at a different place in each run.

    The places are lines, or bytecode instructions if PHONOND_EVERY_INSTRUCTION is set.
    """

    def __init__(self, handler: Callable[[], object]) -> None:
        self._handler = handler
        self._event = "opcode" if os.environ.get("PHONOND_EVERY_INSTRUCTION") else "line"
        self._package = os.path.dirname(phonond.__file__)
        self.places: Set[Tuple[Any, int]] = set()
        self.place = ""  # where the last run was interrupted; empty once every place is covered

    def run(self, work: Callable[[], object]) -> None:
        self.place = ""
        trace = self._trace  # CPython 3.11 drops its reference when the function raises, possibly while still using it
        sys.settrace(trace)
        try:
            work()
        finally:
            sys.settrace(None)

    def _trace(self, frame: FrameType, event: str, _: object) -> Any:
        if self.place or not frame.f_code.co_filename.startswith(self._package):
            return None
        frame.f_trace_opcodes = True
        if event == self._event and (frame.f_code, frame.f_lasti) not in self.places:
            self.places.add((frame.f_code, frame.f_lasti))
            self.place = f"{frame.f_code.co_filename}:{frame.f_lineno}"
            self._handler()
        return self._trace
