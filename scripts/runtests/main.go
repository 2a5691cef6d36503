// Command runtests runs "go test" for "make test" and "make test-long":
//
//	runtests [-long] PACKAGES... -- FLAGS...
//
// It runs either the long tests or all others. A test is long if its doc comment has the line "//test:long". If FLAGS
// has -run or -skip, that selects among all tests instead.
//
// Unlike "go test", it reports each package as soon as it ends, and finally says which tools the skipped tests lack.
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"time"
)

// progressInterval is the longest time without output.
const progressInterval = 15 * time.Second

func main() {
	long := flag.Bool("long", false, "run only the long tests, instead of all others")
	flag.Parse()
	patterns, flags := flag.Args(), []string(nil)
	if i := slices.Index(patterns, "--"); i >= 0 {
		patterns, flags = patterns[:i], patterns[i+1:]
	}
	signal.Notify(make(chan os.Signal, 1), os.Interrupt) // Ctrl-C also reaches "go test": outlive it, to report what failed
	if err := run(os.Stdout, *long, patterns, flags); err != nil {
		if !errors.Is(err, errFailed) {
			fmt.Fprintln(os.Stderr, "runtests:", err)
		}
		os.Exit(1)
	}
}

// errFailed is returned when tests have failed, which the report has shown.
var errFailed = errors.New("tests failed")

func run(out io.Writer, long bool, patterns, flags []string) error {
	s, err := findTests(patterns)
	if err != nil {
		return err
	}
	filter, packages := s.choose(long)
	if hasFlag(flags, "-run", "-skip") { // the user chooses, among all tests
		filter, packages = nil, s.packages
	}
	if len(packages) == 0 {
		return fmt.Errorf("no tests in %s", strings.Join(patterns, " "))
	}
	cmd := exec.Command("go", slices.Concat([]string{"test", "-json"}, filter, packages, flags)...)
	cmd.Stderr = os.Stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	r := newReport(out, len(packages), hasFlag(flags, "-v", "-bench"))
	readErr := r.follow(stdout, progressInterval)
	testErr := cmd.Wait()
	r.summarize()
	if readErr == nil && len(r.failures) > 0 {
		return errFailed
	}
	return errors.Join(readErr, testErr)
}

// hasFlag reports whether flags has one of the given ones.
func hasFlag(flags []string, names ...string) bool {
	return slices.ContainsFunc(flags, func(arg string) bool {
		name, _, _ := strings.Cut(arg, "=")
		return slices.Contains(names, name)
	})
}
