"""Exits without releasing its lock. Argument: the key."""

import os
import sys

import phonond

phonond.configure(os.environ["PHONOND_NODES"].split(), db=1)
process = phonond.Process()
process.lock(sys.argv[1]).acquire()
print("has")
