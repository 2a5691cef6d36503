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

# Removing a package from the list does not exempt it.
packages=$(cat "$work/release/$list" 2>/dev/null || cat "$list")
status=0
for package in $packages; do
	[ -d "$work/release/$package" ] || continue
	(cd "$work/release" && "$work/apidiff" -w "$work/api" "./$package")
	changes=$("$work/apidiff" -incompatible "$work/api" "./$package" 2>&1) || changes+=$'\n'"apidiff failed"
	if [ -n "$changes" ]; then
		echo "package $package breaks programs that were written for the last release ($release):"
		echo "$changes"
		status=1
	fi
done
exit $status
