"""Tests of records in which Python 2 has both the str and the unicode form of a key."""

import io
import pickle
from collections import Counter
from typing import Any

import phonond
from phonond._internal.records import pickles

from .events import EventsCase, PickledEvents

UTF8, LATIN1 = "/café".encode(), "/café".encode("latin1")


class Record:
    def __init__(self, **attributes: Any) -> None:
        vars(self).update(attributes)


class Python2Pickler(pickle._Pickler):
    """Writes bytes as Python 2 writes a str."""

    dispatch = {**pickle._Pickler.dispatch,
                bytes: lambda self, value: self.write(pickle.SHORT_BINSTRING + bytes([len(value)]) + value)}


def python2(**attributes: Any) -> bytes:
    data = io.BytesIO()
    Python2Pickler(data, 2).dump(Record(**attributes))
    return data.getvalue()


class SameName(PickledEvents):
    phonond_type = "tests.Record"  # a pickle of another class is not merged


class Visits(phonond.Update):
    def merge(self, other: Any) -> None:
        self.total += other.total
        for page, theirs in other.doc.items():
            ours = self.doc[page]
            ours["longest"] = max(ours["longest"], theirs["longest"])
            ours["from"].update(theirs["from"])


class PicklesTest(EventsCase):
    def test_both_forms_of_a_key_are_stored_as_one(self) -> None:
        update = self.event(self.process(), kind=SameName, doc={"/café": 1, "/home": 1})
        update.ref
        self.client.set(self.resource(), python2(doc={"/café": 1, UTF8: 100, "/home": 101}))
        update.end_session()
        self.assertEqual(self.docs(), [{"/café": 102, "/home": 102}])

    def test_merge_joins_the_forms_in_any_order_and_within_tuples(self) -> None:
        for doc, want in (
            ({UTF8: 1, "/café": 2}, {"/café": 3}),
            ({LATIN1: 1, "/café": 2, UTF8: 4, b"/home": 8}, {"/café": 7, "/home": 8}),
            ({LATIN1: 1, UTF8: 2}, {"/café": 3}),
            ({(UTF8, 1): 1, ("/café", 1): 2, (UTF8, 2): 4}, {("/café", 1): 3, ("/café", 2): 4}),
        ):
            self.assertEqual(pickles.loads(python2(doc=doc), PickledEvents)[1], {"doc": want})

    def test_nested_forms_follow_the_merge_of_the_class_and_change_nothing_else(self) -> None:
        doc = {UTF8: {"longest": 5, "from": Counter({UTF8: 1, "/café": 2})},
               "/café": {"longest": 3, "from": Counter({UTF8: 4})},
               "/home": {"longest": 1, "from": Counter({"/home": 8})}}
        self.assertEqual(pickles.loads(python2(doc=doc, total=15), Visits)[1], {"total": 15, "doc": {
            "/café": {"longest": 5, "from": {"/café": 7}}, "/home": {"longest": 1, "from": {"/home": 8}}}})

    def test_forms_that_merge_cannot_join_are_both_kept(self) -> None:
        class Prunes(phonond.Update):
            def merge(self, other: Any) -> None:
                self.doc = Counter()
        both = {UTF8: 1, "/café": 2}
        for kind in Prunes, Visits:
            with self.assertLogs("phonond", "WARNING"):
                self.assertEqual(pickles.loads(python2(doc=both), kind)[1], {"doc": both})
        self.assertEqual(pickles.loads(python2(doc=[both]), PickledEvents)[1], {"doc": [both]})
