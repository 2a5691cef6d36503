"""The second example of phonon's manual, run with phonond: a cache of user updates.

Arguments: the collection, the output directory, and the number of updates per user.
"""

import os
import sys

import phonond as phonon
from phonond.cache import LruCache
from phonond.process import Process
from phonond.update import Update

from database import write

collection, directory, count = sys.argv[1:]
phonon.configure({"here": os.environ["PHONOND_NODES"].split()})


class UserUpdate(Update):
    def merge(self, other):
        for k, v in other.doc.items():
            self.doc[k] = self.doc.get(k, 0) + v

    def execute(self):
        write(directory, self._id, self.generation, self.doc)


user_updates = [{"user_id": f"user{i % 5}", "doc": {"views": 1}} for i in range(5 * int(count))]
lru_cache = LruCache(max_entries=3)
p = Process(ttl=2)
print("ready")
sys.stdin.readline()
for user_update in user_updates:
    lru_cache.set(user_update["user_id"], UserUpdate(process=p, collection=collection, doc=user_update["doc"]))
lru_cache.expire_all()
print("done")
sys.stdin.readline()
p.stop()
