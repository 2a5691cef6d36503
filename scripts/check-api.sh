#!/bin/bash
# Usage: check-api.sh
#
# Fails if a package that was public in the last release has changed incompatibly, as apidiff sees it.
set -euo pipefail

apidiff=golang.org/x/exp/cmd/apidiff@v0.0.0-20261121134650-e1094eeca1b5
list=docs/develop/public-packages.txt
export GOWORK=off

version() { git show "$1:./cmd/release/release.go" | sed -n 's/^const Last = "\(.*\)"$/\1/p'; }

# last_release prints the commit that raised the constant Last to its value. One that lowers it withdraws a candidate.
last_release() {
	local base=HEAD commit last
	[ -n "$(git status --porcelain)" ] || base=HEAD^ # a release must not be compared with itself
	last=$(version $base)
	for commit in $(git log --format=%h -G'^const Last = ' $base -- cmd/release/release.go); do
		if [ "$(version "$commit")" = "$last" ] && printf '%s\n' "$(version "$commit^")" "$last" | sort -CV; then
			echo "$commit"
			return
		fi
	done
}

release=$(last_release 2>/dev/null) || true
if [ -z "$release" ] || [ "$(git rev-parse --is-shallow-repository)" = true ]; then
	echo "not a full git clone: the Go API is not compared with the last release"
	exit 0
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/release"
git archive "$release" | tar -x -C "$work/release"
${GO:-go} run -exec cp "$apidiff" "$work/apidiff"

# apidiff takes any change of a constraint for incompatible. These only loosen it: every type of Key is comparable, so
# each instantiation that compiled still does, also one with a type parameter that Key constrains.
compatible='- Aggregator: changed from Aggregator[K Key, V any] to Aggregator[K comparable, V any]
- AggregatorOptions: changed from AggregatorOptions[K Key, V any] to AggregatorOptions[K comparable, V any]
- Row: changed from Row[K Key, V any] to Row[K comparable, V any]'
signature='(context.Context, *Client, string, AggregatorOptions[K, V]) (*Aggregator[K, V], error)'
compatible+="
- NewAggregator: changed from func[K Key, V any]$signature to func[K comparable, V any]$signature"

# apidiff does not follow an alias into another package, so it reports each type of 0.6.0's client that is declared in
# client/admin. follow_aliases replaces such lines with what apidiff finds in the types' declarations there.
follow_aliases() {
	sed 's|[^] (*]*/client/admin\.||g' | sed '/: changed from \(.*\) to \1$/d'
	"$work/apidiff" -incompatible "$work/api" ./client/admin | sed -E '/^- [A-Za-z0-9]+: removed$/d; /^- New: /d'
}

# Removing a package from the list does not exempt it.
packages=$(cat "$work/release/$list" 2>/dev/null || cat "$list")
status=0
for package in $packages; do
	[ -d "$work/release/$package" ] || continue
	(cd "$work/release" && "$work/apidiff" -w "$work/api" "./$package")
	changes=$("$work/apidiff" -incompatible "$work/api" "./$package" 2>&1) || changes+=$'\n'"apidiff failed"
	if [ "$package" = client ] && [ ! -d "$work/release/client/admin" ]; then
		changes=$(follow_aliases <<<"$changes")
	fi
	changes=$(grep -vFx -e "$compatible" <<<"$changes") || true
	if [ -n "$changes" ]; then
		echo "package $package breaks programs that were written for the last release ($release):"
		echo "$changes"
		status=1
	fi
done
exit $status
