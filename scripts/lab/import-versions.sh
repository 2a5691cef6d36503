#!/bin/sh
# Imports from the installed redis-server and from other versions of Redis and Valkey, both directly and
# through their RDB files. It installs those from conda-forge into bin/servers, and so needs micromamba.
# Its arguments go to the test: -update rewrites the golden files.
set -eu

cd "$(dirname "$0")/../.."
servers=$(command -v redis-server)
for package in redis-server=6.2 redis-server=7.2 redis-server=7.4 redis-server=8.6 redis-server=8.8 valkey-server=9.1; do
	program=${package%=*}
	dir=$PWD/bin/servers/$program-${package#*=}
	[ -x "$dir/bin/$program" ] || micromamba create -q -y -p "$dir" -c conda-forge "$package"
	servers="$servers $dir/bin/$program"
done
exec go test -count=1 -v ./cmd/internal/transfer -run TestImportFromServerVersions -servers "$servers" "$@"
