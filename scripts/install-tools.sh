#!/bin/sh
# Installs the Debian packages that the tests and "make torture" need: redis-server as the reference,
# its tools, and on Linux the tools for network and disk faults. An argument (alerts, clients, console,
# deploy, image, lint-packages, packages, python, try-packages or updates) adds the packages for the make target of that name.
# The argument snippets adds those that the code blocks of the manual use.
# It does nothing if all tools are already installed. "make test" never calls it.
set -eu

packages=
# need PACKAGE TOOL... adds the package if one of its tools is missing.
need() {
	package=$1
	shift
	for tool in "$@"; do
		if ! PATH="$PATH:/usr/sbin:/sbin" command -v "$tool" >/dev/null; then
			packages="$packages $package"
			return
		fi
	done
}
need git git
need redis-server redis-server
need redis-tools redis-cli redis-benchmark
if [ "$(uname)" = Linux ]; then
	need iproute2 ip
	need nftables nft
	need strace strace
	need e2fsprogs mkfs.ext4
	need util-linux fsfreeze nsenter
	need mount mount umount
fi
# module NAME... adds the packages of modules that Debian's own Python lacks.
module() {
	for module; do
		if ! /usr/bin/python3 -c "import $module" 2>/dev/null; then
			packages="$packages python3-$(echo "$module" | tr '_[:upper:]' '-[:lower:]')"
		fi
	done
}
if [ "${1-}" = image ] && [ "$(uname)" = Linux ]; then
	need buildah buildah
	need ca-certificates update-ca-certificates
fi
if [ "${1-}" = packages ]; then
	need ca-certificates update-ca-certificates
	need help2man help2man
	need dpkg dpkg-deb
	module setuptools wheel
fi
if [ "${1-}" = latency ]; then
	need vde2 vde_switch wirefilter
fi
if [ "${1-}" = lint-packages ]; then
	need lintian lintian
fi
if [ "${1-}" = deploy ]; then
	need help2man help2man
	need openssl openssl
	need curl curl
	need debootstrap debootstrap
	need systemd-container systemd-nspawn
	need haproxy haproxy
fi
if [ "${1-}" = try-packages ]; then
	need debootstrap debootstrap
	module setuptools wheel pip venv redis
fi
case "${1-}" in python | clients | updates | console)
	if ! ls /usr/lib/postgresql/*/bin/initdb >/dev/null 2>&1; then
		need postgresql initdb
	fi
	need mariadb-server mariadbd mariadb-install-db
	;;
esac
case "${1-}" in python | clients | updates)
	need mypy mypy
	need pgbouncer pgbouncer
	module flake8 redis gevent gunicorn psycopg psycopg_pool psycopg2 pymysql aiosqlite asyncpg django sqlalchemy
	module aiomysql MySQLdb
	;;
esac
case "${1-}" in python | clients)
	need uwsgi-core uwsgi
	[ -e /usr/lib/uwsgi/plugins/python3_plugin.so ] || packages="$packages uwsgi-plugin-python3"
	module celery rq django sqlalchemy psycopg2 confluent_kafka jedi
	module pytest pytest_subtests pytest_timeout
	/usr/bin/python3 -c 'import xdist' 2>/dev/null || packages="$packages python3-pytest-xdist"
	;;
esac
if [ "${1-}" = updates ]; then
	need util-linux setpriv
	need sqlite3 sqlite3
	need gcc cc
	if ! echo '#include <sqlite3.h>' | cc -xc -E - >/dev/null 2>&1; then
		packages="$packages libsqlite3-dev libc6-dev"
	fi
fi
if [ "${1-}" = console ]; then
	need chromium chromium
	need util-linux setpriv
	need nodejs node
	need npm npm
fi
if [ "${1-}" = snippets ]; then
	need curl curl
	need gunicorn gunicorn
	need haproxy haproxy
	need nodejs node
	need npm npm
	need prometheus prometheus
fi
if [ "${1-}" = alerts ]; then
	need prometheus prometheus promtool
	need prometheus-alertmanager prometheus-alertmanager
fi
if [ "${1-}" = clients ]; then
	need nodejs node
	need npm npm
	need bsdutils script
	need ruby-sidekiq sidekiq
	module portalocker
	need php-cli php
	need prometheus-redis-exporter prometheus-redis-exporter
	need haproxy haproxy
	need gcc cc
	if ! printf '#include <hiredis/hiredis.h>\nint main(void) { return 0; }' | cc -xc -fsyntax-only - 2>/dev/null; then
		packages="$packages libhiredis-dev libc6-dev"
	fi
	if ! php -r "exit((int) !stream_resolve_include_path('Predis/Autoloader.php'));" 2>/dev/null; then
		packages="$packages php-nrk-predis"
	fi
	for component in queue redis events; do
		if ! php -r "exit((int) !stream_resolve_include_path('Illuminate/'.ucfirst('$component').'/autoload.php'));" 2>/dev/null; then
			packages="$packages php-illuminate-$component"
		fi
	done
	if ! php -r 'exit((int) !extension_loaded("redis"));' 2>/dev/null; then
		packages="$packages php-redis"
	fi
fi
# A distribution has only one version of Redis, and it may be another.
check_redis() {
	if ! redis-server --version | grep -q ' v=7\.0\.'; then
		echo "install-tools: the tests that use Redis need redis-server 7.0: build that version, and put it first in your PATH" >&2
	fi
}
if [ -z "$packages" ]; then
	check_redis
	exit 0
fi
if ! command -v apt-get >/dev/null; then
	echo "install-tools: apt-get not found: install the equivalents of these Debian packages (Redis must be 7.0):$packages" >&2
	exit 1
fi
root=
if [ "$(id -u)" != 0 ]; then
	if ! command -v sudo >/dev/null; then
		echo "install-tools: sudo not found: as root, run apt-get install$packages" >&2
		exit 1
	fi
	root="sudo"
fi

# Keep the packages of Redis and PostgreSQL from starting their services, which would take ports 6379 and 5432.
policy=/usr/sbin/policy-rc.d
if [ ! -e $policy ]; then
	printf '#!/bin/sh\nexit 101\n' | $root tee $policy >/dev/null
	$root chmod +x $policy
	trap '$root rm -f $policy' EXIT
fi
$root apt-get update -q
# shellcheck disable=SC2086 # a list
$root env DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-install-recommends $packages </dev/null
check_redis
