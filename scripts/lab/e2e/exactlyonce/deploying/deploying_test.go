//go:build unix

package deploying

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"phonond/scripts/harness/proctest"
	"phonond/scripts/harness/testtool"
)

const (
	ttl        = 2 * time.Second
	outage     = ttl + time.Second
	safeWithin = 5 * time.Second
)

func TestMain(m *testing.M) {
	if len(os.Args) == 5 && os.Args[1] == "work" {
		if err := work(os.Args[2], os.Args[3], os.Args[4]); err != nil {
			log.Fatal(err)
		}
		return
	}
	m.Run()
}

// fleet runs two workers of each language.
type fleet struct {
	t        *testing.T
	url, dir string
	started  int
	running  []*worker
}

type worker struct {
	*proctest.Process
	name, language string
}

func (f *fleet) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fleet) until(cond func() error) {
	f.t.Helper()
	f.check(proctest.Within(f.t.Context(), proctest.Timeout, cond))
}

func (f *fleet) start(language string) *worker {
	f.started++
	name := fmt.Sprint(language, f.started)
	cmd := exec.Command(os.Args[0], "work", f.url, f.dir, name)
	if language == "python" {
		cmd = exec.Command("/usr/bin/python3", "testdata/worker.py", f.url, f.dir, name, fmt.Sprint(ttl.Seconds()))
		cmd.Env = append(os.Environ(), "PYTHONPATH=../../../../../client/python", "PYTHONDONTWRITEBYTECODE=1")
	}
	cmd.Stderr = f.t.Output()
	p, err := proctest.StartProcess(cmd)
	f.check(err)
	f.t.Cleanup(func() { p.Kill() })
	return &worker{p, name, language}
}

// lines returns the complete lines of a file.
func (f *fleet) lines(file string) []string {
	text, err := os.ReadFile(filepath.Join(f.dir, file))
	f.check(err)
	lines := strings.Split(string(text), "\n")
	return lines[:len(lines)-1]
}

// accepted returns when each event was accepted.
func (f *fleet) accepted() map[string]time.Time {
	all := map[string]time.Time{}
	for _, line := range f.lines("accepted") {
		event, at, _ := strings.Cut(line, " ")
		nanoseconds, err := strconv.ParseInt(at, 10, 64)
		f.check(err)
		all[event] = time.Unix(0, nanoseconds)
	}
	return all
}

// stored returns the events that are stored. It fails the test if two records have the same one.
func (f *fleet) stored() map[string]bool {
	records, events := map[string]bool{}, map[string]bool{}
	for _, line := range f.lines("stored") {
		var r row
		f.check(json.Unmarshal([]byte(line), &r))
		for _, event := range r.Events {
			if events[event] != records[r.Record] {
				f.t.Fatalf("the event %s is stored twice, or was added to the stored record %s", event, r.Record)
			}
			events[event] = true
		}
		records[r.Record] = true
	}
	return events
}

// workFor waits until every worker has accepted events for d.
func (f *fleet) workFor(d time.Duration) {
	f.t.Helper()
	began := time.Now()
	f.until(func() error {
		time.Sleep(100 * time.Millisecond)
		first, last := map[string]time.Time{}, map[string]time.Time{}
		for event, at := range f.accepted() {
			name, _, _ := strings.Cut(event, ".")
			if at.After(began) && (first[name].IsZero() || at.Before(first[name])) {
				first[name] = at
			}
			if at.After(began) && at.After(last[name]) {
				last[name] = at
			}
		}
		for _, w := range f.running {
			if last[w.name].Sub(first[w.name]) < d {
				return fmt.Errorf("%s accepts no events", w.name)
			}
		}
		return nil
	})
}

// replace ends all workers with a signal, calls meanwhile, and starts their successors.
func (f *fleet) replace(signal syscall.Signal, meanwhile func()) {
	for _, w := range f.running {
		f.check(w.Signal(signal))
	}
	meanwhile()
	for i, w := range f.running {
		<-w.Done()
		f.running[i] = f.start(w.language)
	}
	f.workFor(time.Second / 2)
}

// awaitStored waits until the events that were accepted before a time are stored.
func (f *fleet) awaitStored(before time.Time) {
	f.t.Helper()
	f.until(func() error {
		time.Sleep(100 * time.Millisecond)
		stored := f.stored()
		for event, at := range f.accepted() {
			if at.Before(before) && !stored[event] {
				return fmt.Errorf("the event %s is lost, which was accepted %v earlier", event, before.Sub(at))
			}
		}
		return nil
	})
}

func TestWorkersLoseNothingInDeploymentsAndOutagesAndOnlySecondsIfKilled(t *testing.T) {
	testtool.Need(t, "/usr/bin/python3")
	f := &fleet{t: t, dir: t.TempDir()}
	program, err := proctest.Build(t.Context(), f.dir)
	f.check(err)
	c, err := proctest.Start(t.Context(), proctest.Options{Program: program, Dir: f.dir, Regions: []proctest.Region{{Name: "r", Nodes: 3}}})
	f.check(err)
	defer c.Close()
	nodes := c.Nodes()
	f.url = fmt.Sprintf("redis://%s,%s,%s", nodes[0].RESP, nodes[1].RESP, nodes[2].RESP)
	for _, file := range []string{"accepted", "stored"} {
		f.check(os.WriteFile(filepath.Join(f.dir, file), nil, 0o600))
	}
	for _, language := range []string{"go", "go", "python", "python"} {
		f.running = append(f.running, f.start(language))
	}
	signalAll := func(signal syscall.Signal, nodes []*proctest.Node) {
		for _, n := range nodes {
			f.check(n.Signal(signal))
		}
	}

	f.workFor(3 * time.Second)
	signalAll(syscall.SIGSTOP, nodes)
	time.Sleep(outage)
	signalAll(syscall.SIGCONT, nodes)
	f.workFor(2 * time.Second)

	f.check(c.Kill(nodes...))
	time.Sleep(outage)
	f.check(c.Start(t.Context()))
	f.workFor(2 * time.Second)
	f.replace(syscall.SIGTERM, func() {})

	signalAll(syscall.SIGSTOP, nodes[1:]) // this deployment falls into a loss of the quorum
	f.replace(syscall.SIGTERM, func() {
		time.Sleep(outage)
		signalAll(syscall.SIGCONT, nodes[1:])
	})

	f.workFor(safeWithin + 2*time.Second)
	killed := time.Now()
	f.replace(syscall.SIGKILL, func() {})
	f.workFor(2 * ttl) // until the sessions of the killed workers have expired
	f.replace(syscall.SIGTERM, func() {})
	f.awaitStored(killed.Add(-safeWithin))
	t.Logf("%d of %d accepted events are stored", len(f.stored()), len(f.accepted()))
}
