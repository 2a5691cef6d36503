"""Tests that both clients are exact on tables and connections as applications have them, or say what is wrong."""

import os
import subprocess
import sys
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any, Dict, List
from unittest import mock

import pymysql
from phonond._internal.aggregation.table import catalog
from phonond._internal.aggregation.table.totals import Totals

from . import workers
from .databases import ORACLE
from .harness import CHECKOUT, nodes, until
from .test_aggregator_table import HOUR

LAST_RELEASE = "8ca605e1"  # 0.7.0


def _query(db: Any, statement: str, parameters: Any = ()) -> List[Any]:
    cursor = db.cursor()
    cursor.execute(statement.replace("?", "%s"), parameters)
    return list(cursor.fetchall())


class EachDatabase:
    """Each check runs with each client. They are subtests, because a server takes a while to start."""

    def test_both_clients_are_exact_or_name_the_cause(self: Any) -> None:
        for self.worker in self.workers:
            for name in dir(self):
                if name.startswith("check_"):
                    with self.subTest(name, client=type(self.worker).__name__):
                        getattr(self, name)()

    def count(self: Any, *keys: Any, error: str = "^$") -> None:
        """Counts each key once, by default in month 1, and stores."""
        self.add([(key if type(key) is tuple else (key, 1), {"n": 1}) for key in keys])
        self.assertRegex(self.worker.store(), error)

    def live(self: Any, *keys: Any) -> List[Any]:
        totals = self.worker.get([key if type(key) is tuple else (key, 1) for key in keys])
        return [total["n"] if type(total) is dict else total for total in totals]

    def assert_table(self: Any, rows: Dict[Any, int], waiting: int = 0, dead: int = 0) -> None:
        self.assertEqual((dict(self.sql("SELECT k, n FROM t")), self.backlog()), (rows, (waiting, dead)))

    def mend(self: Any, statement: str, rows: Dict[Any, int]) -> None:
        self.sql(statement)
        self.count()
        self.assert_table(rows)

    def check_id_is_used_once_per_key(self: Any) -> None:
        self.create(self.ID)
        for keys in "ab", "ab", "abc":
            self.count(*keys)
        self.assertEqual(self.sql("SELECT id, k, n FROM t ORDER BY id"), [(1, "a", 3), (2, "b", 3), (3, "c", 1)])

    def check_trigger_that_changes_the_key_stops_storing(self: Any) -> None:
        self.create(key=self.EXACT)
        drop = self.assign("lowers", "INSERT", "k", "lower(NEW.k)")
        self.count("Acme", "zoe", error=r"close: .*Acme.* should have .?n.? = 1.* has no row.* changes the key")
        self.assert_table({}, waiting=2)
        self.assertEqual(self.live("Acme", "zoe"), [1, 1])
        self.mend(drop, {"Acme": 1, "zoe": 1})

    def check_trigger_that_changes_a_total_stops_storing(self: Any) -> None:
        self.create()
        self.count("a")
        drop = self.assign("doubles", "UPDATE", "n", "2 * NEW.n")
        self.count("a", error=r"close: .*should have .?n.? = 2, but has 4.* trigger")
        self.assertEqual(self.live("a"), [2])
        self.mend(drop, {"a": 2})

    def check_trigger_that_raises_for_every_row_makes_no_dead_letter(self: Any) -> None:
        self.create()
        drop = self.trigger("raises", "INSERT", self.RAISE)
        for total in 1, 2:
            self.count("a", "b", error="close: .*frozen")
            self.assertEqual(self.live("a", "b"), [total] * 2)
        self.mend(drop, {"a": 2, "b": 2})

    def check_lone_bad_row_waits_only_for_one_that_succeeds(self: Any) -> None:
        self.create("CHECK (k <> 'bad')")
        self.count("bad", error="close: ")
        self.assert_table({}, waiting=1)
        self.count("good", error="1 rejected rows")
        self.assert_table({"good": 1}, dead=1)

    def check_one_good_row_among_many_bad_ones_is_found(self: Any) -> None:
        self.create("CHECK (k = 'good')")
        self.count("bad", error="close: ")
        self.count("good", *(f"z{i}" for i in range(120)), error="120 rejected rows")
        self.assert_table({"good": 1}, dead=121)

    def check_constraint_applies_to_the_total(self: Any) -> None:
        self.create("CHECK (n >= 0)")
        self.count("a", "a")
        self.add([(("a", 1), {"n": -1})])
        self.count()
        self.assert_table({"a": 1})

    def check_keys_that_are_one_to_the_table_all_count(self: Any) -> None:
        self.create(key=self.CASELESS)
        for total in 3, 6:
            self.count("ANN", "Ann", "ann")
            self.assert_table({"ANN": total})

    def check_column_without_a_default_is_advised_to_get_one(self: Any) -> None:
        self.create("invoiced BOOLEAN NOT NULL")
        self.count("a", error="close: .*a default in the database")


class Servers(EachDatabase):
    def check_exhausted_id_holds_up_only_new_keys(self: Any) -> None:
        self.create(self.ID)
        widen = self.leave_ids(1)
        self.count("a")
        self.count("a", "y", "z", error="2 rows .* wait until the table is mended")
        self.assert_table({"a": 2}, waiting=2)
        self.assertEqual(self.live("a", "y", "z"), [2, 1, 1])
        self.mend(widen, {"a": 2, "y": 1, "z": 1})

    def check_exhausted_id_of_a_partitioned_table_makes_no_dead_letter(self: Any) -> None:
        self.create_partitioned(self.ID.replace(" PRIMARY KEY", ", PRIMARY KEY (id, month)"))
        widen = self.leave_ids(1)
        self.count("a")
        self.count("a", "y", "z", error="2 rows .* wait until the table is mended")
        self.mend(widen, {"a": 2, "y": 1, "z": 1})

    def check_missing_partition_holds_up_only_its_rows(self: Any) -> None:
        add_partition = self.create_partitioned()
        self.count(("z", 3), error="close: .*partition")
        self.count(("z", 3), "a", error="wait until the table is mended.*z.*partition")
        self.assert_table({"a": 1}, waiting=1)
        self.assertEqual(self.live(("z", 3)), [2])
        self.assertIn(b"partition", self.records("backoff")[0]["error"])
        self.mend(add_partition, {"a": 1, "z": 2})

    def check_key_that_another_writer_inserts_meanwhile_is_merged(self: Any) -> None:
        self.create()
        self.settings = self.SERIALIZABLE
        with ThreadPoolExecutor() as pool, closing(self.connect()) as rival:
            rival.cursor().execute("INSERT INTO t (k, month, n) VALUES ('a', 1, 10)")
            counting = pool.submit(self.count, "a")
            until(lambda: self.sql(self.WAITING) or counting.done())
            rival.commit()
            counting.result()
        self.assert_table({"a": 11})

    def check_row_that_is_deferred_between_the_two_reads_counts(self: Any) -> None:
        self.create_partitioned()
        self.count("a")
        self.add([(("z", 3), {"n": 1})])
        ask, replies = Totals._ask, []

        def ask_and_store(totals: Totals, cell: bytes) -> Any:
            replies.append(ask(totals, cell))
            if len(replies) == 1:
                self.count("a", error="wait until")
            return replies[-1]
        with mock.patch.object(Totals, "_ask", ask_and_store):
            self.assertEqual(self.workers[0].get([("z", 3)])[0]["n"], 1)


class SqliteTest(EachDatabase, workers.InSqlite):
    EXACT, CASELESS = "TEXT", "TEXT COLLATE NOCASE"

    def check_connection_without_a_journal_is_refused(self) -> None:
        self.create("CHECK (k <> 'bad')")
        self.settings = {"journal_mode": "OFF"}
        self.count("a", "bad", "c", error="close: .*journal_mode=OFF")
        self.assert_table({}, waiting=3)

    def check_constraint_replaces_no_other_row(self) -> None:
        self.create("slug INT DEFAULT 0 UNIQUE ON CONFLICT REPLACE")
        self.count("a")
        self.count("b", error="close: .*another unique key")
        self.assert_table({"a": 1}, waiting=1)

    def test_workers_of_the_last_release_share_the_table_and_the_guard(self) -> None:
        directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        archive = subprocess.run(["git", "archive", LAST_RELEASE, "client/python"], cwd=CHECKOUT, capture_output=True)
        if archive.returncode:
            self.skipTest(f"needs the git history: {archive.stderr.decode()}")
        subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True)
        self.create(self.ID)
        program = f"""import phonond, sqlite3
with phonond.Aggregator({self.name!r}, {workers.FIELDS}, client=phonond.Client({nodes()}, db=1), table="t",
                        key=("k", "month"), connect=lambda: sqlite3.connect({self.path!r})) as usage:
    usage.add(("a", 1), {{"n": 10}})
    print(usage.get(("a", 1))["n"])"""
        for done, self.worker in enumerate(self.workers * 2):
            total = subprocess.check_output([sys.executable, "-c", program], cwd=directory / "client/python",
                                            env={**os.environ, "PYTHONPATH": ""})
            self.assertEqual(int(total), 11 * done + 10)
            self.count("a")
            self.assert_table({"a": 11 * done + 11})


class PostgresTest(Servers, workers.InPostgres):
    EXACT, CASELESS = "text", "extensions.citext"
    SERIALIZABLE = {"default_transaction_isolation": "serializable"}
    WAITING = "SELECT 1 FROM pg_locks WHERE NOT granted"

    def start(self) -> None:
        super().start()
        self.sql("CREATE SCHEMA extensions; CREATE EXTENSION citext SCHEMA extensions")

    def check_get_raises_only_if_a_policy_may_hide_the_row(self) -> None:
        self.create()
        self.count("acme", "zoe")
        self.sql("ALTER TABLE t ENABLE ROW LEVEL SECURITY")
        self.assertEqual(self.live("zoe", "new"), [1, None])
        self.settings = {"role": "app", "app.tenants": "{acme,new}"}
        for policies, want in [
            ([], ["hidden"] * 3),
            (["TO postgres USING (true)"], ["hidden"] * 3),
            (["USING (k = ANY (current_setting('app.tenants')::text[]))"], [1, "hidden", None]),
            (["USING ('[\"new\"]'::jsonb ? k)"], ["hidden", "hidden", None]),
            (["USING (to_jsonb(t) ->> 'n' IS NULL)"], ["hidden"] * 3),
            (["USING (n > 0)"], [1, 1, "hidden"]),
            (["USING (n < 0)", "TO app USING (true)"], [1, 1, None]),
            (["USING (true)", "AS RESTRICTIVE USING (k NOT LIKE 'z%')"], [1, "hidden", None]),
        ]:
            self.sql("DROP POLICY IF EXISTS p0 ON t; DROP POLICY IF EXISTS p1 ON t")
            for i, policy in enumerate(policies):
                self.sql(f"CREATE POLICY p{i} ON t {policy}")
            got = ["hidden" if "row-level security" in str(each) else each for each in self.live("acme", "zoe", "new")]
            self.assertEqual(got, want, policies)

    def check_key_with_a_second_row_in_a_child_table_stops_storing_and_get(self) -> None:
        self.create()
        self.sql("CREATE TABLE archive () INHERITS (t); INSERT INTO archive (k, month, n) VALUES ('a', 1, 100)")
        try:
            self.count("a", "b")
            self.assertEqual(self.live("a", "b"), [101, 1])

            self.sql("INSERT INTO t (k, month, n) VALUES ('a', 1, 5)")
            self.count("a", "b", error="close: .*several rows.* inherits")
            twice, once = self.live("a", "b")
            self.assertRegex(str(twice), "several rows.* inherits")
            self.assertEqual(once, 2)
            self.mend("UPDATE ONLY t SET n = n + 101 WHERE k = 'a'; TRUNCATE archive", {"a": 107, "b": 2})
        finally:
            self.sql("DROP TABLE archive")  # the next check drops t

    def check_new_keys_wait_for_a_privilege_or_a_wider_id(self) -> None:
        for fault, remedy in [
            ("REVOKE INSERT ON t FROM app", "GRANT ALL ON t TO app"),
            ("REVOKE ALL ON t_id_seq FROM app", "GRANT ALL ON t_id_seq TO app"),
            ("ALTER SEQUENCE t_id_seq AS bigint RESTART 3000000000", "ALTER TABLE t ALTER id TYPE bigint"),
        ]:
            self.create(self.ID)
            self.settings = {"role": "app"}
            self.count("a")
            self.sql(fault)
            self.count("a", "b", error="wait until the table is mended")
            self.mend(remedy, {"a": 2, "b": 1})

    def check_fault_that_ends_or_begins_during_an_attempt_makes_no_dead_letter(self) -> None:
        keys = [f"k{i:02}" for i in range(40)]
        for frozen, error in ("< 12", "^$"), ("NOT BETWEEN 2 AND 21", "close: .*frozen"):  # the first half succeeds
            self.create()
            self.sql("CREATE SEQUENCE calls OWNED BY t.n")
            drop = self.trigger("freezes", "INSERT", f"IF nextval('calls') {frozen} THEN {self.RAISE}; END IF")
            self.count(*keys, error=error)
            self.mend(drop, dict.fromkeys(keys, 1))

    def check_keys_are_compared_as_their_index_does(self) -> None:
        self.sql("CREATE COLLATION IF NOT EXISTS caseless "
                 "(provider = icu, locale = 'und-u-ks-level2', deterministic = false)")
        self.create()
        self.sql("ALTER TABLE t DROP CONSTRAINT t_k_month_key; CREATE UNIQUE INDEX ON t (k COLLATE caseless, month)")
        self.count("a")
        self.count("A")
        self.assert_table({"a": 2})

    def check_row_that_violates_a_unique_expression_is_at_fault(self) -> None:
        self.create()
        self.sql("CREATE UNIQUE INDEX ON t (lower(k))")
        self.count("A", "a", error="1 rejected rows")
        self.assert_table({"A": 1}, dead=1)

    def test_deferred_rows_are_not_searched_for_in_each_interval(self) -> None:
        self.create_partitioned("id serial")  # each failed insertion takes an id
        with self.table(workers.FIELDS, table="t", key=("k", "month"), every=0.5) as usage:
            usage.add_many([(("a", 1), {"n": 1}), *(((str(i), 3), {"n": 1}) for i in range(300))])
            until(lambda: self.sql("SELECT 1 FROM t"))
            usage.add(("b", 1), {"n": 1})
            until(lambda: self.sql("SELECT 1 FROM t WHERE k = 'b'"))
            first, second = (number for number, in self.sql("SELECT id FROM t ORDER BY k"))
            self.sql("CREATE TABLE late PARTITION OF t DEFAULT")
        self.assertLess(second - first, first)
        self.assertEqual(self.sql("SELECT sum(n) FROM t"), [(302,)])

    def check_commit_is_synchronous(self) -> None:
        self.create("mode text DEFAULT current_setting('synchronous_commit')")
        self.settings = {"synchronous_commit": "off"}
        self.count("a")
        self.assertEqual(self.sql("SELECT mode FROM t"), [("on",)])

    def check_large_record_is_exact_and_proved_in_full_if_there_is_a_trigger(self) -> None:
        keys = [f"k{i}" for i in range(12_000)]
        self.create(self.ID)
        self.count(*keys[::2])
        self.count(*keys)
        self.assertEqual(self.sql("SELECT max(id), sum(n), max(n) FROM t"), [(12_000, 18_000, 2)])
        [(last,)] = self.sql("SELECT k FROM t WHERE id = 12000")  # it is in the last page
        self.trigger("skips", "UPDATE", f"IF NEW.k = '{last}' THEN RETURN NULL; END IF")
        self.count(*keys, error=f"close: .*{last}.* = 2, but has 1")


class MysqlTest(Servers, workers.InMysql):
    EXACT, CASELESS = "VARCHAR(20) COLLATE utf8mb4_bin", "VARCHAR(20)"
    ISOLATION = "transaction_isolation" if ORACLE else "tx_isolation"
    SERIALIZABLE = {ISOLATION: "'SERIALIZABLE'"}
    WAITING = "SELECT 1 FROM information_schema.processlist WHERE info LIKE 'SELECT u.i%'"

    def check_another_unique_key_merges_no_keys(self) -> None:
        self.create("slug INT DEFAULT 0 UNIQUE")
        self.count("a", "b", error="wait until the table is mended.*slug")
        self.assertEqual(self.live("a", "b"), [1, 1])
        self.mend("ALTER TABLE t DROP INDEX slug", {"a": 1, "b": 1})

    def check_large_record_is_exact_and_proved_in_full_only_if_need_be(self) -> None:
        keys = [f"k{i}" for i in range(12_000)]
        self.create()
        self.sql("ALTER TABLE t MODIFY n BIGINT UNSIGNED NOT NULL")
        self.count(*keys[::2])
        if ORACLE:
            self.sql("GRANT TRIGGER ON test.* TO root@localhost, ''@localhost")

        def updates() -> int:
            return int(self.sql("SHOW GLOBAL STATUS LIKE 'Com_update_multi'")[0][1])

        def store(*events: Dict[str, Any]) -> int:
            """Returns the number of statements that have updated proved rows."""
            before = updates()
            self.add([((key, 1), event) for key in keys for event in events])
            self.count()
            return updates() - before

        # The server of these tests has no accounts if it is MariaDB, so the clients cannot rule out triggers.
        with mock.patch.object(catalog, "is_uniform_in_mysql", catalog.is_uniform_in_mysql if ORACLE else mock.Mock()):
            store({"n": 2, "x": 0.5, "seen": HOUR, "who": "ann"})
            sampled, proved = store({"n": 1, "seen": HOUR.replace(year=2001)}), store({"n": -1, "x": 1.0})
        self.assertEqual(sampled < proved - 2, ORACLE or type(self.worker) is workers.PythonWorker)
        self.assertEqual(
            self.sql("SELECT n, x, YEAR(seen), who, COUNT(*) FROM t GROUP BY 1, 2, 3, 4 ORDER BY n"),
            [(n, 1.5, HOUR.year, "ann", 6000) for n in (2, 3)])

        self.assign("spoils", "UPDATE", "n", "IF(NEW.k LIKE 'k777_', 0, NEW.n)")
        self.count(*keys, error="close: .*k777.* but has 0")

    @unittest.skipUnless(ORACLE, "MariaDB has no accounts here")
    def test_trigger_is_noticed_by_a_connection_that_is_older_than_its_privilege(self) -> None:
        for i, scope in enumerate(["test.*", "*.*", "TEST.*"]):
            self.create()
            self.assign("spoils", "INSERT", "n", "IF(NEW.k LIKE 'k777_', 0, NEW.n)")
            self.sql(f"CREATE USER u{i}@localhost")
            self.sql(f"GRANT SELECT, INSERT, UPDATE, CREATE ON test.* TO u{i}@localhost")
            with closing(pymysql.connect(**self.address, user=f"u{i}")) as db:
                self.sql(f"GRANT TRIGGER ON {scope} TO u{i}@localhost")
                session = mock.Mock(query=partial(_query, db), execute=partial(_query, db))
                self.assertFalse(catalog.is_uniform_in_mysql(session, ("t",)), scope)
                self.sql("DROP TRIGGER spoils")
                db.commit()
                self.assertEqual(catalog.is_uniform_in_mysql(session, ("t",)), scope == "test.*")

    def check_timestamp_in_the_key_does_not_move(self) -> None:
        self.create(key="TIMESTAMP DEFAULT CURRENT_TIMESTAMP ON UPDATE CURRENT_TIMESTAMP")
        for total in 1, 2, 3:
            self.count(HOUR)
            self.assertEqual(self.live(HOUR), [total])

    def check_key_that_its_column_would_change_is_not_taken_for_another(self) -> None:
        no_pad = "utf8mb4_0900_bin" if ORACLE else "utf8mb4_nopad_bin"
        for column, good, bad in [
            ("VARCHAR(9) CHARSET latin1", "?", "\U0001F600"), (f"CHAR(9) COLLATE {no_pad}", "a", "a "),
            ("TINYINT", 127, 128), ("BIGINT UNSIGNED", 0, -1),
        ]:
            self.create(key=column)
            self.count(good)
            self.count(good, bad, error="1 rejected rows")
            self.assert_table({good: 2}, dead=1)

    def check_limits_of_the_session_drop_no_row(self) -> None:
        self.create(key="TIME(6)")
        self.settings = {"sql_select_limit": "20", "sql_safe_updates": "1"}
        keys = [f"10:00:{second:02}" for second in range(50)]
        for total in 1, 2:
            self.count(*keys)
            self.assertEqual(self.sql("SELECT count(*), sum(n) FROM t"), [(50, 50 * total)])

    def check_guard_gets_an_engine_with_transactions(self) -> None:
        self.create()
        self.settings = {"default_storage_engine": "MyISAM"}
        for statement in "DROP TABLE IF EXISTS phonond_aggregators", "ALTER TABLE phonond_aggregators ENGINE = MyISAM":
            self.sql(statement)
            self.count("a")
            self.assertIn("InnoDB", self.sql("SHOW CREATE TABLE phonond_aggregators")[0][1])
        self.assert_table({"a": 2})

    def check_get_reads_only_what_is_committed(self) -> None:
        self.create()
        self.settings = {self.ISOLATION: "'READ-UNCOMMITTED'"}
        self.count("a")
        with closing(self.connect()) as rival:
            rival.cursor().execute("UPDATE t, phonond_aggregators SET n = 100, generation = -generation")
            self.assertEqual(self.live("a", "a"), [1, 1])
