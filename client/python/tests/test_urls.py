"""Tests that a URL or a client directory names a cluster."""

import json
import os
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import threading
import traceback
import unittest
from contextlib import suppress
from pathlib import Path
from typing import Any, Callable, Dict, List
from unittest import mock

import phonond
import phonond.asyncio

from .harness import CHECKOUT, PACKAGE, TIMEOUT, Case, nodes

OPTIONS = {"db": "db", "user": "username", "password": "password", "tls": "ssl", "ca": "ssl_ca_certs",
           "cert": "ssl_certfile", "key": "ssl_keyfile"}

WAYS: List[Callable[..., phonond.Client]] = [
    phonond.Client, phonond.Client.from_url, phonond.configure,
    lambda url, **options: phonond.Process(url, **options).client,
    lambda url, **options: phonond.asyncio.Process(url, **options).client]


def settings(client: phonond.Client) -> Dict[str, Any]:
    """Returns what a client connects with, in the form of the shared cases."""
    options = {**client._pool._options, "ssl": client.connection_pool.connection_class.__name__ == "SSLConnection"}
    found = {name: options[option] for name, option in OPTIONS.items() if options.get(option)}
    return {"addrs": sorted(map(str, client._pool._nodes.order())), **found}


class FilesTest(unittest.TestCase):
    """Runs in the directory of a cluster from phonond init."""

    def setUp(self) -> None:
        root = Path(self.enterContext(tempfile.TemporaryDirectory())).resolve()
        self.enterContext(mock.patch.object(phonond.connections, "connection"))
        program = os.environ.get("PHONOND", CHECKOUT / "bin" / "phonond")
        subprocess.run([program, "init", "--cluster", "test", "east=a.invalid", "west=b.invalid"], cwd=root, check=True,
                       capture_output=True)
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(root / "phonond-cluster")
        self.files = Path("clients/client").absolute()

    def assert_refused(self, part: str, call: Callable[[], object]) -> None:
        with self.assertRaises(phonond.ConfigError) as refusal:
            call()
        self.assertIn(part, str(refusal.exception))
        self.assertNotIn("s3cret", "".join(traceback.format_exception(refusal.exception)))

    def test_shared_cases(self) -> None:
        os.chdir(self.files)
        for name in "ca.crt", "my ca.crt":
            shutil.copy("clients-ca.crt", name)
        Path("both.pem").write_text(Path("client.crt").read_text() + Path("client.key").read_text())
        for case in json.loads((CHECKOUT / "client/testdata/urls.json").read_text())["cases"]:
            url = case.pop("url")
            given = {OPTIONS[name]: value for name, value in case.pop("given", {}).items()}
            for way in WAYS:
                with self.subTest(url=url, given=repr(given), way=repr(way)):
                    if "error" in case:
                        self.assert_refused(case["error"], lambda: way(url, **given))
                    else:
                        want = {**case, "addrs": sorted(case["addrs"])}
                        want.update((key, f"{self.files}/{case[key]}") for key in case.keys() & {"ca", "cert", "key"})
                        self.assertEqual(settings(way(url, **given)), want)

    def test_arguments_that_equal_a_default_can_disagree(self) -> None:
        for name, value in ("db", 0), ("port", 6379), ("ssl", False), ("ssl_check_hostname", False):
            self.assert_refused(name, lambda: phonond.configure("rediss://a:1/1?ssl_check_hostname=1", **{name: value}))

    def test_misplaced_url_is_not_quoted(self) -> None:
        url = "redis://:s3cret@a/1"
        for hosts in [url], {"east": url}, Path(url), [url.removeprefix("redis://")]:
            self.assert_refused("URL", lambda: phonond.Client(hosts))

    def test_no_repr_shows_the_password(self) -> None:
        client = phonond.Client("redis://:s3cret@a")
        self.assertNotIn("s3cret", repr([client, client.get, client.pipeline()]))

    def test_directory_gives_regions_password_and_authority(self) -> None:
        want = {"addrs": ["a.invalid:6379", "b.invalid:6379"], "tls": True, "ca": str(self.files / "clients-ca.crt"),
                "password": (self.files / "password").read_text().strip()}
        for encoding in "utf-8", "utf-8-sig", "utf-16":
            texts = {path: path.read_text() for path in self.files.iterdir() if path.suffix not in (".crt", ".key")}
            for path, text in texts.items():
                path.write_text("\n" + text, encoding, newline="\r\n")
            for way in WAYS:
                for directory in "clients/client", "\ufeffclients/client\r\n", self.files:
                    client = way(directory, region="west")
                    self.assertEqual((settings(client), client._pool._nodes.order()[0].host), (want, "b.invalid"))
            for path, text in texts.items():
                path.write_text(text)

        (self.files / "password").unlink()
        (self.files / "hosts.json").unlink()
        self.assertEqual(settings(phonond.Client(self.files, username="ann", password="own", db=2)),
                         {**want, "user": "ann", "password": "own", "db": 2})

    def test_broken_directory_is_refused(self) -> None:
        self.assert_refused("phononctl.conf", lambda: phonond.Client(Path("clients")))
        for name, text in (
            ("clients-ca.crt", ""), ("hosts.json", '["a"]'), ("hosts.json", "{"), ("password", "#s3cret"),
            ("phononctl.conf", "password=s3cret"),
        ):
            (self.files / name).write_text(text)
            self.assert_refused(name, lambda: phonond.Client(self.files))

    def test_every_form_of_tls_checks_the_host_name(self) -> None:
        [certificate] = Path().glob("nodes/b*/resp.crt")
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(certificate, certificate.with_suffix(".key"))
        listener = self.enterContext(socket.create_server(("127.0.0.2", 0)))

        def serve() -> None:
            with suppress(OSError), context.wrap_socket(listener.accept()[0], server_side=True):
                pass
        address, ca = f"127.0.0.2:{listener.getsockname()[1]}", "clients/client/clients-ca.crt"
        plain: Any = {"ssl": True, "ssl_ca_certs": ca}
        for hosts, options in (
            (f"rediss://{address}?ssl_ca_certs={ca}", {}), (address, plain), ([address], plain),
            ({"r": [address]}, plain),
        ):
            threading.Thread(target=serve, daemon=True).start()
            with self.assertRaisesRegex(phonond.NotAppliedError, "not valid for '127.0.0.2'"):
                phonond.Client(hosts, connect_timeout=TIMEOUT, **options).ping()


class DatabaseTest(Case):
    def test_programs_with_one_url_share_their_locks(self) -> None:
        url = "redis://" + ",".join(nodes())
        phonond.configure(url)
        with phonond.Process() as one, phonond.Process(phonond.Client(url)) as two, one.lock(self.name):
            self.assertFalse(two.lock(self.name).acquire(blocking=False))

    def test_phonons_forms_select_its_database_without_a_warning(self) -> None:
        for call, db in (
            ("configure({'r': ['a']})", 1), ("Process().client", 1), ("Process(host='a').client", 1),
            ("connections.connect()", 1), ("configure('a', db=2)", 2), ("configure('redis://a')", 0),
            ("Client('a')", 0),
        ):
            done = subprocess.run([sys.executable, "-c", f"import phonond; print(phonond.{call}.db)"], cwd=PACKAGE,
                                  text=True, capture_output=True, check=True)
            self.assertEqual((int(done.stdout), done.stderr), (db, ""), call)

    def test_what_phonon_lacks_needs_a_database(self) -> None:
        for hosts in nodes()[0], nodes():
            self.assertRaisesRegex(phonond.ConfigError, "db=1", phonond.configure, hosts)
        process = self.process(client=phonond.configure({"here": nodes()}))
        for create in (lambda: process.semaphore(self.name, 1), lambda: process.election(self.name),
                       lambda: phonond.Aggregator(self.name, {"n": "sum"})):
            self.assertRaisesRegex(phonond.ConfigError, "db=1", create)
        with self.process(client=phonond.configure({"here": nodes()}, db=1)).semaphore(self.name, 1):
            pass

    def test_lock_of_a_ported_program_excludes_phonons_and_that_of_other_clients(self) -> None:
        ported = self.process(client=phonond.configure({"here": nodes()}))
        for key in self.name, self.name + ".lock":
            self.client.set(key, "theirs")
            self.assertFalse(ported.lock(self.name).acquire(blocking=False), key)
            self.client.delete(key)
        with ported.lock(self.name):
            self.assertFalse(self.client.set(self.name + ".lock", "phonon", nx=True))
            ported.create_reference(self.name, block=False).release()
        with self.process().lock(self.name):
            self.assertTrue(self.client.set(self.name + ".lock", "phonon", nx=True))
            self.assertRaises(phonond.AlreadyLocked, ported.create_reference, self.name, block=False)
