"""Tests that workers store their cached updates and aggregated events when the real servers and job queues end them."""

import json
import os
import signal
import socket
import sqlite3
import subprocess
import sys
import tempfile
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import Any, Dict

from .harness import HERE, PACKAGE, TIMEOUT, Case, nodes, until

EVENTS = 20


class ServersTest(Case):
    def setUp(self) -> None:
        super().setUp()
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.store = Path(directory.name, "store")
        self.store.mkdir()
        self.views = sqlite3.connect(f"{self.store}.db")
        self.addCleanup(self.views.close)
        self.views.execute("CREATE TABLE views (n INTEGER)")
        self.log = Path(directory.name, "log")
        self.url = f"redis://{nodes()[0]}/3"

    def start(self, *command: Any, **options: Any) -> "subprocess.Popen[bytes]":
        env: Dict[str, str] = dict(
            os.environ, PYTHONPATH=os.pathsep.join([str(PACKAGE), str(HERE / "programs")]), COLLECTION=self.name,
            PHONOND_NODES=" ".join(nodes()), STORE=str(self.store), PYTHONDONTWRITEBYTECODE="1",
            **options.pop("env", {}))
        with open(self.log, "a") as log:
            server = subprocess.Popen([*map(str, command)], env=env, stdout=log, stderr=log, start_new_session=True,
                                      cwd=self.store.parent, **options)

        def end() -> None:
            with suppress(ProcessLookupError):
                os.killpg(server.pid, signal.SIGKILL)
            server.wait()
        self.addCleanup(end)
        return server

    def stored(self) -> int:
        return sum(json.loads(each.read_text()) for each in self.store.glob("[!.]*"))

    def assert_stored_after(self, server: "subprocess.Popen[bytes]", count: int) -> None:
        server.wait(TIMEOUT)
        self.assertEqual(self.stored(), count, self.log.read_text())
        self.assertEqual(self.views.execute("SELECT sum(n) FROM views").fetchone(), (count,), self.log.read_text())

    def serve(self, *command: Any, loads: int = 0) -> None:
        """Sends requests to a server, whose socket replaces {} in its command, and shuts it down.

        :param loads: how often uWSGI loads the application, which must be over before the shutdown
        """
        with socket.create_server(("127.0.0.1", 0)) as listener:
            port = listener.getsockname()[1]
            server = self.start(*(str(each).format(listener.fileno()) for each in command),
                                pass_fds=[listener.fileno()])

        def get(page: str) -> None:
            with closing(HTTPConnection("127.0.0.1", port, timeout=TIMEOUT)) as connection:
                connection.request("GET", "/" + page)
                self.assertEqual(connection.getresponse().status, 200)
        until(lambda: self.log.read_text().count(" ready in ") >= loads, "the workers")
        get("soon")
        until(self.stored, "a background thread's flush")
        for i in range(EVENTS):
            get(f"page{i % 5}")
        server.terminate()
        self.assert_stored_after(server, EVENTS + 1)

    def gunicorn(self, *options: str) -> None:
        self.serve(sys.executable, "-m", "gunicorn", "-b", "fd://{}", "-w", 2, *options, "served:application")

    def test_gunicorn_sync(self) -> None:
        self.gunicorn()

    def test_gunicorn_sync_with_preload(self) -> None:
        self.gunicorn("--preload")

    def test_gunicorn_threads(self) -> None:
        self.gunicorn("--threads", "4")

    def test_gunicorn_threads_with_preload(self) -> None:
        self.gunicorn("--threads", "4", "--preload")

    def test_gunicorn_gevent(self) -> None:
        self.gunicorn("-k", "gevent")

    def test_gunicorn_gevent_with_preload(self) -> None:
        self.gunicorn("-k", "gevent", "--preload")

    def uwsgi(self, *options: str) -> None:
        self.serve("uwsgi", "--plugin", "python3", "--http-socket", "fd://{}", "--master", "--processes", 2,
                   "--enable-threads", "--hook-master-start", "unix_signal:15 gracefully_kill_them_all",
                   "--module", "served", *options, loads=2 if "--lazy-apps" in options else 1)

    def test_uwsgi(self) -> None:
        self.uwsgi()

    def test_uwsgi_with_lazy_apps(self) -> None:
        self.uwsgi("--lazy-apps")

    def test_uwsgi_without_threads_is_refused(self) -> None:
        for call in "Process()", "Aggregator('views', {'n': 'sum'})":
            self.log.write_text("")
            server = self.start("uwsgi", "--plugin", "python3", "--socket", self.store / "socket", "--need-app",
                                "--eval", f"import phonond; phonond.configure({self.url!r}); phonond.{call}")
            server.wait(TIMEOUT)
            if "threads support enabled" in self.log.read_text():
                self.skipTest("this release of uWSGI has threads by default")
            self.assertRegex(self.log.read_text(), "ConfigError: .*enable-threads")

    def test_celery_prefork(self) -> None:
        worker = self.start(sys.executable, "-m", "celery", "-A", "served", "worker", "-c", 2, "--without-mingle",
                            "--without-gossip", env={"BROKER": self.url})
        jobs = f"[served.app.send_task('view', [f'page{{i % 5}}']) for i in range({EVENTS})]"
        sender = self.start(sys.executable, "-c", f"import served; [each.get({TIMEOUT}) for each in {jobs}]",
                            env={"BROKER": self.url})
        self.assertEqual(sender.wait(TIMEOUT), 0, self.log.read_text())
        worker.terminate()
        self.assert_stored_after(worker, EVENTS)

    def test_rq_forked_jobs(self) -> None:
        queue = f"rq.Queue({self.name!r}, connection=redis.from_url({self.url!r}))"
        sender = self.start(sys.executable, "-c", f"import redis, rq; [{queue}.enqueue('served.view', 'page') "
                            "for _ in range(3)]")
        self.assertEqual(sender.wait(TIMEOUT), 0, self.log.read_text())
        self.assert_stored_after(self.start("rq", "worker", "--burst", "--url", self.url, self.name), 3)

    def test_exit_that_loses_updates_fails_unless_the_program_has_got_the_error(self) -> None:
        for ending, status in ("exit", 1), ("child", 1), ("changes_in_place", 1), ("close", 0):
            with self.subTest(ending):
                program = self.program("loses", self.name, ending)
                self.assertEqual(list(iter(program.line, None))[-2:], [
                    f"exiting with 1 unmerged updates, which are lost: phonon_Update.{self.name}.x",
                    "an earlier exit handler has run"])
                self.assertEqual(program.wait(), status)
