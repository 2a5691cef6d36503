"""Exits with an update that cannot be merged, and prints its log. Argument: the collection."""

import logging
import os
import sys

import phonond

logging.basicConfig(stream=sys.stdout, level=logging.ERROR, format="%(message)s")
phonond.configure(os.environ["PHONOND_NODES"].split(), db=1)
process, cache = phonond.Process(), phonond.LruCache()
update = phonond.Update(process, collection=sys.argv[1])
cache.set("x", update)
update.doc["unencodable"] = object()
