#!/bin/sh
# Runs the repository's fuzz targets one after another, and prints a line for each:
#
#	fuzz.sh [DURATION [PATTERN]]
#
# DURATION is passed to go test -fuzztime (default 30s). PATTERN is an extended regular expression
# that selects among lines such as "./fsm FuzzMachines" (default: all). If a target fails, the script
# prints its output, continues with the others, and fails at the end.
set -eu

cd "$(dirname "$0")/.."
export GOWORK="$PWD/scripts/go.work"
duration=${1:-30s}
pattern=${2:-.}

# Processes that the targets start run in this directory, which identifies any leaked redis-server.
work=$(mktemp -d)
export TMPDIR="$work"
finish() {
	for process in /proc/[0-9]*; do
		case $(readlink "$process/cwd" 2>/dev/null || true) in
		"$work"/*) kill -9 "${process#/proc/}" 2>/dev/null || true ;;
		esac
	done
	rm -rf "$work"
}
trap finish EXIT
trap 'exit 130' INT TERM

targets=$(grep -rEo '^func Fuzz[[:alnum:]_]+' --include='*_test.go' . |
	sed -E 's|/[^/]*_test.go:func | |' | sort | grep -E -- "$pattern") || {
	echo "fuzz: no target matches $pattern" >&2
	exit 1
}
failed=
while read -r package target; do
	start=$(date +%s)
	verdict=ok
	# Limit the minimization of interesting inputs, which occupies all workers. A failing input is
	# minimized too, and saved in testdata.
	go test -run '^$' -fuzz "^$target\$" -fuzztime "$duration" -fuzzminimizetime 200x "$package" \
		>"$work/log" 2>&1 </dev/null || verdict=FAILED
	figures=$(sed -nE 's/.*(execs: [0-9]+).*(new interesting: [0-9]+).*/\1, \2/p' "$work/log" | tail -1)
	printf '%-6s %-20s %-22s %s, %d s\n' "$verdict" "$package" "$target" "${figures:-execs: 0}" $(($(date +%s) - start))
	if [ "$verdict" != ok ]; then
		failed="$failed $target"
		grep -v '^fuzz: elapsed' "$work/log" || true
	fi
done <<EOT
$targets
EOT
if [ -n "$failed" ]; then
	echo "fuzz: findings in$failed" >&2
	exit 1
fi
