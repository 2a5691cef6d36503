#!/bin/sh
# Prints the help of a binary and of its subcommands, as input for help2man: manual.sh PROGRAM
set -eu

program=$1

# about COMMAND prints a section about a command, unless its help is no longer than its summary. help2man needs a description on the
# line of its flag, and a $ before an example.
about() {
	text=$("$program" "$@" --help 2>&1 | sed -e '/^Flags of all commands:/,$d' -e '/^Usage of /d' -e 's/^Usage: //' \
		-e 's/^Examples:/For example:\n/' -e 's/^  phononctl /  $ phononctl /' | sed -e '$!N;s/\n *\t/   /;P;D')
	if [ "$(echo "$text" | grep -c .)" -gt 2 ]; then
		printf '\n*%s*\n\n%s\n' "$(basename "$program") $*" "$text"
	fi
}

# below [COMMAND] prints sections about all subcommands of a phononctl command, recursively.
below() {
	"$program" "$@" --help | sed -n '/^Commands:/,/^$/s/^  \([a-z-]*\).*/\1/p' | while read -r name; do
		case $name in help | completion) continue ;; esac
		about "$@" "$name"
		below "$@" "$name"
	done
}

"$program" --help
case $program in
*phononctl) below ;;
*) for name in server dev init install config cert; do about "$name"; done ;;
esac
