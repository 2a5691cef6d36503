// Command version prints the version of this checkout: 0.3.0 for the release commit itself, and for example
// 0.3.1-dev.20270105.1042+7a9b61c for a later commit. The environment variable VERSION overrides it.
//
// With -packages it also prints the version in Debian's syntax, and fails if apt could not order that version
// relative to others.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"phonond/cmd/release"
)

func main() {
	packages := flag.Bool("packages", false, "also print the version in Debian's syntax, and fail if it is unsuitable for packages")
	flag.Parse()
	version, err := find(*packages)
	if err != nil {
		fmt.Fprintln(os.Stderr, "version:", err)
		os.Exit(1)
	}
	if *packages {
		version += " " + debian(version)
	}
	fmt.Println(version)
}

// find returns the version of the project in the current directory.
func find(packages bool) (string, error) {
	if version, given := os.LookupEnv("VERSION"); given {
		return version, check(version, packages)
	}
	last, err := lastRelease("HEAD")
	if err != nil {
		if _, missing := os.Stat(".git"); packages && missing == nil {
			return "", fmt.Errorf("cannot determine the commit: %w\nGive the packages a version: make packages VERSION=1.2.3", err)
		}
		version := release.Version("")
		if packages && version != release.Last {
			fmt.Fprintf(os.Stderr, "version: not a git checkout, so apt may misorder packages built on the same day; set a version: make packages VERSION=1.2.3\n")
		}
		return version, nil
	}
	changes, err := git("status", "--porcelain")
	if err != nil {
		return "", err
	}
	if changes == "" {
		if released, err := isRelease(last); released || err != nil {
			return last, err
		}
	}
	c, err := head()
	c.Changed = changes != ""
	if err == nil && c.Count == 0 && packages {
		err = errors.New("this clone is shallow, so apt could not order the package's version: run \"git fetch --unshallow\", or give the packages a version: make packages VERSION=1.2.3")
	}
	return c.After(last), err
}

// maxLength is the longest version that a node can announce to its peers.
const maxLength = 64

// check validates a version given by the user.
func check(version string, packages bool) error {
	switch {
	case version == "":
		return errors.New("VERSION is empty: leave it out, or write for example VERSION=1.2.3")
	case len(version) > maxLength:
		return fmt.Errorf("VERSION=%s is longer than %d characters", version, maxLength)
	case !regexp.MustCompile(`^[!-~]+$`).MatchString(version):
		return fmt.Errorf("VERSION=%q has a space, or a character that is not ASCII", version)
	case packages && !regexp.MustCompile(`^[A-Za-z0-9.+~-]+$`).MatchString(version):
		return fmt.Errorf("VERSION=%s: a package's version has only letters, digits, and the characters . + ~ -", version)
	}
	return nil
}

// debian converts a version to Debian's syntax, in which "~" introduces a pre-release, which sorts before the
// release, and "-" would introduce the package revision.
func debian(version string) string {
	number := strings.TrimPrefix(version, "v")
	if !regexp.MustCompile(`^\d.*\.`).MatchString(number) {
		number = "0+" + version // the version is a word or a hash, but Debian's must start with a digit
	}
	if i := strings.IndexAny(number, "-+"); i >= 0 && number[i] == '-' {
		number = number[:i] + "~" + number[i+1:]
	}
	return strings.ReplaceAll(number, "-", "+")
}

// isRelease reports whether HEAD is the commit of the given release: it raised the release number or carries
// the tag.
func isRelease(last string) (bool, error) {
	tags, err := git("tag", "--points-at", "HEAD")
	if err != nil {
		return false, err
	}
	if slices.Contains(strings.Fields(tags), "v"+last) {
		return true, nil
	}
	parents, err := git("rev-parse", "HEAD^@")
	if err != nil || parents == "" {
		return false, err
	}
	for parent := range strings.FieldsSeq(parents) {
		// The commit that first added the constant release.Last is not a release.
		if before, err := lastRelease(parent); err != nil || slices.Compare(numbers(before), numbers(last)) >= 0 {
			return false, nil
		}
	}
	return true, nil
}

// lastRelease returns the value of [release.Last] in a commit.
func lastRelease(commit string) (string, error) {
	source, err := git("cat-file", "blob", commit+":./cmd/release/release.go")
	if err != nil {
		return "", err
	}
	m := regexp.MustCompile(`(?m)^const Last = "(\d+\.\d+\.\d+)"$`).FindStringSubmatch(source)
	if m == nil {
		return "", fmt.Errorf("cmd/release/release.go of commit %s has no line like const Last = \"1.2.3\"", commit)
	}
	return m[1], nil
}

func numbers(version string) (list []int) {
	for part := range strings.SplitSeq(version, ".") {
		n, _ := strconv.Atoi(part)
		list = append(list, n)
	}
	return list
}

// head describes the current commit. Its time is the maximum over all ancestors, so that a wrong clock cannot
// make versions decrease. In a shallow clone the commit count is unknown, and 0.
func head() (c release.Commit, err error) {
	list, err := git("rev-list", "--timestamp", "HEAD")
	if err != nil {
		return c, err
	}
	for line := range strings.Lines(list) {
		stamp, hash, _ := strings.Cut(strings.TrimSpace(line), " ")
		seconds, err := strconv.ParseInt(stamp, 10, 64)
		if err != nil {
			return c, fmt.Errorf("git rev-list: %w", err)
		}
		c.Count++
		if c.Count == 1 {
			c.Hash = hash
		}
		if at := time.Unix(seconds, 0); at.After(c.Time) {
			c.Time = at
		}
	}
	shallow, err := git("rev-parse", "--is-shallow-repository")
	if shallow != "false" {
		c.Count = 0
	}
	return c, err
}

func git(args ...string) (string, error) {
	out, err := exec.Command("git", args...).Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		err = fmt.Errorf("git %s: %s", args[0], strings.TrimSpace(string(exit.Stderr)))
	}
	return strings.TrimSpace(string(out)), err
}
