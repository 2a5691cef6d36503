"""Acquires and releases references on command, for scripts/lab/compat/clients/references.go.

Arguments: the resource and the nodes. It replies "has" to "take" and "dropped" to "drop". It prints "last GENERATION"
for each generation that it completes, including one whose last process has died.
"""

import sys
import threading

import phonond

resource, nodes = sys.argv[1], sys.argv[2:]
phonond.configure(nodes, db=1)
printing = threading.Lock()


def say(*words):
    with printing:
        print(*words, flush=True)


def last(done):
    say("last", done.generation)


process = phonond.Process(ttl=1)
process.on_completion(resource, last)
say("ready")
for line in sys.stdin:
    if line == "take\n":
        reference = process.create_reference(resource)
        say("has")
    else:
        with reference.lock():
            reference.release(last)
        say("dropped")
