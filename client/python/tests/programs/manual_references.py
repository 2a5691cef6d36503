"""The first example of phonon's manual, run with phonond: the last user of a record writes it.

It is ported to Python 3, and each service releases its reference after updating the record. Arguments: the resource and
the output directory.
"""

import json
import os
import sys
import threading

import phonond as phonon
from phonond.process import Process

from database import write

phonon.configure({"here": os.environ["PHONOND_NODES"].split()})
resource, directory = sys.argv[1:]
p1 = Process(ttl=2)
address_lookup_service = p1.create_reference(resource=resource)
p2 = Process(ttl=2)
email_verification_service = p2.create_reference(resource=resource)


def write_record_to_database(done):
    write(directory, done.resource, done.generation, json.loads(done.payload or "{}"))


def update_record(field):
    client = p1.client
    record = json.loads(client.execute("GET", resource) or "{}")
    record[field] = record.get(field, 0) + 1
    client.execute("SET", resource, json.dumps(record))


def work(service, field):
    try:
        with service.lock():
            update_record(field)
            print(field, service.count() >= 1)
            service.release(write_record_to_database)
    except Process.AlreadyLocked:
        print("could not acquire the lock")


p1.on_completion(resource, write_record_to_database)
print("ready")
sys.stdin.readline()
t1 = threading.Thread(target=work, args=(email_verification_service, "email"))
t2 = threading.Thread(target=work, args=(address_lookup_service, "address"))
t1.start()
t2.start()
t1.join()
t2.join()
print("done")
sys.stdin.readline()  # meanwhile, write the records of killed processes
p1.stop()
p2.stop()
