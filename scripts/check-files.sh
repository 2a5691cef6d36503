#!/bin/bash
# Fails if git tracks a file above 500 KB, or an executable binary. Both are usually build output,
# and would stay in the history forever.
set -euo pipefail

limit=500000

if ! git rev-parse --git-dir >/dev/null 2>&1; then
	echo "not a git checkout: tracked files are not checked"
	exit 0
fi

status=0
while IFS= read -r -d '' entry; do
	file=${entry#*$'\t'}
	[ -f "$file" ] || continue
	# git reports the line endings of a binary file as -text.
	if [[ $entry == *w/-text* ]]; then
		case $(od -An -N4 -tx1 <"$file" | tr -d ' ') in
		7f454c46 | feedfac[ef] | c[ef]faedfe | cafebabe | 4d5a* | 0061736d) # ELF, Mach-O, PE, WebAssembly
			echo "$file is an executable binary: remove it with git rm --cached"
			status=1
			continue
			;;
		esac
	fi
	if size=$(wc -c <"$file") && ((size > limit)); then
		echo "$file has $((size / 1000)) KB, and the limit for a tracked file is $((limit / 1000)) KB"
		status=1
	fi
done < <(git ls-files -z --eol)
exit $status
