#!/bin/sh
# Prints the help of a binary and of its subcommands, as input for help2man: manual.sh PROGRAM
set -eu

program=$1

# page [COMMAND] prints a help page without its footer. help2man would move examples to a section of their own.
page() {
	"$program" "$@" --help | sed -e '/^For --addr /d' -e 's/^Examples:/For example:\n/' -e 's/^  # \(.*\)/\1:\n/'
}

# about COMMAND prints a section about a command.
about() {
	printf '\n*%s*\n\n' "$(basename "$program") $*"
	page "$@" | sed -e 's/^Usage: //' -e 's/^   or: /\n/'
}

# below [COMMAND] prints sections about all subcommands of a command, recursively.
below() {
	"$program" "$@" --help | sed -n '/[Cc]ommands:$/,/^$/s/^  \([a-z][a-z-]*\).*/\1/p' | while read -r name; do
		case $name in help | completion) continue ;; esac
		about "$@" "$name"
		below "$@" "$name"
	done
}

page
case $program in *phononctl) about flags ;; esac
below
