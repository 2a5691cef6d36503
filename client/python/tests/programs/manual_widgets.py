"""The third example of phonon's manual, run with phonond: widget clicks and impressions in a database.

init_cache merges each update immediately, so nothing is lost when a process is killed. Arguments: the collection, the
database, and the number of events. It prints "sends" before each merge and "sent" after it.
"""

import os
import sqlite3
import sys

import phonond as phonon
from phonond.process import Process
from phonond.update import Update

collection, database, count = sys.argv[1:]
phonon.configure({"here": os.environ["PHONOND_NODES"].split()})


class WidgetUpdate(Update):
    def merge(self, other):
        for k, v in other.doc.items():
            if k in self.doc:
                self.doc[k] += v
            else:
                self.doc[k] = v

    def execute(self):
        where = self.spec["parent_post_id"], self.spec["target_post_id"]
        with sqlite3.connect(database, timeout=60) as db:  # one transaction
            db.execute("INSERT OR IGNORE INTO widget VALUES (?, ?, 0, 0, 0, 0)", where)
            db.execute("UPDATE widget SET impressions = impressions + ?, clicks = clicks + ?, generation = ?, "
                       "writes = writes + 1 WHERE parent = ? AND target = ? AND generation < ?",
                       (self.doc.get("impressions", 0), self.doc.get("clicks", 0), self.generation, *where,
                        self.generation))


p = Process(ttl=2)
print("ready")
sys.stdin.readline()
for i in range(int(count)):
    some_update = {"parent_post_id": 1, "target_post_id": i % 3, "event_type": "clicks" if i % 2 else "impressions"}
    pp_id = some_update.get("parent_post_id")
    tp_id = some_update.get("target_post_id")
    evt = some_update.get("event_type")
    print("sends")
    myupdate = WidgetUpdate(p, _id="{0}.{1}".format(pp_id, tp_id), collection=collection,
                            spec={"parent_post_id": pp_id, "target_post_id": tp_id}, doc={evt: 1}, init_cache=True)
    print("sent")
    myupdate.end_session()
print("done")
sys.stdin.readline()
p.stop()
