#!/bin/bash
# Prints the Go packages that have uncommitted changes, or else those of the last commit, as paths such as ./fsm.
# A file that is not in a package's directory, such as testdata, belongs to the nearest package above it.
set -euo pipefail

files=$(git -c core.quotePath=false diff --name-only --no-renames --relative HEAD -- && git -c core.quotePath=false ls-files --others --exclude-standard)
if [ -z "$files" ]; then
	files=$(git -c core.quotePath=false show --name-only --no-renames --relative --format= HEAD --)
fi
while IFS= read -r path; do
	while path=$(dirname -- "$path") && [ "$path" != . ]; do
		if [[ $path/ != */testdata/* ]] && compgen -G "$path/*.go" >/dev/null; then
			echo "./$path"
			break
		fi
	done
done <<<"$files" | sort -u
