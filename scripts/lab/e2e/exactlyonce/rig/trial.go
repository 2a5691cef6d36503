//go:build unix

package rig

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/scripts/harness/proctest"
)

// Scenario describes a trial.
type Scenario struct {
	Name       string
	OwnCluster bool // it stops nodes, or would disturb other trials
	Run        func(context.Context, *Trial) error
}

// Trial is a run of a scenario.
type Trial struct {
	*Rig
	Cluster *proctest.Cluster // the shared one, unless the scenario has its own

	mu       sync.Mutex
	notes    []string
	logs     []*Log
	cleanups []func()
}

// RunTrials runs scenarios, at most parallel at a time, and prints a line for each. The error of a failed trial has
// the ends of its logs.
func (r *Rig) RunTrials(ctx context.Context, parallel int, scenarios []Scenario) error {
	return r.Each(len(scenarios), parallel, func(i int) error {
		s := scenarios[i]
		t := &Trial{Rig: r, Cluster: r.Shared}
		began := time.Now()
		result := "ok  "
		err := t.run(ctx, s)
		if err != nil {
			result = "FAIL"
			err = fmt.Errorf("%s: %w\n%s", s.Name, err, t.logTails())
		}
		fmt.Printf("%s %s, %.0f s: %s\n", result, s.Name, time.Since(began).Seconds(), strings.Join(t.notes, "; "))
		return err
	})
}

func (t *Trial) run(ctx context.Context, s Scenario) (err error) {
	if s.OwnCluster {
		t.Cluster, err = t.startCluster(ctx)
		if err != nil {
			return err
		}
		defer t.Cluster.Close()
	}
	defer func() {
		for _, cleanup := range slices.Backward(t.cleanups) {
			cleanup()
		}
	}()
	return s.Run(ctx, t)
}

// Cleanup registers a function for the end of the trial. The last one registered is called first.
func (t *Trial) Cleanup(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cleanups = append(t.cleanups, f)
}

// StartWorker starts a process of the log's worker, and kills it at the end of the trial. For notice, see
// [WorkerOptions].
func (t *Trial) StartWorker(cmd *exec.Cmd, log *Log, notice func(line string) bool) (*Worker, error) {
	cmd.Stderr = log.File
	w, err := StartWorker(cmd, WorkerOptions{Name: log.worker, Timeout: t.Timeout, Notice: notice})
	if err == nil {
		t.Cleanup(func() { w.Kill() })
	}
	return w, err
}

// Notef adds a measurement to the trial's line of output.
func (t *Trial) Notef(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.notes = append(t.notes, fmt.Sprintf(format, args...))
}

// Await polls cond until it returns nil or a [proctest.Final] error, or the timeout is over.
func (t *Trial) Await(ctx context.Context, cond func() error) error {
	return proctest.Poll(ctx, t.Timeout, t.pollEvery, cond)
}

// Log is a file for the standard error of a worker's processes.
type Log struct {
	File   *os.File
	worker string
}

// NewLog creates the log of a worker. It is closed at the end of the trial.
func (t *Trial) NewLog(worker string) (*Log, error) {
	file, err := os.CreateTemp(t.Dir, "worker-")
	if err != nil {
		return nil, err
	}
	t.Cleanup(func() { file.Close() })
	l := &Log{File: file, worker: worker}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.logs = append(t.logs, l)
	return l, nil
}

// Text returns nothing if the log cannot be read, so a trial that waits for a line in it fails.
func (l *Log) Text() string {
	text, _ := os.ReadFile(l.File.Name())
	return string(text)
}

func (t *Trial) logTails() string {
	const tail = 2000 // bytes
	var b strings.Builder
	for _, l := range t.logs {
		if text := l.Text(); text != "" {
			fmt.Fprintf(&b, "--- log of %s\n%s\n", l.worker, text[max(0, len(text)-tail):])
		}
	}
	return b.String()
}
