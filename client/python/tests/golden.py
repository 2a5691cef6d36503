"""The classes and values of the records in golden.json, which the released packages have written.

To add a release, start "phonond dev", and run this file with that release's package:

    PYTHONPATH=RELEASE/client/python python3 golden.py VERSION localhost:6379
"""

import json
import sys
from collections import Counter
from datetime import datetime, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any, Dict, List

import phonond
from phonond import fields

PATH = Path(__file__).with_suffix(".json")

# The class name and the values of each record that was executed.
stored: List[Any] = []

PLAIN = {"/café": 2, "list": [1, "é"]}
TYPED = {(7, None): Decimal("1.10"), "counter": Counter(a=1), "bytes": b"\xff",
         "times": [datetime(2020, 1, 2, 3, tzinfo=timezone.utc)]}


class Plain(phonond.Update):
    clicks = 0

    def state(self) -> Dict[str, Any]:
        return {"clicks": self.clicks}

    def merge(self, other: Any) -> None:
        self.clicks += other.clicks
        self.doc = {name: value + other.doc[name] for name, value in self.doc.items()}

    def execute(self) -> None:
        stored.append((type(self).__name__, {"doc": self.doc, "clicks": self.clicks}))


class Typed(Plain):
    pass


class Pickled(Plain):
    pickled = True


class PickledTyped(Pickled):
    pass


class Basket(phonond.Model):
    total = fields.Sum()
    tags = fields.SetAppend()

    def on_complete(self) -> None:
        stored.append(("Basket", {"total": self.total, "tags": self.tags}))


def updates(process: phonond.Process, release: str) -> Dict[str, phonond.Update]:
    """Returns an update of each class, by its name."""
    docs = {Plain: PLAIN, Pickled: PLAIN}
    if release != "0.2.1":  # it preserves no types
        docs.update({Typed: TYPED, PickledTyped: TYPED})
    found: Dict[str, phonond.Update] = {"Basket": Basket(process, id=release, total=5, tags={"a", "b"})}
    for kind, doc in docs.items():
        update = found[kind.__name__] = kind(process, _id=f"{kind.__name__}-{release}", collection="golden", doc=doc)
        update.clicks = 3
    return found


def main(release: str, node: str) -> None:
    records = json.loads(PATH.read_text()) if PATH.exists() else {}
    records[release] = {}
    with phonond.Client(node) as client, phonond.Process(client) as process:
        for name, update in updates(process, release).items():
            session = client.execute("SESSION.OPEN", 60000)
            client.execute("REF.ACQUIRE", update.resource_id, "holder", "SESSION", session)
            update.end_session()
            client.execute("REF.RELEASE", update.resource_id, "holder")
            _, _, token, _, payload, kind, _, _ = client.execute(
                "REF.CLAIM", update.resource_id, "holder", "SESSION", session)
            client.execute("REF.DONE", update.resource_id, token)
            records[release][name] = {"type": kind.decode(), "payload": payload.decode("latin1")}
    PATH.write_text(json.dumps(records, indent=1, sort_keys=True) + "\n")


if __name__ == "__main__":
    main(*sys.argv[1:])
