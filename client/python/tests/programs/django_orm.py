"""Stores aggregators through Django's ORM, in PostgreSQL or SQLite, and checks the totals."""

import asyncio
import os
import sys
from typing import Any, Dict, List
from unittest import mock

import django
import phonond
import phonond.asyncio
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connection, connections, models, transaction

name, engine, where = sys.argv[1:]
database = {"NAME": where} if engine == "sqlite3" else {"NAME": "postgres", "USER": "postgres", "HOST": where}
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends." + engine, **database}})
django.setup()


class Page(models.Model):
    page = models.TextField(primary_key=True)
    n = models.PositiveIntegerField(default=0)

    class Meta:
        app_label = "shop"


errors: List[Exception] = []
committed: List[str] = []
EVENTS = [("a", {"n": 1}), ("b", {"n": 1}), ("negative", {"n": -1}), ("y", {"n": 1}), ("z", {"n": 1})]
OPTIONS: Dict[str, Any] = {"connect": lambda: connection, "on_error": errors.append, "every": 3600}


def store(_: Any, rows: List[Any]) -> None:
    for row in rows:
        with transaction.atomic():
            Page.objects.get_or_create(page=row["key"])
        transaction.on_commit(lambda key=row["key"]: committed.append(key))
        Page.objects.filter(page=row["key"]).update(n=models.F("n") + row["n"])


def store_raw(cursor: Any, rows: List[Any]) -> None:
    values = ":key, :n" if engine == "sqlite3" else "%(key)s, %(n)s"
    cursor.executemany(f"INSERT INTO shop_page VALUES ({values})", rows)
    transaction.on_commit(lambda: committed.extend(row["key"] for row in rows))


def count(**options: Any) -> None:
    with phonond.Aggregator(name, {"n": "sum"}, **{**OPTIONS, **options}) as views:
        views.add_many(EVENTS)


async def count_in_loop() -> None:
    loop = asyncio.get_running_loop()

    async def store_in_loop(cursor: Any, rows: List[Any]) -> None:
        assert asyncio.get_running_loop() is loop
        await sync_to_async(store)(cursor, rows)
    async with phonond.asyncio.Aggregator(name, {"n": "sum"}, store=store_in_loop, **OPTIONS) as views:
        await views.add_many(EVENTS)


def check() -> None:
    totals = dict(Page.objects.values_list("page", "n"))
    assert totals == dict.fromkeys("abyz", 1) and committed == list("abyz"), (totals, committed)
    assert [type(error) for error in errors] == [phonond.DeadLetterError], errors
    Page.objects.all().delete()
    errors.clear()
    committed.clear()


with connection.schema_editor() as editor:
    editor.create_model(Page)
phonond.configure(os.environ["PHONOND_NODES"].split(), db=1)

count(store=store)
check()
count(store=store_raw, connect=lambda: connections["default"])
check()
asyncio.run(count_in_loop())
check()

# Without threads, as at exit, the application's thread stores. SQLite allows only one transaction that writes.
own = connections["default"]
with mock.patch("phonond._internal.aggregation.storer.start_thread", return_value=False), transaction.atomic():
    if engine == "postgresql":
        Page.objects.create(page="undone")
    count(store=store)
    assert connections["default"] is own
    transaction.set_rollback(True)
check()
