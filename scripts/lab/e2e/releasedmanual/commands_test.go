//go:build linux

package releasedmanual

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"phonond/scripts/harness/proctest"
)

var (
	// invocation matches a call of either program, up to a shell operator or the command that runs under a lock.
	invocation = regexp.MustCompile(`(?:^|^\$ |\| |-- |ssh \S+ |# runs | /usr/)(?:bin/)?` +
		`(phonon(?:d|ctl) [^|&;#]*?)(?: -- |[|&;#]|$)`)
	// shorthand matches a command line of phononctl from which the prose has omitted the program.
	shorthand = regexp.MustCompile(`^(backup|clock|digest|export|groups|import --|lock|locks|members|mirror|node|` +
		`place|records|recover|references|region|regions|restore|sessions|status|survive|tokens|transfer-leader|` +
		`upgrade)( |$|\b[a-z])`)
	// message matches the quoted messages that look like a shorthand.
	message = regexp.MustCompile(`^node (\.\.\.|clocks) `)

	shellWord   = regexp.MustCompile(`'[^']*'|"[^"]*"|\S+`)
	commandWord = regexp.MustCompile(`^[a-z][a-z-]*$`)
	longFlag    = regexp.MustCompile(`--[a-z][a-z0-9-]*`)

	// placeholders has values for the placeholders whose form a parser may check.
	placeholders = strings.NewReplacer("NUMBER", "1", "backup.NAME=VALUE", "backup.upload=true")
	// exampleNames are the arguments in the manual that look like subcommands.
	exampleNames = []string{"nightly", "uploads", "west"}
	// foreignFlags are the flags of other programs that the prose names on their own.
	foreignFlags = []string{"--appenddirname", "--appendfilename", "--appendonly", "--cascade", "--without-mingle"}
)

// commandLines returns the released command lines of phonond and phononctl, each with a page that has it.
func commandLines(pages []page) map[string]string {
	lines := map[string]string{}
	for _, p := range pages {
		for _, text := range slices.Concat(p.shell, p.inline) {
			for _, match := range invocation.FindAllStringSubmatch(strings.TrimSpace(text), -1) {
				lines[oneLine(match[1])] = p.path
			}
		}
		for _, span := range p.inline {
			if shorthand.MatchString(span) && !message.MatchString(span) {
				lines["phononctl "+span] = p.path
			}
		}
	}
	return lines
}

// help runs a command line with --help appended, so that the program parses it, and does nothing.
func help(t *testing.T, words ...string) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), proctest.Timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, filepath.Join(tree, "bin", words[0]), append(slices.Clone(words[1:]), "--help")...)
	cmd.Dir = t.TempDir()
	output, err := cmd.CombinedOutput()
	return string(output), err
}

// parse returns the help of a command line, or an error unless the program knows its command and its flags.
func parse(t *testing.T, line string) (string, error) {
	words := shellWord.FindAllString(placeholders.Replace(strings.TrimSuffix(line, " --help")), -1)
	for i, word := range words {
		words[i] = strings.Trim(word, `'"`)
	}
	if _, err := help(t, append(slices.Clone(words), "--no-such-flag")...); err == nil {
		return "", errors.New("--help hides an unknown flag, so it does not show that the line is valid")
	}
	text, err := help(t, words...)
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, text)
	}

	// For an unknown subcommand, a program may show the help of the parent.
	command := words[:1]
	for _, word := range words[1:] {
		if !commandWord.MatchString(word) || slices.Contains(exampleNames, word) {
			break
		}
		command = words[:len(command)+1]
	}
	if !regexp.MustCompile(strings.Join(command, ` (\S+\|)?\[?`) + `\b`).MatchString(text) {
		return "", fmt.Errorf("the help is not that of %q:\n%s", command, text)
	}
	return text, nil
}

// This test also covers the command lines that need ssh, systemd or Kubernetes, and those in the prose.
func TestCommandLinesParse(t *testing.T) {
	pages := releasedPages(t)
	lines := commandLines(pages)
	wantAtLeast(t, "command lines", len(lines), 115)
	var helps strings.Builder
	for _, line := range slices.Sorted(maps.Keys(lines)) {
		text, err := parse(t, line)
		if err != nil {
			t.Errorf("%s: %s: %v", lines[line], line, err)
		}
		helps.WriteString(text)
	}
	for _, topic := range []string{"flags", "status"} { // "help flags" and "help COMMAND"
		text, err := exec.CommandContext(t.Context(), filepath.Join(tree, "bin/phononctl"), "help", topic).Output()
		check(t, err)
		helps.Write(text)
	}

	// The prose also names flags without their command.
	known := append(longFlag.FindAllString(helps.String(), -1), foreignFlags...)
	flags := map[string]string{}
	for _, p := range pages {
		for _, span := range p.inline {
			if flag := longFlag.FindString(span); flag != "" && strings.HasPrefix(span, flag) {
				flags[flag] = p.path
			}
		}
	}
	for flag, path := range flags {
		if !slices.Contains(known, flag) {
			t.Errorf("%s: no command has the flag %s", path, flag)
		}
	}
	wantAtLeast(t, "flags", len(flags), 100)
}
