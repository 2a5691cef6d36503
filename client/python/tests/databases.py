"""Starts database servers that listen only on a socket in a temporary directory.

They are Debian's PostgreSQL and MariaDB, unless PHONOND_DATABASES names a conda environment with PostgreSQL and
Oracle's MySQL, as it does in "make tables".
"""

import atexit
import functools
import glob
import importlib
import os
import shutil
import socket
import subprocess
import tempfile
import unittest
from pathlib import Path
from typing import Any, Dict

from .harness import until

PREFIX = os.environ.get("PHONOND_DATABASES", "")
ORACLE = bool(PREFIX)  # whether start_mysql starts Oracle's MySQL

_POSTGRES_USER = "postgres" if os.geteuid() == 0 else None  # PostgreSQL refuses to run as root
_MYSQL_OPTIONS = ["--no-defaults", "--character-set-server=utf8mb4", *(["--user=root"] if os.geteuid() == 0 else [])]
_ORACLE_OPTIONS = [
    "--mysqlx=OFF", "--skip-log-bin", "--innodb-flush-method=nosync", "--innodb-doublewrite=OFF",
    "--innodb-redo-log-capacity=32M"]


def require(case: unittest.TestCase, present: bool, what: str) -> None:
    """Skips a test that needs what Debian lacks. "make tables" has everything, so there the test fails."""
    if not present:
        (case.fail if PREFIX else case.skipTest)(f'needs {what}, which "make tables" installs')


def driver(case: unittest.TestCase, name: str) -> Any:
    """Imports a module that the test requires."""
    try:
        return importlib.import_module(name)
    except ImportError:
        require(case, False, name)


def _directory(case: unittest.TestCase) -> str:
    directory = tempfile.TemporaryDirectory()
    case.addCleanup(directory.cleanup)
    os.chmod(directory.name, 0o777)
    return directory.name


def _lasting_directory() -> str:
    directory = tempfile.mkdtemp()
    atexit.register(shutil.rmtree, directory, ignore_errors=True)
    os.chmod(directory, 0o755)
    return directory


def _listens(path: str) -> bool:
    """A socket's file exists before the server listens on it."""
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(path) == 0


@functools.lru_cache(maxsize=None)
def _postgres_tools() -> str:
    """Returns the directory of the programs. It is a copy if their user cannot reach them, as under /root."""
    if not PREFIX:
        return max(glob.glob("/usr/lib/postgresql/*/bin"))
    prefix = os.path.abspath(PREFIX)
    if subprocess.run(["test", "-x", prefix + "/bin/postgres"], user=_POSTGRES_USER).returncode == 0:
        return prefix + "/bin"

    copy = _lasting_directory() + "/databases"  # the programs contain absolute paths, which micromamba rewrites
    subprocess.run(["micromamba", "create", "-q", "-y", "-p", copy, "--clone", prefix], check=True, umask=0o022)
    return copy + "/bin"


def start_postgres(case: unittest.TestCase) -> Dict[str, Any]:
    """Returns the arguments of psycopg.connect."""
    directory, tools = _directory(case), _postgres_tools()

    def run(tool: str, *args: str) -> None:
        subprocess.run([f"{tools}/{tool}", "-D", directory + "/data", *args], check=True, cwd=directory,
                       stdout=subprocess.DEVNULL, user=_POSTGRES_USER)
    run("initdb", "-A", "trust", "-U", "postgres", "-E", "UTF8", "-N")
    run("pg_ctl", "-l", directory + "/log", "-o", f"-h '' -k {directory} -c fsync=off", "start")
    case.addCleanup(run, "pg_ctl", "stop", "-m", "immediate")
    return {"host": directory, "user": "postgres", "dbname": "postgres"}


def start_pgbouncer(case: unittest.TestCase, postgres: Dict[str, Any]) -> Dict[str, Any]:
    """Returns the arguments of psycopg.connect. All clients share one server connection, in transaction mode."""
    directory = _directory(case)
    with open(directory + "/pgbouncer.ini", "w") as file:
        file.write(f"[databases]\npostgres = host={postgres['host']} user=postgres\n"
                   f"[pgbouncer]\nunix_socket_dir = {directory}\nlisten_port = 5432\nauth_type = any\n"
                   "pool_mode = transaction\ndefault_pool_size = 1\n")
    server = subprocess.Popen(["/usr/sbin/pgbouncer", "-q", file.name], user=_POSTGRES_USER)
    case.addCleanup(server.wait)
    case.addCleanup(server.kill)
    until(lambda: _listens(directory + "/.s.PGSQL.5432"), "PgBouncer")
    return {**postgres, "host": directory}


@functools.lru_cache(maxsize=None)
def _oracle_data() -> str:
    """Returns a data directory to copy, because initializing one takes seconds."""
    directory = _lasting_directory()
    Path(directory, "init.sql").write_text(
        "CREATE DATABASE test;\n"
        "CREATE USER ''@localhost;\n"  # drivers log in under the name of the system's user
        "GRANT ALL ON *.* TO ''@localhost WITH GRANT OPTION;\n")
    subprocess.run([PREFIX + "/bin/mysqld", *_MYSQL_OPTIONS, *_ORACLE_OPTIONS, "--initialize-insecure",
                    f"--datadir={directory}/data", f"--tmpdir={directory}", f"--init-file={directory}/init.sql"],
                   check=True, stderr=subprocess.DEVNULL)
    return directory + "/data"


def start_mysql(case: unittest.TestCase) -> Dict[str, Any]:
    """Returns the arguments of pymysql.connect."""
    directory = _directory(case)
    if ORACLE:
        shutil.copytree(_oracle_data(), directory + "/data")
        command = [PREFIX + "/bin/mysqld", *_MYSQL_OPTIONS, *_ORACLE_OPTIONS]
    else:
        os.makedirs(directory + "/data/test")
        command = ["/usr/sbin/mariadbd", *_MYSQL_OPTIONS, "--skip-grant-tables", "--innodb-log-file-size=4M"]
    server = subprocess.Popen(
        [*command, f"--datadir={directory}/data", f"--socket={directory}/socket", "--skip-networking",
         f"--tmpdir={directory}"],  # a server that starts deletes the temporary tables that it finds there
        stderr=subprocess.DEVNULL)
    case.addCleanup(server.wait)
    case.addCleanup(server.kill)
    until(lambda: _listens(directory + "/socket"), "MySQL")
    return {"unix_socket": directory + "/socket", "database": "test"}
