package docs_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/testtool"
)

// TestDocumentedCommandsPrintShownOutput runs the commands of the README and the tutorial, each page against its own
// "phonond dev".
//
// In a fenced block, "$ " starts a shell command, and "> " a line typed into "phonond dev". The lines that follow are
// the expected output; if there are none, the command only has to succeed. Spacing and trailing " # comments" are
// ignored, and a line "..." matches the rest of the output.
func TestDocumentedCommandsPrintShownOutput(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	testtool.Need(t, "bash", "redis-cli")
	dir := t.TempDir()
	if _, err := proctest.Build(t.Context(), filepath.Join(dir, "bin")); err != nil {
		t.Fatal(err)
	}
	if _, err := proctest.BuildPhononctl(t.Context(), filepath.Join(dir, "bin")); err != nil {
		t.Fatal(err)
	}
	for _, page := range []string{"../README.md", "start/tutorial.md"} {
		t.Run(filepath.Base(page), func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
			defer cancel()
			r := &pageRunner{t: t, ctx: ctx, dir: dir, actual: map[string]string{}}
			if page == "../README.md" { // which starts its cluster through "make demo"
				r.startDev("bin/phonond dev")
			}
			for _, s := range parseSteps(read(t, page)) {
				r.run(s)
			}
			if r.devInput == nil {
				t.Error(`the page has no line "$ bin/phonond dev"`)
			}
		})
	}
}

// step is a command of a page, with the output that the page shows.
type step struct {
	command string
	typed   bool // into "phonond dev" rather than a shell
	want    []string
}

var (
	fencedBlock     = regexp.MustCompile("(?ms)^```\\w*\n(.*?)^```")
	trailingComment = regexp.MustCompile(`\s+# .*`)
	devCommand      = regexp.MustCompile(`^(bin/)?phonond dev\b`)
	defaultPort     = regexp.MustCompile(`(-p |:)(2?6379|2?638\d|8379)\b`)
	// identifier matches tokens, generations and session ids. They differ between runs, but must be used consistently.
	identifier = regexp.MustCompile(`\b([0-9a-f]{16}@[\w-]+|\d{15,})\b`)
	// volatile matches what is not compared: durations, addresses of clients, and winners of elections.
	volatile = regexp.MustCompile(`\b(\d+(\.\d+)?(ms|s|m|h))+\b|127\.0\.0\.1:\d+|, leader of .*`)
)

func parseSteps(page string) (steps []step) {
	for _, block := range fencedBlock.FindAllStringSubmatch(page, -1) {
		inOutput := false
		for line := range strings.Lines(block[1]) {
			line = strings.TrimSpace(trailingComment.ReplaceAllString(line, ""))
			switch {
			case strings.HasPrefix(line, "$ "), strings.HasPrefix(line, "> "):
				steps, inOutput = append(steps, step{command: line[2:], typed: line[0] == '>'}), true
			case inOutput && line != "":
				steps[len(steps)-1].want = append(steps[len(steps)-1].want, line)
			}
		}
	}
	return steps
}

// pageRunner runs the steps of one page.
type pageRunner struct {
	t         *testing.T
	ctx       context.Context
	dir       string            // contains bin/
	port      int               // stands in for 6379
	actual    map[string]string // maps the identifiers that the page shows to those of this run
	devInput  io.Writer
	devOutput *bufio.Scanner
}

func (r *pageRunner) run(s step) {
	var got []string
	switch {
	case devCommand.MatchString(s.command):
		got = r.startDev(s.command)
	case r.devInput == nil:
		r.t.Fatalf(`%s: comes before "$ bin/phonond dev"`, s.command)
	case s.typed:
		fmt.Fprintln(r.devInput, s.command)
		for len(got) < len(s.want) && r.devOutput.Scan() {
			got = append(got, r.devOutput.Text())
		}
	default:
		out, err := r.shell(s.command).CombinedOutput()
		if err != nil || len(s.want) == 0 && strings.HasPrefix(string(out), "(error)") {
			r.t.Fatalf("%s: %v\n%s", s.command, err, out)
		}
		got = strings.Split(strings.TrimSpace(string(out)), "\n")
	}
	if len(s.want) > 0 && !r.matches(got, s.want) {
		r.t.Fatalf("%s printed\n%s\nwant\n%s", s.command, strings.Join(got, "\n"), strings.Join(s.want, "\n"))
	}
}

// shell returns a command that uses the ports and identifiers of this run.
func (r *pageRunner) shell(command string) *exec.Cmd {
	command = identifier.ReplaceAllStringFunc(r.shiftPorts(command), func(shown string) string {
		if r.actual[shown] == "" {
			r.t.Fatalf("%s: no earlier command printed %s", command, shown)
		}
		return r.actual[shown]
	})
	// --no-raw makes redis-cli print as it does on a terminal. A later -p overrides this one.
	prelude := fmt.Sprintf(`PATH=$PWD/bin:$PATH; redis-cli() { command redis-cli --no-raw -p %d "$@"; }; `, r.port)
	cmd := exec.CommandContext(r.ctx, "bash", "-c", prelude+command)
	cmd.Dir = r.dir
	cmd.Env = append(os.Environ(), fmt.Sprint("PHONONCTL_ADDR=127.0.0.1:", r.port))
	return cmd
}

func (r *pageRunner) shiftPorts(text string) string {
	return defaultPort.ReplaceAllStringFunc(text, func(match string) string {
		parts := defaultPort.FindStringSubmatch(match)
		port, _ := strconv.Atoi(parts[2])
		return fmt.Sprint(parts[1], port-6379+r.port)
	})
}

// startDev starts "phonond dev" on free ports, and returns its output up to "ready".
func (r *pageRunner) startDev(command string) []string {
	port, claim, err := proctest.ReserveDevPorts()
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { claim.Close() })
	r.port = port

	var log strings.Builder
	cmd := r.shell(fmt.Sprint("exec ", command, " --port ", port))
	cmd.Stderr, cmd.WaitDelay = &log, 10*time.Second
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	stdin, err := cmd.StdinPipe()
	if err != nil {
		r.t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		r.t.Fatal(err)
	}

	var lines []string
	for output := bufio.NewScanner(stdout); output.Scan(); {
		lines = append(lines, output.Text())
		if output.Text() != "ready" {
			continue
		}
		r.t.Cleanup(func() { cmd.Wait() })
		r.devInput, r.devOutput = stdin, output
		if command == "bin/phonond dev" { // the tutorial kills this node as the leader
			r.run(step{command: "phononctl transfer-leader us-east-1 us-east-1-1"})
		}
		return lines
	}
	err = cmd.Wait()
	r.t.Fatalf("%s did not start: %v\n%s", command, err, log.String())
	return nil
}

// matches reports whether got is the output that the page shows, and records the identifiers in it.
func (r *pageRunner) matches(got, want []string) bool {
	normalize := func(line string) string {
		line = identifier.ReplaceAllString(volatile.ReplaceAllString(line, ""), "ID")
		return strings.Join(strings.Fields(line), " ")
	}
	for i, line := range want {
		if line == "..." {
			return true
		}
		if i == len(got) || normalize(got[i]) != normalize(r.shiftPorts(line)) {
			return false
		}
		ids := identifier.FindAllString(got[i], -1)
		for j, shown := range identifier.FindAllString(line, -1) {
			if !r.bind(shown, ids[j]) {
				return false
			}
		}
	}
	return len(got) == len(want)
}

// bind records that the page's identifier shown is id in this run. It reports whether id compares with each earlier
// token as the page says.
func (r *pageRunner) bind(shown, id string) bool {
	for otherShown, other := range r.actual {
		unordered := strings.Contains(shown+otherShown, "@") && shown != otherShown
		if !unordered && strings.Compare(shown, otherShown) != strings.Compare(id, other) {
			return false
		}
	}
	r.actual[shown] = id
	return true
}
