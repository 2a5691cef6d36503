package clients

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"syscall"
	"time"

	"phonond/scripts/harness/proctest"
)

// hungSuite runs on its own cluster, with a supervisor that kills a hung process.
const hungSuite = "hung node"

const (
	// watchdogTimeout is how long a node may miss its watchdog notifications before the supervisor kills it.
	watchdogTimeout = 3 * time.Second
	// handoffLimit bounds the time from a lock's release until the next client holds it.
	handoffLimit = 5 * time.Second
	// upTime is how long the start of a node may take.
	upTime = 30 * time.Second
)

// hungNode is a three-node cluster whose first node is suspended with SIGSTOP.
type hungNode struct {
	cluster    *proctest.Cluster
	supervisor *proctest.Supervisor
	healthy    string // address of a node that is not suspended
	phononctl  string
	programs   string
	// phononPython is the directory of phonond's package for Python.
	phononPython string
}

// lockers are the clients that are measured.
var lockers = []struct {
	name string
	open func(ctx context.Context, h *hungNode, addrs []string, key string) (locker, error)
}{
	{"Go client", newGoProcess},
	{"phononctl lock", newLockCommand},
	{"Python package", newPhononLocker},
	{"go-redis", newPlainGo},
	{"redis-py", newPlainPython},
}

// handoffResult holds the measurements of one client library's lock handoff.
type handoffResult struct {
	took           time.Duration // the time from the release until the next client has the lock
	holder, waiter error         // the error that stopped each client, if any
}

// hungNodeSuite runs a holder and a waiter for one lock with each client library. One of the two is connected
// to a node that is suspended at the moment of the release.
func hungNodeSuite(ctx context.Context, r *report) error {
	dir, err := os.MkdirTemp(r.dir, "")
	if err != nil {
		return err
	}
	h := &hungNode{programs: r.programs, phononPython: r.phononPython()}
	h.phononctl, err = proctest.BuildPhononctl(ctx, dir)
	if err != nil {
		return err
	}
	if err := h.start(ctx, r.program, dir); err != nil {
		return err
	}
	defer h.supervisor.Close()
	defer h.cluster.Close()
	fmt.Printf("%-15s  %-8s  %-10s  %-12s  %s\n", "CLIENT", "AT HUNG", "NEXT AFTER", "HOLDER", "WAITER")
	var failed []error
	for _, hung := range []string{"waiter", "holder"} {
		results := make([]handoffResult, len(lockers))
		if err := h.hang(ctx, hung, results); err != nil {
			return fmt.Errorf("%s connected to the hung node: %w", hung, err)
		}
		for i, got := range results {
			name := lockers[i].name
			fmt.Printf("%-15s  %-8s  %-10s  %-12s  %s\n",
				name, hung, fmt.Sprintf("%.1f s", got.took.Seconds()), outcome(got.holder), outcome(got.waiter))
			err := errors.Join(got.holder, got.waiter)
			if err == nil && got.took > handoffLimit {
				err = fmt.Errorf("the next holder waited for %v", got.took)
			}
			if err != nil {
				failed = append(failed, fmt.Errorf("%s, %s on the hung node: %w", name, hung, err))
			}
		}
	}
	return errors.Join(failed...)
}

func outcome(err error) string {
	if err != nil {
		return "failed"
	}
	return "ok"
}

// start starts the cluster. The node that will be stopped leads no group.
func (h *hungNode) start(ctx context.Context, program, dir string) (err error) {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	h.supervisor, err = proctest.NewSupervisor(dir, "first", watchdogTimeout)
	if err != nil {
		return err
	}
	h.cluster, err = proctest.Start(ctx, proctest.Options{
		Program: program,
		Dir:     dir,
		Regions: []proctest.Region{{Name: first, Nodes: 3}},
		Host: func(node, _ string) (host proctest.Host, err error) {
			if node == first+"-1" {
				host.Enter = h.supervisor.Enter()
			}
			return host, nil
		},
	})
	if err != nil {
		return err
	}
	h.healthy = h.cluster.Nodes()[1].RESP
	return h.moveLeadership(ctx)
}

// moveLeadership transfers leadership away from the first node.
func (h *hungNode) moveLeadership(ctx context.Context) error {
	return proctest.Until(ctx, func() error {
		groups, err := h.cluster.Nodes()[1].Groups()
		if err != nil {
			return err
		}
		for _, g := range groups {
			if g.Leader == h.cluster.Nodes()[0].ID {
				proctest.Call(h.healthy, "PHONON.TRANSFER-LEADER", g.Name, h.cluster.Nodes()[1].ID)
				return fmt.Errorf("the node to be suspended still leads group %s", g.Name)
			}
		}
		return nil
	})
}

// hang suspends the first node, and releases all locks concurrently. Its string argument ("holder" or "waiter")
// says which clients are connected to that node. hang also acts as the node's supervisor.
func (h *hungNode) hang(ctx context.Context, who string, results []handoffResult) error {
	node := h.cluster.Nodes()[0]
	atNode := []string{node.RESP, h.healthy, h.cluster.Nodes()[2].RESP}
	elsewhere := []string{h.healthy, h.cluster.Nodes()[2].RESP, node.RESP}
	pairs := make([][2]locker, len(lockers))
	has := make([]chan error, len(lockers))
	for i, l := range lockers {
		key := fmt.Sprintf("lock-%s-%d", who, i)
		addrs := [][]string{elsewhere, atNode}
		if who == "holder" {
			slices.Reverse(addrs)
		}
		for n := range pairs[i] {
			program, err := l.open(ctx, h, addrs[n], key)
			if err != nil {
				return fmt.Errorf("%s: %w", l.name, err)
			}
			defer program.end()
			pairs[i][n] = program
		}
		holder, waiter := pairs[i][0], pairs[i][1]
		if err := holder.acquire(ctx); err != nil {
			return fmt.Errorf("%s: %w", l.name, err)
		}
		has[i] = make(chan error, 1)
		go func() { has[i] <- waiter.acquire(ctx) }()
		err := proctest.Until(ctx, func() error {
			if !waiter.waiting() {
				return fmt.Errorf("%s is not waiting for the lock", l.name)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	if err := node.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	restarted := make(chan error, 1)
	go func() { restarted <- h.supervise(ctx) }()
	err := proctest.Parallel(len(lockers), func(i int) error {
		results[i] = measureHandoff(ctx, pairs[i][0], pairs[i][1], has[i])
		return nil
	})
	return errors.Join(err, <-restarted)
}

// supervise kills and restarts the node when its watchdog expires.
func (h *hungNode) supervise(ctx context.Context) error {
	if err := h.supervisor.AwaitWatchdog(ctx); err != nil {
		return err
	}
	node := h.cluster.Nodes()[0]
	if err := errors.Join(node.Kill(), node.Start()); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, upTime)
	defer cancel()
	return node.Ready(ctx)
}

// measureHandoff makes the holder release the lock, and measures the time until the waiter has it. Each must
// then be able to acquire it once more.
func measureHandoff(ctx context.Context, holder, waiter locker, has <-chan error) (got handoffResult) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	began, gave := time.Now(), make(chan error, 1)
	go func() { gave <- holder.release(ctx) }()
	select {
	case got.waiter = <-has:
	case <-ctx.Done():
		got.waiter = errors.New("the waiter never got the lock")
	}
	got.took = time.Since(began)
	got.holder = <-gave
	if got.holder != nil || got.waiter != nil {
		return got
	}
	got.waiter = waiter.release(ctx)
	if got.waiter == nil {
		got.holder = errors.Join(holder.acquire(ctx), holder.release(ctx))
	}
	if got.holder == nil && got.waiter == nil {
		got.waiter = errors.Join(waiter.acquire(ctx), waiter.release(ctx))
	}
	return got
}
