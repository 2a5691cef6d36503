"""The roles counting and recording, which count keys in a table of SQLite: see mixing/worker.go."""

import sqlite3
import sys
from contextlib import closing
from typing import Any, Callable, Dict, List, Sequence

import phonond
from phonond import sqlguard

from common import options, pairs, say, say_error

INCREASE = f"INSERT INTO {options.table} (key, n) VALUES (:key, :n) ON CONFLICT (key) DO UPDATE SET n = n + excluded.n"

Commands = Dict[str, Callable[..., object]]


def connect() -> sqlite3.Connection:
    return sqlite3.connect(options.database.partition(":")[2])


def counter(client: phonond.Client) -> Commands:
    destination: Dict[str, Any] = {}
    if options.callback:
        destination = {"connect": connect, "store": lambda cursor, rows: cursor.executemany(INCREASE, rows)}
    elif options.database:
        destination = {"connect": connect, "table": options.table, "key": "key"}
    counts = phonond.Aggregator(
        options.name, {"n": "sum"}, every=options.every, ttl=options.ttl, client=client, **destination)

    def read(source: str, *lines: str) -> None:
        for position, key in pairs(list(lines)):
            counts.add(key, {"n": 1}, source=source, position=int(position))

    def log(path: str) -> None:
        for line in counts.read_log(path):
            counts.add(line.text, {"n": 1}, source=line.source, position=line.position)

    return {
        "add": lambda key: counts.add(key, {"n": 1}),
        "read": read,
        "position": lambda source: counts.position(source) or 0,
        "log": log,
        "flush": counts.flush,
        "close": counts.close,
    }


class Keys(phonond.Update):
    phonond_type = "python-keys"
    doc: Dict[str, List[str]]

    def merge(self, other: "Keys") -> None:
        self.doc["keys"] += other.doc["keys"]

    def write(self, cursor: Any) -> None:
        cursor.executemany(INCREASE, [{"key": key, "n": 1} for key in self.doc["keys"]])

    @classmethod
    def execute_batch(cls, records: Sequence["Keys"]) -> None:
        with closing(connect()) as db:
            sqlguard.store(db, records, lambda cursor, record: record.write(cursor))


def recorder(client: phonond.Client) -> Commands:
    process, cache = phonond.Process(client, ttl=options.ttl), phonond.LruCache()
    process.take_over(Keys(process, collection=options.name, doc={"keys": []}))
    return {
        "set": lambda name, key: cache.set(name, Keys(process, collection=options.name, doc={"keys": [key]})),
        "flush": cache.expire_all,
        "close": process.close,
    }


def main() -> None:
    try:
        commands = (counter if options.role == "counting" else recorder)(phonond.Client(options.addr, db=options.db))
    except phonond.PhononError as error:
        return say_error(error)
    say("ok")
    for command, *words in map(str.split, sys.stdin):
        try:
            result = commands[command](*words)
            say("ok", *([result] if command == "position" else []))
        except Exception as error:
            say_error(error, sqlite3.Error)
        if command == "close":
            return
