"""A fake database with one file per record and generation."""

import json
import os


def write(directory, record, generation, content):
    """Stores a record unless this generation is already stored, as after a crash just before the acknowledgement."""
    path = os.path.join(directory, f"{record}.{generation}")
    hidden = os.path.join(directory, f".{record}.{generation}.{os.getpid()}")
    with open(hidden, "w") as file:
        json.dump(content, file)
    try:
        os.link(hidden, path)  # atomic, and fails if the file exists
    except FileExistsError:
        pass
    os.unlink(hidden)
