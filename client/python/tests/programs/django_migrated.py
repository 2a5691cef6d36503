"""Stores into a table that Django's migrations have made, while requests hold their connections."""

import json
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import django
import phonond
import psycopg
from django.apps import apps
from django.conf import settings
from django.core.management import call_command
from django.db import connection
from django.db.models import F

MODELS = """
from django.db import models

class Bill(models.Model):
    tenant = models.CharField(max_length=20, unique=True)
    n = models.IntegerField(default=0)
"""


class WithCredentials(psycopg.Connection):
    @classmethod
    def connect(cls, conninfo="", **options):
        return super().connect(conninfo, **{**options, "user": "postgres"})


name, directory, database = sys.argv[1], sys.argv[2], json.loads(sys.argv[3])
if database.get("USER") == "from the pool":
    database["OPTIONS"]["pool"]["connection_class"] = WithCredentials
Path(directory, "billing").mkdir()
Path(directory, "billing", "__init__.py").touch()
Path(directory, "billing", "models.py").write_text(MODELS)
sys.path.insert(0, directory)
settings.configure(DATABASES={"default": database}, INSTALLED_APPS=["billing"], USE_TZ=True,
                   DEFAULT_AUTO_FIELD="django.db.models.AutoField")
django.setup()
call_command("makemigrations", "billing", verbosity=0)
call_command("migrate", verbosity=0)
Bill = apps.get_model("billing", "Bill")
connection.close()
phonond.configure(os.environ["PHONOND_NODES"].split(), db=1)
errors = []
options = {"connect": lambda: connection, "every": 3600, "on_error": errors.append}
together = threading.Barrier(8)


def request(_):
    together.wait()
    try:
        assert bills.get("acme") == {"n": 1}
        Bill.objects.count()
        assert bills.get("acme") == {"n": 1}
    finally:
        connection.close()


def store(_, rows):
    for row in rows:
        Bill.objects.filter(tenant=row["key"]).update(n=F("n") + row["n"])


with phonond.Aggregator(name, {"n": "sum"}, table="billing_bill", key="tenant", **options) as bills:
    bills.add("acme", {"n": 1})
    with ThreadPoolExecutor(together.parties) as threads:
        list(threads.map(request, range(together.parties)))
    Bill.objects.count()  # from here on, this thread has a place of the pool
with phonond.Aggregator(name + ".orm", {"n": "sum"}, store=store, **options) as bills:
    bills.add("acme", {"n": 2})
assert list(Bill.objects.values_list("tenant", "n")) == [("acme", 3)]
assert not errors, errors

call_command("migrate", "billing", "zero", verbosity=0)
if getattr(connection, "pool", None):
    connection.close()
    connection.close_pool()
