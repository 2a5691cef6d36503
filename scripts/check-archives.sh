#!/bin/bash
# Usage: check-archives.sh PACKAGES...
#
# Fails if a package compiles to an archive above its limit. Unlike compile time, size does not depend on the load.
set -euo pipefail

# limit prints the limit of a package in MB. The limits hold with debug information too.
limit() {
	case $1 in
	*/fsm | */fsm/internal/datatype | */fsm/internal/object) echo 40 ;; # the B-trees
	*/client | */observe/console | */internal/mirrortoredis | */cmd/internal/transfer) echo 22 ;; # go-redis
	*/cmd/phononctl) echo 24 ;;                                                                   # go-redis and cobra
	*/lab/e2e/tables) echo 32 ;;                                                                  # an aggregator for each of six key types
	*/cluster/test/* | */docs/examples/* | */scripts/harness/* | */scripts/lab/*) echo 25 ;; # many of these are clients
	*) echo 10 ;;
	esac
}

archives=$(${GO:-go} list -export -f '{{if .Export}}{{.ImportPath}} {{.Export}}{{end}}' "$@")
status=0
[ -n "$archives" ] || { echo "no package matches $*"; exit 1; }
while read -r package archive; do
	size=$(($(wc -c <"$archive"))) allowed=$(limit "$package")
	if ((size > allowed * 1000000)); then
		echo "$package compiles to $((size / 1000000)).$((size / 100000 % 10)) MB, and its limit is $allowed MB"
		status=1
	fi
done <<<"$archives"
if ((status)); then
	cat <<-'END'
		Such a package usually imports a type that reaches the state machine's B-trees or go-redis's client, and
		compiles all their generic code again. That adds 5 to 10 CPU seconds to every build, and again to its tests
		and each of its importers. Put the type behind an interface: see "Build time" in docs/develop/contributing.md.
	END
fi
exit $status
