//go:build unix

// Package performance generates the figures of docs/reference/performance.md and docs/develop/benchmarks.md.
// "make performance" runs it.
//
// A page is also the input. Each section has at most one command, in a code block, and each of its tables is replaced
// by the same columns of that command's output. So to add a table or a column, write its header on the page. The
// pictures that a page shows are derived from its tables.
package performance

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

const defaultPages = "docs/reference/performance.md,docs/develop/benchmarks.md"

// Run runs the subcommand "performance" with the given command-line arguments, in the root of the repository.
func Run(ctx context.Context, args []string) error {
	fs := flag.NewFlagSet("performance", flag.ContinueOnError)
	paths := fs.String("page", defaultPages, "comma-separated `files` to update; their pictures are written beside them")
	only := fs.String("only", "", "comma-separated `anchors` of the sections to measure (default all)")
	skip := fs.String("skip", "", "comma-separated `anchors` of sections not to measure")
	redraw := fs.Bool("redraw", false, "measure nothing, and only derive the pictures from the tables")
	dryRun := fs.Bool("dry-run", false, "write no file, and only check that the commands succeed and print every figure")
	if err := fs.Parse(args); err != nil {
		return err
	}
	if fs.NArg() > 0 {
		return fmt.Errorf("%q is not a flag; select sections with -only", fs.Arg(0))
	}
	if *redraw {
		return redrawAll(splitList(*paths), *dryRun)
	}
	benchmarks, err := selectBenchmarks(splitList(*paths), splitList(*only), splitList(*skip))
	if err != nil {
		return err
	}
	env, err := describeEnvironment(ctx)
	if err != nil {
		return err
	}
	return measureAll(ctx, benchmarks, env, *dryRun)
}

func splitList(list string) []string { return strings.Fields(strings.ReplaceAll(list, ",", " ")) }

func redrawAll(paths []string, dryRun bool) error {
	for _, path := range paths {
		p, err := readPage(path)
		if err != nil {
			return err
		}
		if err := p.write(path, dryRun); err != nil {
			return err
		}
	}
	return nil
}

// benchmark is a section that has a command.
type benchmark struct{ path, anchor string }

// selectBenchmarks returns the sections to measure.
func selectBenchmarks(paths, only, skip []string) ([]benchmark, error) {
	var anchors []string
	var selected []benchmark
	for _, path := range paths {
		p, err := readPage(path)
		if err != nil {
			return nil, err
		}
		for _, s := range p {
			if s.command() == "" {
				continue
			}
			anchors = append(anchors, s.anchor)
			if (len(only) == 0 || slices.Contains(only, s.anchor)) && !slices.Contains(skip, s.anchor) {
				selected = append(selected, benchmark{path: path, anchor: s.anchor})
			}
		}
	}
	for _, anchor := range slices.Concat(only, skip) {
		if !slices.Contains(anchors, anchor) {
			return nil, fmt.Errorf("%q is not a generated section; choose among %s", anchor, strings.Join(anchors, ", "))
		}
	}
	return selected, nil
}

// measureAll continues after a failure, so that one broken benchmark does not waste a long run.
func measureAll(ctx context.Context, benchmarks []benchmark, env environment, dryRun bool) error {
	var failed []string
	var errs []error
	for _, b := range benchmarks {
		began := time.Now()
		outcome := "measured"
		if err := measure(ctx, b.path, b.anchor, env, dryRun); err != nil {
			outcome = "FAILED"
			failed = append(failed, b.anchor)
			errs = append(errs, fmt.Errorf("%s: %w", b.anchor, err))
		}
		fmt.Printf("== %s: %s after %v\n", b.anchor, outcome, time.Since(began).Round(time.Second))
	}
	if len(failed) > 0 {
		flags := "-only " + strings.Join(failed, ",")
		if dryRun {
			flags += " -dry-run"
		}
		return fmt.Errorf("these sections are unchanged:\n%w\nrepeat them with: make performance VERSION=%s PERFORMANCE=%q",
			errors.Join(errs...), env.version, flags)
	}
	return nil
}

// measure runs the command of one section, and writes the page.
func measure(ctx context.Context, path, anchor string, env environment, dryRun bool) error {
	p, err := readPage(path)
	if err != nil {
		return err
	}
	s := p.section(anchor)
	var output strings.Builder
	cmd := exec.CommandContext(ctx, "sh", "-c", "exec env "+s.command())
	cmd.Stdout = io.MultiWriter(os.Stdout, &output)
	cmd.Stderr = os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // lets the benchmark stop its servers
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s: %w", s.command(), err)
	}
	p, err = readPage(path) // it may have been edited meanwhile
	if err != nil {
		return err
	}
	if err := p.section(anchor).update(output.String(), env.version); err != nil {
		return err
	}
	p.setMachine(env.machine)
	return p.write(path, dryRun)
}

// write writes the page and its pictures, or nothing if a figure that they need is missing. A dry run only checks that.
func (p page) write(path string, dryRun bool) error {
	pictures, err := p.pictures()
	if err != nil || dryRun {
		return err
	}
	for name, svg := range pictures {
		if err := os.WriteFile(filepath.Join(filepath.Dir(path), name), []byte(svg), 0o644); err != nil {
			return err
		}
	}
	return os.WriteFile(path, []byte(p.String()), 0o644)
}
