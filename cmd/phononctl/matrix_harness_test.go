package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"phonond/client/admin"
	"phonond/cluster/config"
	"phonond/cluster/launch"
	"phonond/cluster/test/clustertest"
	"phonond/scripts/harness/virtualtime"
)

// matrixHarness is the cluster of one test case, and the phononctl processes that run against it.
type matrixHarness struct {
	t      *testing.T
	op     operation
	c      *clustertest.Cluster
	source *clustertest.Cluster // the cluster that an import copies from, or nil
	dir    string
	began  time.Time

	before, after keySet // the keys before and after the operation

	lifecycle chan struct{} // mutex that serializes node starts and stops: see exclusively
	reached   chan struct{} // closed when the operation reaches the step at which to inject the fault
	injected  chan struct{} // closed when the fault is active
	exiting   sync.WaitGroup

	mu         sync.Mutex
	faulty     map[string]faultKind
	entries    map[entryID]bool
	recording  bool
	steps      []string
	stepAt     time.Time // time of the last step
	changed    bool      // a log entry was stored since a phononctl command last counted as a step
	stopAt     int       // the step at which to inject the fault
	kill       func()    // called at the step at which the fault is injected, if not nil
	transcript []string
}

// operatorHost is the machine on which phononctl runs.
const operatorHost = "operator"

// withMatrixHarness starts the operation's cluster in a synctest bubble, and runs test.
func withMatrixHarness(t *testing.T, op operation, test func(*matrixHarness)) {
	// The first signal.Notify of a process starts goroutines that never end, which must not belong to a bubble.
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGHUP)
	signal.Stop(signals)

	virtualtime.Test(t, func(t *testing.T) {
		s := &matrixHarness{
			t: t, op: op, c: clustertest.New(t, op.regions...), dir: t.TempDir(), began: time.Now(),
			lifecycle: make(chan struct{}, 1), reached: make(chan struct{}), injected: make(chan struct{}),
			faulty: map[string]faultKind{}, entries: map[entryID]bool{},
		}
		s.c.Goal, s.c.Level, s.c.LeaderReturnDelay = op.goal, op.level, 3*time.Second
		s.c.Space, s.c.Fatal = s.space, s.exit
		s.c.WrapLogs(func(group string, log raft.LogStore) raft.LogStore { return countedLog{log, s, group} })
		s.c.Configure = func(c *config.Config) {
			c.MaxMemory = maxMemory
			c.PlacementRules = config.Rules{{Prefix: "app:w", Region: "west"}, {Prefix: "other:w", Region: "west"}}
		}
		for _, node := range s.c.Names() {
			s.c.SetMemory(node, memoryIdle)
		}
		s.c.Net.Host(operatorHost, "")
		defer s.close()
		if op.level == 0 {
			s.c.StartAll()
		} else {
			s.startHeld()
		}
		test(s)
	})
}

// startHeld starts a cluster with "upgrade hold" in effect. One node stays down until then, so that the upgrade
// cannot finish first.
func (s *matrixHarness) startHeld() {
	nodes := s.c.Names()
	for _, node := range nodes {
		s.c.Start(node)
	}
	last := nodes[len(nodes)-1]
	s.c.Wait("the cluster is bootstrapped", func() bool { return s.answers(last) })
	s.c.Crash(last)
	s.c.WaitReady(nodes[:len(nodes)-1]...)
	s.must("upgrade", "hold")
	s.c.Start(last)
	s.c.WaitReady(nodes...)
}

func (s *matrixHarness) close() {
	s.exiting.Wait()
	if s.t.Failed() {
		s.t.Logf("what happened:\n%s", strings.Join(s.transcript, "\n"))
	}
	if s.source != nil {
		s.source.Close()
	}
	s.c.Close()
}

// exit handles a node's fatal error. Only a node that has left the cluster may exit.
func (s *matrixHarness) exit(node string, err error) {
	if !errors.Is(err, launch.ErrLeft) && !errors.Is(err, launch.ErrReplaced) {
		s.t.Errorf("node %s hit a fatal error: %v", node, err)
	}
	s.exiting.Go(func() { s.crash(node) })
}

// note adds a line to the transcript that a failed case prints.
func (s *matrixHarness) note(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.transcript = append(s.transcript,
		fmt.Sprintf("%8v  ", time.Since(s.began).Round(time.Millisecond))+fmt.Sprintf(format, args...))
}

// Faults are injected at steps. Each log entry of any group is a step, and so is the next phononctl command.

type entryID struct {
	group       string
	term, index uint64
}

// countedLog is a Raft log that counts each entry as a step when the first replica stores it.
type countedLog struct {
	raft.LogStore
	s     *matrixHarness
	group string
}

func (l countedLog) StoreLog(e *raft.Log) error { return l.StoreLogs([]*raft.Log{e}) }

func (l countedLog) StoreLogs(entries []*raft.Log) error {
	l.s.mu.Lock()
	for _, e := range entries {
		if id := (entryID{l.group, e.Term, e.Index}); !l.s.entries[id] {
			l.s.entries[id], l.s.changed = true, true
			l.s.step("entry of " + l.group)
		}
	}
	l.s.mu.Unlock()
	return l.LogStore.StoreLogs(entries)
}

// countedConn is a connection that counts phononctl's commands as steps before it sends them.
type countedConn struct {
	net.Conn
	s *matrixHarness
}

func (c countedConn) Write(b []byte) (int, error) {
	c.s.mu.Lock()
	hit := false
	// a RESP command splits into *COUNT, $LENGTH, the name, and the rest
	if lines := bytes.SplitN(b, []byte("\r\n"), 4); c.s.changed && len(lines) == 4 {
		c.s.changed = false
		hit = c.s.step(fmt.Sprintf("command %.20s", lines[2]))
	}
	c.s.mu.Unlock()
	if hit {
		<-c.s.injected
	}
	return c.Conn.Write(b)
}

// step counts a step of the operation and reports whether the fault is due at it. The caller holds mu.
func (s *matrixHarness) step(what string) bool {
	if !s.recording {
		return false
	}
	s.steps, s.stepAt = append(s.steps, what), time.Now()
	if len(s.steps) != s.stopAt {
		return false
	}
	s.recording = false
	if s.kill != nil {
		s.kill()
	}
	close(s.reached)
	return true
}

// phononctl runs phononctl in this process, with all node addresses, and answers yes to prompts.
func (s *matrixHarness) phononctl(ctx context.Context, args ...string) (code int, stdout, stderr string) {
	addrs := []string{s.c.Addr(s.op.first)}
	for _, node := range s.c.Names() {
		if node != s.op.first {
			addrs = append(addrs, s.c.Addr(node))
		}
	}
	return s.phononctlAt(ctx, strings.Join(addrs, ","), args...)
}

func (s *matrixHarness) phononctlAt(
	ctx context.Context, addrs string, args ...string,
) (code int, stdout, stderr string) {
	var out, errs bytes.Buffer
	a := &app{stdin: strings.NewReader("yes\n"), stdout: &out, stderr: &errs}
	host := s.c.Net.Host(operatorHost, "") // a killed phononctl stays bound to its crashed host, so it cannot clean up
	a.dial = func(ctx context.Context, _, addr string) (net.Conn, error) {
		if s.source != nil && addr == s.source.Addr(sourceNode) {
			return s.source.Net.Host(operatorHost, "").Dial(ctx, addr)
		}
		conn, err := host.Dial(ctx, addr)
		if err != nil {
			return nil, err
		}
		return countedConn{conn, s}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Minute) // a hang would otherwise advance virtual time forever
	defer cancel()
	code = a.execute(ctx, slices.Concat([]string{"--addr", addrs, "--password", clustertest.Password}, args))
	// clear the app: cobra keeps its flags in a global map, which would keep the whole cluster alive through a.dial
	*a = app{}
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		s.t.Errorf("phononctl %s hangs", strings.Join(args, " "))
	}
	return code, out.String(), errs.String()
}

// try runs a phononctl command and reports whether it succeeded.
func (s *matrixHarness) try(ctx context.Context, args ...string) bool {
	if ctx.Err() != nil {
		return false
	}
	s.note("$ phononctl %s", strings.Join(args, " "))
	code, stdout, stderr := s.phononctl(ctx, args...)
	s.note("exit code %d\n%s%s", code, stdout, stderr)
	return code == exitOK
}

// must runs a command that has to succeed.
func (s *matrixHarness) must(args ...string) {
	s.t.Helper()
	if !s.try(s.t.Context(), args...) {
		s.t.Fatalf("phononctl %s failed", strings.Join(args, " "))
	}
}

// reachable returns a running node that the operator can reach. It avoids the nodes that an operation takes out of the
// cluster.
func (s *matrixHarness) reachable() string {
	for _, node := range s.c.Names() {
		if s.c.Node(node) != nil && s.faultOn(node) != partition && !slices.Contains(s.op.leaving, node) {
			return node
		}
	}
	s.t.Fatal("no node can be reached")
	return ""
}

// show runs a read-only command and decodes its JSON output into v.
func (s *matrixHarness) show(v any, args ...string) {
	s.t.Helper()
	_, stdout, stderr := s.phononctlAt(s.t.Context(), s.c.Addr(s.reachable()), append(args, "-o", "json")...)
	if err := json.Unmarshal([]byte(stdout), v); err != nil {
		s.t.Fatalf("phononctl %s: %v\n%s", strings.Join(args, " "), err, stderr)
	}
}

func (s *matrixHarness) status() (status admin.Status) {
	s.show(&status, "status")
	return status
}

func (s *matrixHarness) members() (ids []string) {
	var members []admin.Member
	s.show(&members, "members")
	for _, m := range members {
		ids = append(ids, m.ID)
	}
	return ids
}
