"""Tests that the records of every release can be taken over and merged into."""

import json
from typing import Any, Dict

from . import golden
from .harness import Case, until

RECORDS = json.loads(golden.PATH.read_text())


def expected(name: str, times: int) -> Dict[str, Any]:
    """Returns the values of a class's update, after it was merged a number of times."""
    if name == "Basket":
        return {"total": 5 * times, "tags": {"a", "b"}}
    doc = golden.TYPED if "Typed" in name else golden.PLAIN
    return {"doc": {key: value + value if times == 2 else value for key, value in doc.items()}, "clicks": 3 * times}


class GoldenTest(Case):
    def write(self, resource: str, record: Dict[str, str]) -> None:
        """Merges a record as its release did."""
        session = self.client.execute("SESSION.OPEN", 60000)
        self.client.execute("REF.ACQUIRE", resource, session, "SESSION", session)
        kind = ("TYPE", record["type"]) if record["type"] else ()
        self.client.execute("REF.MERGE", resource, session, "", record["payload"].encode("latin1"), *kind, "NOCLAIM")

    def test_records_are_taken_over(self) -> None:
        self.assertIn("0.2.1", RECORDS)
        golden.stored.clear()
        process, want = self.process(), []
        for release, records in RECORDS.items():
            for name, update in golden.updates(process, release).items():
                process.take_over(update)
                self.write(update.resource_id, records[name])
                want.append((name, expected(name, 1)))
        until(lambda: len(golden.stored) == len(want), "the takeover")
        process.close()
        self.assertCountEqual(golden.stored, want)

    def test_updates_merge_into_records(self) -> None:
        process = self.process()
        for release, records in RECORDS.items():
            for name, update in golden.updates(process, release).items():
                golden.stored.clear()
                update.ref
                self.write(update.resource_id, records[name])
                update.end_session()
                self.assertEqual(golden.stored, [(name, expected(name, 2))], release)
