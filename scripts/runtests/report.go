package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"phonond/scripts/harness/testtool"
)

// event is a line of "go test -json": see "go doc cmd/test2json".
type event struct {
	Action, Package, Test, Output string
	Elapsed                       float64 // in seconds
}

// report prints the progress and the results of "go test -json".
type report struct {
	out     io.Writer
	verbose bool // print the output of all tests, not only of those that fail

	packages, finished      int
	running                 map[string]*packageRun
	passed, failed, skipped int             // tests, without subtests
	failures                []string        // the tests that failed, and the packages that failed outside of a test
	missing                 map[string]bool // tools
	lacking                 int             // the tests and subtests that were skipped for those tools
}

// packageRun is a package whose tests have not ended.
type packageRun struct {
	output map[string][]string // of the tests that have not ended; "" is the package itself
	crash  []string            // all output from a panic on
	active map[string]bool     // the tests that have started, and are not paused
	ended  int
	failed bool // one of its tests has failed
}

// crashStart matches the first line that the runtime prints for a panic, a timeout or a signal.
var crashStart = regexp.MustCompile(`^(panic|fatal error|SIG[A-Z]+): `)

func newReport(out io.Writer, packages int, verbose bool) *report {
	return &report{
		out:      out,
		verbose:  verbose,
		packages: packages,
		running:  map[string]*packageRun{},
		missing:  map[string]bool{},
	}
}

// follow reports the events in a stream until it ends. Whenever no package has ended for an interval, it says what is
// running.
func (r *report) follow(stream io.Reader, interval time.Duration) error {
	lines := make(chan []byte)
	var err error
	go func() {
		defer close(lines)
		for reader := bufio.NewReader(stream); err == nil; {
			var line []byte
			line, err = reader.ReadBytes('\n')
			lines <- line
		}
	}()
	quiet := time.NewTicker(interval)
	defer quiet.Stop()
	for {
		select {
		case line, ok := <-lines:
			if !ok && err == io.EOF {
				return nil
			}
			if !ok {
				return err
			}
			before := r.finished
			r.read(line)
			if r.finished > before {
				quiet.Reset(interval)
			}
		case <-quiet.C:
			r.printRunning()
		}
	}
}

func (r *report) read(line []byte) {
	var e event
	if json.Unmarshal(line, &e) != nil {
		r.out.Write(line)
		return
	}
	if e.Package == "" { // the compiler's output
		io.WriteString(r.out, e.Output)
		return
	}
	p := r.running[e.Package]
	if p == nil {
		p = &packageRun{output: map[string][]string{}, active: map[string]bool{}}
		r.running[e.Package] = p
	}
	switch e.Action {
	case "run", "cont":
		p.active[e.Test] = true
	case "pause":
		delete(p.active, e.Test)
	case "output":
		if r.verbose {
			io.WriteString(r.out, e.Output)
		}
		switch {
		case p.crash != nil || crashStart.MatchString(e.Output): // the event names whichever test has printed last
			p.crash = append(p.crash, e.Output)
		case !strings.HasPrefix(e.Output, "=== "): // RUN, PAUSE and CONT
			p.output[e.Test] = append(p.output[e.Test], e.Output)
		}
	case "pass", "fail", "skip":
		if e.Test == "" {
			r.endPackage(p, e)
		} else {
			r.endTest(p, e)
		}
	}
}

func (r *report) endTest(p *packageRun, e event) {
	switch e.Action {
	case "fail":
		r.printOutput(p, e.Test)
	case "skip":
		if tool := testtool.Named(strings.Join(p.output[e.Test], "")); tool != "" {
			r.missing[tool] = true
			r.lacking++
		}
	}
	delete(p.output, e.Test)
	delete(p.active, e.Test)
	if strings.Contains(e.Test, "/") {
		return
	}
	p.ended++
	switch e.Action {
	case "pass":
		r.passed++
	case "skip":
		r.skipped++
	case "fail":
		r.failed++
		r.failures = append(r.failures, e.Package+" "+e.Test)
		p.failed = true
	}
}

func (r *report) endPackage(p *packageRun, e event) {
	result := "ok  "
	if e.Action == "fail" {
		result = "FAIL"
		r.printRemaining(p)
		if !p.failed || len(p.active) > 0 {
			r.failed++
			r.failures = append(r.failures, e.Package+p.unfinished())
		}
	}
	delete(r.running, e.Package)
	r.finished++
	fmt.Fprintf(r.out, "%s\t%s\t%.1fs\t(%d of %d)\n", result, e.Package, e.Elapsed, r.finished, r.packages)
}

func (r *report) printOutput(p *packageRun, test string) {
	if !r.verbose {
		io.WriteString(r.out, strings.Join(p.output[test], ""))
	}
}

// printRemaining prints the output of the tests that a crash, a timeout or an interrupt has kept from ending, and the
// stacks.
func (r *report) printRemaining(p *packageRun) {
	for _, test := range slices.Sorted(maps.Keys(p.output)) {
		r.printOutput(p, test)
	}
	if !r.verbose {
		io.WriteString(r.out, strings.Join(p.crash, ""))
	}
}

// unfinished names the tests that are running, as a suffix for the package's name.
func (p *packageRun) unfinished() string {
	if len(p.active) == 0 {
		return ""
	}
	return ", in " + strings.Join(slices.Sorted(maps.Keys(p.active)), " and ")
}

func (r *report) printRunning() {
	var running []string
	for _, name := range slices.Sorted(maps.Keys(r.running)) {
		running = append(running, fmt.Sprintf("%s (%d tests done)", name, r.running[name].ended))
	}
	if running == nil {
		running = []string{"compiling"}
	}
	fmt.Fprintf(r.out, "...\t%s\n", strings.Join(running, ", "))
}

// summarize prints the failures, the totals and, last, the missing tools.
func (r *report) summarize() {
	for _, name := range slices.Sorted(maps.Keys(r.running)) {
		r.printRemaining(r.running[name])
		fmt.Fprintln(r.out, "interrupted:", name+r.running[name].unfinished())
	}
	for _, name := range r.failures {
		fmt.Fprintln(r.out, "failed:", name)
	}
	fmt.Fprintf(r.out, "%d passed, %d failed, %d skipped\n", r.passed, r.failed, r.skipped)
	if r.lacking > 0 {
		tools := strings.Join(slices.Sorted(maps.Keys(r.missing)), ", ")
		fmt.Fprintf(r.out, "Skipped %d tests and subtests for missing tools (%s): \"make tools\" installs them on Debian 12; elsewhere, see docs/develop/contributing.md.\n", r.lacking, tools)
	}
}
