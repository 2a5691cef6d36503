"""Encodes pipelines in RESP. Without hiredis, redis-py's own encoder takes a quarter of a busy worker's CPU time."""

from typing import Any, List, Sequence

from redis.connection import Connection
from redis.utils import HIREDIS_AVAILABLE

# A socket's timeout applies to each chunk, so a chunk ends after this many bytes.
CHUNK_BYTES = 64 << 10


def pack(connection: Connection, commands: Sequence[Sequence[Any]]) -> List[bytes]:
    """Returns the same bytes as connection.pack_commands, in chunks."""
    if HIREDIS_AVAILABLE:  # it is faster, and ignores the option encoding, so all commands must go through it
        return list(connection.pack_commands(commands))
    encoder = connection.encoder
    encoding = encoder.encoding
    errors = encoder.encoding_errors
    chunks: List[bytes] = []
    parts: List[bytes] = []
    size = 0
    for command in commands:
        name = command[0].encode() if isinstance(command[0], str) else command[0]
        words = name.split() if b" " in name else [name]  # redis-py writes "CONFIG GET" as one argument
        for each in command[1:]:
            kind = type(each)
            if kind is bytes:
                words.append(each)
            elif kind is str:
                words.append(each.encode(encoding, errors))
            elif kind is int:
                words.append(b"%d" % each)
            else:
                words.append(bytes(encoder.encode(each)))  # the length of a memoryview need not be in bytes

        if max(map(len, words)) >= CHUNK_BYTES:  # redis-py avoids copying large values
            chunks += [b"".join(parts), *connection.pack_command(*words)]
            parts = []
            size = 0
            continue

        packed = b"*%d\r\n%b" % (len(words), b"".join([b"$%d\r\n%b\r\n" % (len(each), each) for each in words]))
        parts.append(packed)
        size += len(packed)
        if size >= CHUNK_BYTES:
            chunks.append(b"".join(parts))
            parts = []
            size = 0
    return chunks + [b"".join(parts)] if parts else chunks
