"""Encodes pipelines in RESP. Without hiredis, redis-py's own encoder takes a quarter of a busy worker's CPU time."""

from typing import Any, List, Sequence

from redis.connection import Connection

# Shorter pipelines of shorter commands are left to redis-py, which avoids copying large values.
SHORTEST_PIPELINE, SHORTEST_COMMAND = 16, 256

# A socket's timeout applies to each chunk, so a chunk ends after this many bytes.
CHUNK_BYTES = 64 << 10


def pack(connection: Connection, commands: Sequence[Sequence[Any]]) -> List[bytes]:
    """Returns the same bytes as connection.pack_commands, in chunks."""
    if len(commands) < SHORTEST_PIPELINE and all(len(command) < SHORTEST_COMMAND for command in commands):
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
                words.append(bytes(encoder.encode(each)))

        packed = b"*%d\r\n%b" % (len(words), b"".join([b"$%d\r\n%b\r\n" % (len(each), each) for each in words]))
        parts.append(packed)
        size += len(packed)
        if size >= CHUNK_BYTES:
            chunks.append(b"".join(parts))
            parts = []
            size = 0
    return chunks + [b"".join(parts)] if parts else chunks
