"""The worker's options, and the aggregator that they describe."""

import argparse
from importlib import import_module
from typing import Any, Callable, Dict

import phonond
import phonond.asyncio

parser = argparse.ArgumentParser()
parser.add_argument("-client", choices=["python", "asyncio"])
parser.add_argument("-role", choices=["work", "read", "meter"], default="work", help="read and meter answer requests")
parser.add_argument("-stores", action="store_true", help="a meter stores")
parser.add_argument("-callback", action="store_true", help="use store instead of table")
parser.add_argument("-addr", help="nodes, separated by commas")
parser.add_argument("-name", help="the aggregator")
parser.add_argument("-key", help="the key of this process's own events")
parser.add_argument("-tally", help="a file whose size counts this process's own events")
parser.add_argument("-database", help="the URL of PostgreSQL, mysql:SOCKET/NAME or sqlite:PATH")
parser.add_argument("-every", type=float, default=1, help="the interval, in seconds")
parser.add_argument("-events", type=int, default=30, help="how many events of the source to add before each flush")
options = parser.parse_args()


def connector() -> Callable[[], Any]:
    """Imports only the driver that it needs, because workers are restarted often."""
    scheme, _, path = options.database.partition(":")
    blocking = options.client == "python"
    if scheme == "mysql":
        driver = import_module("pymysql")
        socket, _, name = path.rpartition("/")
        return lambda: driver.connect(unix_socket=socket, database=name)
    if scheme == "sqlite":
        driver = import_module("sqlite3" if blocking else "aiosqlite")
        return lambda: driver.connect(path)
    if blocking:
        connect = import_module("psycopg").connect
    elif options.callback:
        connect = import_module("psycopg").AsyncConnection.connect
    else:
        connect = import_module("asyncpg").connect
    return lambda: connect(options.database)


def create(fields: Dict[str, str], **destination: Any) -> Any:
    kind = phonond.Aggregator if options.client == "python" else phonond.asyncio.Aggregator
    return kind(options.name, fields, connect=connector(), every=options.every, store_timeout=2, ttl=1,
                client=phonond.Client(options.addr.split(",")), **destination)
