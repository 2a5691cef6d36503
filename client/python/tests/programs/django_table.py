"""Lets an aggregator write the table of a Django model, and checks that the ORM and get agree."""

import os
import sys
import uuid
from datetime import datetime, timezone

import django
import phonond
import pymysql
from django.conf import settings
from django.db import connection, models, transaction

name, engine, where, use_tz = sys.argv[1:]
pymysql.version_info = 2, 2, 1  # Django checks that of mysqlclient
pymysql.install_as_MySQLdb()
database = {
    "sqlite3": {"NAME": where, **({"TIME_ZONE": "Asia/Kolkata"} if use_tz else {})},
    "postgresql": {"NAME": "postgres", "USER": "postgres", "HOST": where},
    "mysql": {"NAME": "test", "HOST": where},
}[engine]
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends." + engine, **database}}, USE_TZ=bool(use_tz))
django.setup()


class Usage(models.Model):
    id = models.BigAutoField(primary_key=True)
    customer = models.UUIDField()
    hour = models.DateTimeField()
    calls = models.BigIntegerField(default=0)
    seen = models.DateTimeField(null=True)

    class Meta:
        app_label = "shop"
        unique_together = [("customer", "hour")]


with connection.schema_editor() as editor:
    editor.create_model(Usage)
phonond.configure(os.environ["PHONOND_NODES"].split(), db=1)

customer = uuid.uuid4()
hour = datetime(2026, 7, 1, 12, tzinfo=timezone.utc if use_tz else None)
seen = hour.replace(microsecond=5)
Usage.objects.create(customer=customer, hour=hour, calls=1, seen=hour)
with phonond.Aggregator(name, {"calls": "sum", "seen": "max"}, connect=lambda: connection, table="shop_usage",
                        key=("customer", "hour")) as usage:
    if engine != "sqlite3":  # which allows only one transaction that writes
        with transaction.atomic():
            Usage.objects.update(calls=100)
            assert usage.get((customer, hour)) == {"calls": 1, "seen": hour}
            transaction.set_rollback(True)
    assert usage.get((customer, hour)) == {"calls": 1, "seen": hour}
    usage.add((customer, hour), {"calls": 2, "seen": seen})
    assert usage.get((customer, hour)) == {"calls": 3, "seen": seen}
assert list(Usage.objects.values_list("calls", "seen")) == [(3, seen)]

with connection.schema_editor() as editor:
    editor.delete_model(Usage)
