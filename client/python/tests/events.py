"""Test fixtures: updates that count events, and a fake store."""

import uuid
from collections import Counter
from typing import Any, Dict, List, Tuple

import phonond
from phonond._internal.transport.replies import mapping

from .faults import CommandProxy
from .harness import Case, nodes

# The collection, _id, generation and doc of each call of execute.
executed: List[Tuple[str, Any, int, Any]] = []


class Events(phonond.Update):
    def merge(self, other: Any) -> None:
        for name, n in other.doc.items():
            self.doc[name] = self.doc.get(name, 0) + n

    def execute(self) -> None:
        executed.append((self.collection, self._id, self.generation, self.doc))


class PickledEvents(Events):
    pickled = True


class EventsCase(Case):
    def event(self, process: Any, name: Any = "n", kind: Any = Events, _id: Any = "x", **options: Any) -> Any:
        return kind(process, _id, collection=self.name, doc=options.pop("doc", {name: 1}), **options)

    def kind(self, **attributes: Any) -> Any:
        """Returns a subclass of Events with a record type of its own, so that no other test takes its records over."""
        return type("Events", (Events,), {"phonond_type": f"{uuid.uuid4().hex}.Events", **attributes})

    def untyped(self, kind: Any) -> Any:
        """Has a class write records without a type, as other clients and old releases do."""
        kind._kind().type_option = ()
        return kind

    def orphan(self, kind: Any, _id: Any) -> None:
        """Leaves a record that is ready and has no executor."""
        update = self.event(self.process(), kind=kind, _id=_id)
        session = self.client.execute("SESSION.OPEN", 60000)
        self.client.execute("REF.ACQUIRE", update.resource_id, session, "SESSION", session)
        self.client.execute("REF.MERGE", update.resource_id, session, "", update.encode(),
                            "TYPE", "py:" + kind.phonond_type, "NOCLAIM")

    def records(self, _id: Any = "x") -> List[Dict[str, Any]]:
        return [mapping(row) for row in self.client.execute("REF.INSPECT", self.resource(_id))]

    def docs(self) -> List[Any]:
        return [doc for collection, _, _, doc in executed if collection == self.name]

    def stored(self) -> Dict[Any, int]:
        """Returns the totals of a store that deduplicates by generation, as the manual recommends."""
        total: "Counter[Any]" = Counter()
        for doc in {(_id, number): doc for name, _id, number, doc in executed if name == self.name}.values():
            total.update(doc)
        return dict(total)

    def resource(self, _id: Any = "x") -> str:
        return f"phonon_Update.{self.name}.{_id}"

    def info(self, resource: str) -> Dict[bytes, Any]:
        reply = self.client.execute("REF.INFO", resource)
        return dict(zip(reply[::2], reply[1::2]))

    def assert_nothing_left(self, _id: Any = "x", note: str = "") -> None:
        info = self.info(self.resource(_id))
        self.assertEqual((info[b"count"], info[b"completions"]), (0, []), note)
        self.assertIsNone(self.client.execute("GET", self.resource(_id)), note)

    def proxied(self, timeout: float = 15, decode_responses: bool = False, **options: Any) -> Tuple[CommandProxy, Any]:
        """Returns a proxy and a process that connects through it."""
        proxy = CommandProxy(nodes()[0])
        self.addCleanup(proxy.close)
        client = phonond.Client(proxy.address, db=1, timeout=timeout, decode_responses=decode_responses, **self.login)
        self.addCleanup(client.close)
        return proxy, self.process(client=client, **options)

    def end_session_of(self, process: Any) -> None:
        """Simulates the expiry of a process's session."""
        self.client.execute("SESSION.CLOSE", process._session.lease().id)
