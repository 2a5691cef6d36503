"""Tests that an aggregator stays with its cluster, its database and its table, and that right programs go on."""

import asyncio
import os
import shutil
import sqlite3
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Dict, List, Optional

import phonond
import phonond.asyncio
import psycopg
import pymysql
from phonond._internal.aggregation.errors import TableError

from .clusters import OwnCluster, follow_advice, phononctl
from .databases import start_mysql
from .faults import CommandProxy
from .harness import nodes, until
from .test_aggregator_table import PostgresCase, TableCase

UPSERT = "INSERT INTO counts VALUES (:key, :n) ON CONFLICT (page) DO UPDATE SET n = n + excluded.n"


class BindingCase(TableCase):
    SCHEMA = "main"

    def store(self, cursor: Any, rows: List[Dict[str, Any]]) -> None:
        cursor.executemany(UPSERT, rows)

    def own_store(self) -> Dict[str, Any]:
        return {"store": self.store, "table": None, "key": None}

    def count(self, events: int, source: Optional[str] = "log", **options: Any) -> None:
        """Runs a worker that reads its source from the start."""
        with self.table(**options) as views:
            for number in range(events):
                views.add("home", {"n": 1}, source=source, position=number if source else None)

    def refusal(self, text: str, events: int, source: Optional[str] = "log", **options: Any) -> phonond.MismatchError:
        with self.assertRaisesRegex(phonond.MismatchError, text) as raised:
            self.count(events, source, **options)
        self.assertIn(f"phononctl records resolve {self.name}", str(raised.exception))
        return raised.exception

    def create(self, table: str) -> None:
        self.sql(f"CREATE TABLE {table} (page {self.TEXT} PRIMARY KEY, n BIGINT)")

    def check_second_table_is_refused_until_it_is_adopted(self) -> None:
        self.count(10)
        self.count(15, table=self.SCHEMA + ".counts")
        self.create("blog")
        error = self.refusal("(?=.*counts)(?=.*blog)", 20, table="blog")
        self.assertEqual((self.totals(), self.sql("SELECT * FROM blog")), ({"home": 15}, []))
        follow_advice(nodes()[0], error)
        self.count(20, table="blog")
        self.assertEqual((self.totals(), self.sql("SELECT * FROM blog")), ({"home": 15}, [("home", 5)]))
        self.refusal("(?=.*counts)(?=.*blog)", 20)

    def check_renamed_aggregator_is_refused_until_it_continues_the_old_one(self) -> None:
        self.count(10)
        old, self.name = self.name, self.name + ".new"
        error = self.refusal(old + "[^.]", 15, table=self.SCHEMA + ".counts")
        self.assertEqual(self.totals(), {"home": 10})
        follow_advice(nodes()[0], error)
        self.count(15)
        self.assertEqual(self.totals(), {"home": 15})

    def check_second_cluster_is_refused_and_the_first_goes_on(self) -> None:
        other = OwnCluster(self)
        self.count(10, None)
        error = self.refusal("another cluster", 1000, None, client=other.connect(db=1))
        self.count(10, None)
        self.assertEqual(self.totals(), {"home": 20})
        follow_advice(other.address, error)
        self.count(0, client=other.connect(db=1))
        self.assertEqual(self.totals(), {"home": 1020})


class DestinationTest(BindingCase):
    def test_second_table_is_refused_until_it_is_adopted(self) -> None:
        self.check_second_table_is_refused_until_it_is_adopted()

    def test_worker_that_only_gets_and_the_asyncio_one_are_refused_too(self) -> None:
        async def add() -> None:
            views = phonond.asyncio.Aggregator(
                self.name, {"n": "sum"}, client=self.app, connect=self.connect, table="blog", key="page")
            await views.add("home", {"n": 1})
        self.count(1)
        self.assertRaises(phonond.MismatchError, self.table, table="blog", store=False)
        self.assertRaises(phonond.MismatchError, asyncio.run, add())
        self.assertIn(f"records resolve {self.name}", self.noted_refusal())
        self.count(2, table="COUNTS")
        self.assertEqual(self.totals(), {"home": 2})

    def test_store_without_a_guard_is_refused_beside_one_with_a_guard(self) -> None:
        self.count(1, **self.own_store())
        self.assertRaises(phonond.MismatchError, self.adder, store=lambda *_: None)

    def test_store_without_a_guard_stops_once_a_table_is_adopted(self) -> None:
        stored: List[Any] = []
        views = self.adder(store=lambda _, rows: stored.extend(rows), every=3600, ttl=1)
        follow_advice(nodes()[0], self.refusal("counts", 1))
        views.add("home", {"n": 1})
        self.assertRaises(phonond.MismatchError, views.close)
        self.count(0)
        self.assertEqual((stored, self.totals()), ([], {"home": 1}))

    def test_worker_that_started_during_an_outage_keeps_its_events_until_its_table_is_adopted(self) -> None:
        self.count(1, None)
        self.create("blog")
        proxy = self.proxy()
        proxy.down = True
        with self.table(table="blog", client=self.through(proxy)) as views:
            views.add("post", {"n": 1})
            proxy.down = False
            with self.assertRaises(phonond.MismatchError) as raised:
                views.flush()
            self.count(1, None)
            follow_advice(nodes()[0], raised.exception)
        self.assertEqual((self.totals(), self.sql("SELECT * FROM blog")), ({"home": 2}, [("post", 1)]))

    def test_older_cluster_is_named_as_the_cause(self) -> None:
        proxy = self.proxy()
        for reply in "ERR unknown command 'AGG.BIND'", "ERR this command can be used when all nodes have been upgraded":
            proxy.errors = {(b"AGG.BIND",): reply, (b"AGG.SOURCES",): reply}
            self.assertRaisesRegex(phonond.ConfigError, "finish the upgrade", self.table, client=self.through(proxy))
            with self.adder(client=self.through(proxy)) as views:
                self.assertRaisesRegex(phonond.ConfigError, "finish the upgrade", views.position, "log")

    def proxy(self) -> CommandProxy:
        proxy = CommandProxy(nodes()[0])
        self.addCleanup(proxy.close)
        return proxy

    def through(self, proxy: CommandProxy) -> phonond.Client:
        client = phonond.Client(proxy.address, db=1)
        self.addCleanup(client.close)
        return client


class DatabaseTest(BindingCase):
    def test_test_database_takes_no_rows_of_an_own_store(self) -> None:
        test = self.path + ".test"
        shutil.copy(self.path, test)
        self.count(10, None, **self.own_store())
        self.refusal("no guard", 500, None, connect=lambda: sqlite3.connect(test), **self.own_store())
        self.count(0, **self.own_store())
        self.assertEqual(self.totals(), {"home": 510})
        os.replace(test, self.path)
        self.assertEqual(self.totals(), {})

    def test_guard_without_a_binding_is_adopted(self) -> None:
        self.count(10)
        self.sql("DELETE FROM phonond_aggregators WHERE db < 0")
        self.count(20)
        self.assertEqual(self.totals(), {"home": 20})
        self.assertEqual(self.sql("SELECT db, name FROM phonond_aggregators WHERE db < 0"), [(-2, self.name)])

    def test_guard_without_a_binding_gets_one_from_a_worker_without_events(self) -> None:
        self.count(10)
        self.sql("DELETE FROM phonond_aggregators WHERE db < 0")
        self.count(0)
        self.refusal("another cluster", 1000, None, client=OwnCluster(self).connect(db=1))
        self.assertEqual(self.totals(), {"home": 10})


class SecondAggregatorTest(BindingCase):
    def test_guard_without_a_binding_in_another_database_of_the_cluster_counts_no_source_twice(self) -> None:
        moved = phonond.Client(nodes(), db=0)
        self.addCleanup(moved.close)
        self.count(10)
        self.sql("DELETE FROM phonond_aggregators WHERE db < 0")
        error = self.refusal("log", 15, client=moved)
        self.assertEqual(self.totals(), {"home": 10})
        follow_advice(nodes()[0], error)
        self.count(15, client=moved)
        self.assertEqual(self.totals(), {"home": 15})

    def test_renamed_aggregator_is_refused_until_it_continues_the_old_one(self) -> None:
        self.check_renamed_aggregator_is_refused_until_it_continues_the_old_one()

    def test_renamed_aggregator_with_its_own_store_is_refused_until_it_continues_the_old_one(self) -> None:
        self.count(10, **self.own_store())
        self.name += ".new"
        follow_advice(nodes()[0], self.refusal("would count twice", 15, **self.own_store()))
        self.count(15, **self.own_store())
        self.assertEqual(self.totals(), {"home": 15})

    def test_same_name_in_another_database_of_the_cluster_counts_no_source_twice(self) -> None:
        moved = phonond.Client(nodes(), db=0)
        self.addCleanup(moved.close)
        self.count(10)
        error = self.refusal("log", 15, client=moved)
        self.assertEqual(self.totals(), {"home": 10})
        follow_advice(nodes()[0], error)
        self.count(15, client=moved)
        self.assertEqual(self.totals(), {"home": 15})

    def test_get_raises_while_the_own_worker_is_refused(self) -> None:
        self.count(10)
        self.name += ".new"
        views = self.table(every=0.05)
        views.add("home", {"n": 1}, source="log", position=0)
        views.flush()
        until(lambda: self.errors, "the refusal")
        self.assertRaisesRegex(phonond.MismatchError, "would count twice", views.get, "home")
        self.assertRaises(phonond.MismatchError, views.close)

    def test_aggregator_that_is_accepted_counts_beside_the_other_for_good(self) -> None:
        self.count(10)
        names = self.name, self.name + ".second"
        self.name = names[1]
        self.refusal("--accept", 10)
        phononctl(nodes()[0], "records", "resolve", self.name, "--accept", "--yes")
        for events in 10, 15:
            for self.name in reversed(names):
                self.count(events)
        self.assertEqual(self.totals(), {"home": 30})

    def test_aggregators_may_share_a_table_or_a_source(self) -> None:
        self.create("blog")
        self.sql("ALTER TABLE counts ADD COLUMN bytes BIGINT")
        self.count(10)
        self.name += ".source"
        self.count(5, "other")
        self.name += ".table"
        self.count(10, table="blog")
        self.name += ".field"
        with self.table({"bytes": "sum"}) as views:
            views.add("home", {"bytes": 512}, source="log", position=0)
        self.assertEqual(self.sql("SELECT * FROM counts"), [("home", 15, 512)])
        self.assertEqual(self.sql("SELECT * FROM blog"), [("home", 10)])


class ClusterTest(BindingCase):
    def test_second_cluster_is_refused_and_the_first_goes_on(self) -> None:
        self.check_second_cluster_is_refused_and_the_first_goes_on()

    def test_position_and_get_raise_the_mismatch_of_the_own_worker_at_once_until_it_is_resolved(self) -> None:
        self.count(10)
        other = OwnCluster(self)
        client = other.connect(db=1)
        with self.table(client=client, every=3600) as views:
            began = time.monotonic()
            self.assertRaisesRegex(phonond.MismatchError, "another cluster", views.get, "home")
            self.assertRaisesRegex(phonond.MismatchError, "another cluster", views.position, "log")
            self.assertLess(time.monotonic() - began, client.timeout / 2)
            with self.adder(client=other.connect(db=1, timeout=0.5)) as adder:
                self.assertRaisesRegex(phonond.MismatchError, "another cluster", adder.position, "log")

            other.connect(db=1).execute("AGG.RESOLVE", self.name, "ACCEPT")
            self.assertEqual((views.position("log"), views.get("home")), (9, {"n": 10}))

    def test_get_has_the_guard_checked_although_no_rows_are_due(self) -> None:
        self.count(10)
        client = OwnCluster(self).connect(db=1)
        with self.adder(client=client) as adder:
            adder.add("home", {"n": 1000})
        views = self.table(client=client, every=3600)
        self.assertRaisesRegex(phonond.MismatchError, "another cluster", views.get, "home")
        self.assertRaises(phonond.MismatchError, views.close)

    def test_get_raises_at_once_although_another_worker_has_the_claim(self) -> None:
        self.count(10)
        client = OwnCluster(self).connect(db=1)
        self.refusal("another cluster", 1, None, client=client)
        session = client.execute("SESSION.OPEN", 60000)
        client.execute("AGG.CLAIM", self.name, "other", "SESSION", session, "EVERY", 1, "LEAVE", "FIELDS", 1, "n")
        views = self.table(client=client, every=3600)
        began = time.monotonic()
        self.assertRaisesRegex(phonond.MismatchError, "another cluster", views.get, "home")
        self.assertLess(time.monotonic() - began, client.timeout / 2)
        client.execute("SESSION.CLOSE", session)
        self.assertRaises(phonond.MismatchError, views.close)

    def test_get_goes_on_as_soon_as_a_guard_that_is_ahead_is_accepted(self) -> None:
        with self.table(every=3600) as views:
            views.position("log")
            self.sql("UPDATE phonond_aggregators SET generation = generation + (1 << 50) WHERE db >= 0")
            self.assertRaisesRegex(phonond.MismatchError, "^(?!.*replica).*another cluster", views.get, "home")
            self.client.execute("AGG.RESOLVE", self.name, "ACCEPT")
            self.assertIsNone(views.get("home"))

    def test_old_mismatch_does_not_refuse_a_corrected_program(self) -> None:
        self.count(10)
        client = OwnCluster(self).connect(db=1)
        self.refusal("another cluster", 10, client=client)
        self.sql("DELETE FROM counts")
        self.sql("DROP TABLE phonond_aggregators")
        self.count(5, client=client)
        self.assertEqual(self.totals(), {"home": 5})

    def test_dev_cluster_is_refused_by_the_table_of_a_real_one(self) -> None:
        real = OwnCluster(self).connect(db=1)
        self.count(10, None, client=real, **self.own_store())
        self.refusal("another cluster", 1000, None, **self.own_store())
        self.count(10, None, client=real, **self.own_store())
        self.assertEqual(self.totals(), {"home": 20})

    def test_new_dev_cluster_continues_the_table_of_an_earlier_one(self) -> None:
        self.count(10, client=OwnCluster(self, dev=True).connect(db=1))
        client = OwnCluster(self, dev=True).connect(db=1)
        with self.table(client=client) as views:
            self.assertEqual(views.get("home"), {"n": 10})
        self.count(15, client=client)
        self.assertEqual((self.totals(), self.errors), ({"home": 15}, []))

    def test_restarted_and_restored_cluster_goes_on(self) -> None:
        old = OwnCluster(self)
        self.count(10, client=old.client)
        backup = old.backup()
        old.kill()
        old.start()
        self.count(20, client=old.client)
        old.kill()
        new = OwnCluster(self)
        new.restore(backup)
        self.count(30, client=new.client)
        self.assertEqual(self.totals(), {"home": 30})

    def test_practice_restore_is_refused_while_the_original_writes(self) -> None:
        original, practice = OwnCluster(self), OwnCluster(self)
        self.count(10, None, client=original.client)
        practice.restore(original.backup())
        self.count(10, None, client=original.client)
        self.refusal("another cluster", 1000, None, client=practice.client)
        self.count(10, None, client=original.client)
        self.assertEqual(self.totals(), {"home": 30})


class DeferredCase(BindingCase):
    def check_deferred_rows_survive_a_restore(self, mend: str, **options: Any) -> None:
        """The table takes no row with the key "late" until the statement mend has run."""
        def read(cluster: OwnCluster, events: int) -> None:
            with self.table(client=cluster.client, every=0.2, **options) as views:
                for number in range(events):
                    key = "late" if number >= 10 and number % 2 else "home"
                    views.add(key, {"n": 1}, source="log", position=number)
                views.flush()
                until(lambda: self.totals().get("home") == 10 + (events - 10) // 2, "the rows that fit")
        old, new = OwnCluster(self), OwnCluster(self)
        read(old, 10)
        backup = old.backup()
        self.assertRaises(phonond.PendingError, read, old, 210)
        self.assertEqual(self.totals(), {"home": 110})
        old.kill()
        new.restore(backup)
        self.sql(mend)
        read(new, 210)
        read(new, 212)
        self.assertEqual(self.totals(), {"home": 111, "late": 101})


class DeferredTest(DeferredCase):
    def test_deferred_rows_survive_a_restore(self) -> None:
        def store(cursor: Any, rows: List[Dict[str, Any]]) -> None:
            self.store(cursor, rows)
            if any(row["key"] == "late" for row in rows) and cursor.execute("SELECT * FROM faults").fetchall():
                raise TableError("no partition")
        self.sql("CREATE TABLE faults AS SELECT 1")
        self.check_deferred_rows_survive_a_restore("DELETE FROM faults", **{**self.own_store(), "store": store})


class Servers:
    """Starting a database's server takes longer than these checks, so they share one."""

    def test_mix_ups_are_refused(self: Any) -> None:
        for check in (self.check_second_table_is_refused_until_it_is_adopted,
                      self.check_renamed_aggregator_is_refused_until_it_continues_the_old_one,
                      self.check_second_cluster_is_refused_and_the_first_goes_on):
            check()
            self.anew()
            self.sql("DELETE FROM counts")
            self.sql("DELETE FROM phonond_aggregators")

    def test_table_of_the_same_name_in_another_schema_is_refused(self) -> None:
        self.sql("CREATE SCHEMA staging")
        self.addCleanup(self.sql, "DROP SCHEMA staging")
        self.addCleanup(self.sql, "DROP TABLE staging.counts")
        self.create("staging.counts")
        self.count(10)
        self.refusal("staging.counts", 20, table="staging.counts")
        self.assertEqual(self.sql("SELECT * FROM staging.counts"), [])


class PostgresTest(Servers, DeferredCase, PostgresCase):
    SCHEMA = "public"

    def test_only_one_of_two_aggregators_stores_a_source_at_the_same_moment(self) -> None:
        self.count(0)
        first = self.table()
        self.name += ".new"
        aggregators = first, self.table()
        for views in aggregators:
            views.add("home", {"n": 1}, source="log", position=0)
        with ThreadPoolExecutor() as pool, self.connect() as holder:
            holder.execute("INSERT INTO counts VALUES ('home', 0)")
            closing = [pool.submit(views.close) for views in aggregators]
            until(lambda: self.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'") == [(2,)])
        self.assertEqual({type(each.exception()) for each in closing}, {type(None), phonond.MismatchError})
        self.assertEqual(self.totals(), {"home": 1})

    def test_deferred_rows_survive_a_restore_for_a_user_who_may_only_select_insert_and_update(self) -> None:
        self.sql("""DROP TABLE counts;
            CREATE TABLE counts (page text PRIMARY KEY, n bigint) PARTITION BY LIST (page);
            CREATE TABLE early PARTITION OF counts FOR VALUES IN ('home');
            CREATE TABLE phonond_aggregators (
                db integer, name text, generation bigint, positions text, PRIMARY KEY (db, name));
            CREATE ROLE app LOGIN;
            REVOKE CREATE ON SCHEMA public FROM PUBLIC;
            GRANT SELECT, INSERT, UPDATE ON counts, phonond_aggregators TO app""")
        self.check_deferred_rows_survive_a_restore("CREATE TABLE late PARTITION OF counts DEFAULT",
                                                   connect=lambda: psycopg.connect(**{**self.address, "user": "app"}))


class MysqlTest(Servers, BindingCase):
    TEXT = "VARCHAR(40)"
    SCHEMA = "test"

    def start(self) -> None:
        self.address = start_mysql(self)

    def connect(self) -> Any:
        return pymysql.connect(**self.address)
