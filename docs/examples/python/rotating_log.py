"""Counts the pages in a log that is rotated, by renaming or by copying and truncating. See ../README.md."""

import hashlib
import os
from typing import Any

import phonond


def count(views: phonond.Aggregator[Any], path: str) -> None:
    """Counts the new lines of a file. Each line is a timestamp and a page, so the first one identifies the file."""
    with open(path, "rb") as log:
        first = log.readline()
        if not first.endswith(b"\n"):
            return
        source = "access.log:" + hashlib.sha256(first).hexdigest()[:16]
        offset = log.seek(int(views.position(source) or 0))
        while (lines := log.readlines(1 << 20)) and os.pread(log.fileno(), len(first), 0) == first:  # not truncated
            for line in lines:
                if not line.endswith(b"\n"):
                    return  # the line is still being written
                offset += len(line)
                page = line.strip().rpartition(b" ")[2].decode(errors="replace")
                views.add(page, {"n": 1}, source=source, position=offset)
