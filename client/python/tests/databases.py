"""Starts database servers that listen only on a socket in a temporary directory."""

import glob
import os
import socket
import subprocess
import tempfile
import unittest
from typing import Any, Dict

from .harness import until


def _directory(case: unittest.TestCase) -> str:
    directory = tempfile.TemporaryDirectory()
    case.addCleanup(directory.cleanup)
    os.chmod(directory.name, 0o777)
    return directory.name


def _listens(path: str) -> bool:
    """A socket's file exists before the server listens on it."""
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(path) == 0


def start_postgres(case: unittest.TestCase) -> Dict[str, Any]:
    """Returns the arguments of psycopg.connect."""
    directory, tools = _directory(case), max(glob.glob("/usr/lib/postgresql/*/bin"))

    def run(tool: str, *args: str) -> None:
        subprocess.run([f"{tools}/{tool}", "-D", directory + "/data", *args], check=True, cwd=directory,
                       stdout=subprocess.DEVNULL, user="postgres" if os.geteuid() == 0 else None)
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
    server = subprocess.Popen(["/usr/sbin/pgbouncer", "-q", file.name], user="postgres" if os.geteuid() == 0 else None)
    case.addCleanup(server.wait)
    case.addCleanup(server.kill)
    until(lambda: _listens(directory + "/.s.PGSQL.5432"), "PgBouncer")
    return {**postgres, "host": directory}


def start_mariadb(case: unittest.TestCase) -> Dict[str, Any]:
    """Returns the arguments of pymysql.connect."""
    directory = _directory(case)
    os.makedirs(directory + "/data/test")
    server = subprocess.Popen(
        ["/usr/sbin/mariadbd", "--no-defaults", f"--datadir={directory}/data", f"--socket={directory}/socket",
         "--skip-networking", "--skip-grant-tables", "--innodb-log-file-size=4M", "--character-set-server=utf8mb4",
         *(["--user=root"] if os.geteuid() == 0 else [])], stderr=subprocess.DEVNULL)
    case.addCleanup(server.wait)
    case.addCleanup(server.kill)
    until(lambda: _listens(directory + "/socket"), "MariaDB")
    return {"unix_socket": directory + "/socket", "database": "test"}
