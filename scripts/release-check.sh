#!/bin/bash
# Usage: release-check.sh [TARGET...]
#
# Runs the make targets that a release needs, or only the named ones, and prints a table of all. It goes on after a
# failure. Results are kept for each commit, so a second run repeats only what has not passed. It succeeds if all have.
set -euo pipefail

# Each line has a target, and what it needs beyond Go. The quick ones come first. A fuzzer that fails saves its input in
# the checkout, so it comes last.
checks='lint history
test debian
test-long debian history
test-processes debian root
check debian
test-seeds debian
packages debian
lint-packages debian
try-packages debian root
published
manual-released debian history
python-newest history micromamba
compat debian
clients debian root micromamba
console debian
chart history micromamba
image debian root history
rollout debian root
pods debian
deploy debian root
drill debian root micromamba
alerts debian root
import debian
import-versions debian micromamba
life
moves
hostile
expensive
sizes debian
waiters
sessions
snapshots
backups debian
neighbours debian
bench debian
performance debian
tables debian micromamba
updates debian history
mixups debian
regions debian root
upgrade debian history
operations
mirror debian root micromamba
links
torture debian root
sim-release history
planted debian root history
fuzz debian'

available() {
	case $1 in
	root) [ "$(id -u)" = 0 ] ;;
	debian) command -v apt-get ;;
	history) [ "$(git rev-parse --is-shallow-repository)" = false ] ;;
	*) command -v "$1" ;;
	esac >/dev/null
}

die() {
	echo "release-check: $*" >&2
	exit 2
}

# A result counts only for the commit that it was measured on.
commit=$(git rev-parse --short=12 HEAD)
unchanged() { [ -z "$(git status --porcelain)" ] && [ "$(git rev-parse --short=12 HEAD)" = "$commit" ]; }
unchanged || die "the checkout has uncommitted changes; commit or remove them"
for name in "$@"; do
	cut -d' ' -f1 <<<"$checks" | grep -xF -- "$name" >/dev/null || die "there is no check $name; $0 lists them"
done
results=bin/release-check/$commit
mkdir -p "$results"

# "make -i", or a variable that makes a target do less, must not turn a check into a pass. Most targets read the
# variable of their own name.
# shellcheck disable=SC2046 # a list
unset MAKEFLAGS MFLAGS SEED SEEDS FIRST FOR FAULTS ONLY SIMFLAGS SEARCH MIXED DEFECTS FUZZTIME IMPORT_KEYS PYTHON_TESTS PYTHON_NEWEST \
	$(cut -d' ' -f1 <<<"$checks" | tr 'a-z-' 'A-Z_')

# "performance" runs the workloads that have a table in the manual, and "bench" the others.
export PERFORMANCE=-dry-run BENCHFLAGS="-work incrs,gets,zipf,regions,large-sadd,large-zadd,snapshots"

passed() { grep -qs '^passed' "$results/$1"; }

# run TARGET NEED... writes the target's result and log.
run() {
	local target=$1 goals=("$1") need lacks='' result=passed began=$SECONDS
	for need in "${@:2}"; do
		available "$need" || lacks="$lacks $need"
	done
	if [ -n "$lacks" ]; then
		echo "could not run: needs$lacks" >"$results/$target"
		return
	fi
	echo "--- make $target >$results/$target.log"
	[[ $* != *debian* ]] || goals=(tools "$target")
	REQUIRE_TOOLS=1 make "${goals[@]}" >"$results/$target.log" 2>&1 </dev/null || result=FAILED
	if ! unchanged; then
		echo "FAILED: the checkout has changed meanwhile" | tee "$results/$target"
		git status --short
		report
	fi
	echo "$result in $(((SECONDS - began + 59) / 60)) min" | tee "$results/$target"
}

report() {
	local target status=0
	printf '\nChecks of %s, with logs in %s:\n\n| %-15s | result |\n|---|---|\n' "$commit" "$results" make
	while read -r target _; do
		printf '| %-15s | %s |\n' "$target" "$(cat "$results/$target" 2>/dev/null || echo 'not run')"
		passed "$target" || status=1
	done <<<"$checks"
	exit $status
}

trap report INT
while read -r -a check; do
	if ! passed "${check[0]}" && [[ $# = 0 || " $* " == *" ${check[0]} "* ]]; then
		run "${check[@]}"
	fi
done <<<"$checks"
report
