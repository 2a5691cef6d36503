"""Runs each example of phonon's manual in ten processes, and kills three of them."""

import json
import os
import random
import shutil
import signal
import sqlite3
import tempfile
import time

from phonond._internal.transport.replies import mapping

from .harness import Case, until

PROCESSES, KILLED = 10, 3

# Events per process. PHONOND_EVENTS=1000 makes the tests take minutes.
EVENTS = int(os.environ.get("PHONOND_EVENTS", 12))


class PhononExamplesTest(Case):
    def setUp(self):
        super().setUp()
        self.directory = tempfile.mkdtemp()
        self.addCleanup(shutil.rmtree, self.directory)

    def start(self, name, *args):
        programs = [self.program(name, *args) for _ in range(PROCESSES)]
        for program in programs:
            program.expect("ready")
        for program in programs:
            program.send()
        return programs

    def kill(self, programs, lines=0):
        """Kills KILLED programs mid-run, each after a random number of output lines.

        Returns each program's output up to its exit or its "done" line.
        """
        outputs = []
        for program in programs[:KILLED]:
            outputs.append([program.line() for _ in range(random.randrange(lines + 1))])
            time.sleep(random.uniform(0, 0.05))
            program.signal(signal.SIGKILL)
        outputs += [[] for _ in programs[KILLED:]]
        for program, output in zip(programs, outputs):
            output += iter(lambda: program.line() or "done", "done")
        return outputs

    def await_completion(self, *resources):
        """Waits until the resources have no references and no pending or running completions."""
        def done(resource):
            info = self.client.execute("REF.INFO", resource)
            return info is None or not mapping(info)["count"] and not mapping(info)["completions"]
        for resource in resources:
            until(lambda: done(resource), "the last record of " + resource)

    def records(self):
        """Returns the records by name, each with its versions."""
        found = {}
        for file in os.listdir(self.directory):
            if not file.startswith("."):
                with open(os.path.join(self.directory, file)) as content:
                    found.setdefault(file.rsplit(".", 1)[0], []).append(json.load(content))
        return found

    def test_last_reference_holder_writes_the_record(self):
        programs = self.start("manual_references", self.name, self.directory)
        self.kill(programs)
        self.await_completion(self.name)
        written = self.records()[self.name]
        self.assertEqual(len(written), 1, written)
        self.assertGreaterEqual(written[0]["email"], PROCESSES - KILLED)
        self.assertGreaterEqual(written[0]["address"], PROCESSES - KILLED)

    def test_user_updates_are_merged_and_stored_once(self):
        programs = self.start("manual_updates", self.name, self.directory, EVENTS)
        self.kill(programs)
        self.await_completion(*(f"phonon_Update.{self.name}.user{i}" for i in range(5)))
        records = self.records()
        self.assertEqual(len(records), 5)
        for name, versions in records.items():
            views = sum(version["views"] for version in versions)
            # The updates in the caches of killed processes are lost, as in phonon.
            self.assertGreaterEqual(views, EVENTS * (PROCESSES - KILLED), name)
            self.assertLessEqual(views, EVENTS * PROCESSES, name)

    def test_no_event_is_lost_or_counted_twice_when_processes_are_killed(self):
        database = os.path.join(self.directory, "widgets")
        with sqlite3.connect(database) as db:
            db.execute("CREATE TABLE widget (parent, target, impressions, clicks, generation, writes, "
                       "PRIMARY KEY (parent, target))")
        programs = self.start("manual_widgets", self.name, database, EVENTS)
        outputs = self.kill(programs, lines=2 * EVENTS)
        self.await_completion(*(f"phonon_Update.{self.name}.1.{i}" for i in range(3)))
        with sqlite3.connect(database) as db:
            stored, writes = db.execute("SELECT sum(impressions) + sum(clicks), sum(writes) FROM widget").fetchone()
        sent, begun = (sum(lines.count(word) for lines in outputs) for word in ("sent", "sends"))
        print(f"{sent} events were merged, {begun - sent} were under way when processes were killed: "
              f"{stored} are stored, by {writes} writes")
        self.assertTrue(sent <= stored <= begun, f"{sent} <= {stored} <= {begun}")
        self.assertLess(writes, stored)
