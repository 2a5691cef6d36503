package mirrortoredis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"syscall"
	"time"

	"phonond/scripts/harness/proctest"
)

// paused is the scenario that kills and immediately restarts a mirror's writer node. It then suspends a writer,
// like a paused virtual machine, and resumes it some time after another node has taken over. No late or
// repeated write of the old writer may change the target.
type paused struct {
	rate    int
	stopped time.Duration
}

const counters = 40

func counter(n int) string { return fmt.Sprintf("%s%d", counterPrefix, n) }

// counterPrefix is the key prefix of the counters, which must never decrease in the cluster or in a target.
const counterPrefix = "Counter."

func (o paused) run(ctx context.Context, l *harness) error {
	if err := within(ctx, catchUpTimeout, l.caughtUp); err != nil {
		return err
	}
	t := l.targets[0]
	writes, err := writeCommands(t.redis.Addr)
	if err != nil {
		return err
	}
	var mu sync.Mutex
	var calls []call
	heard, err := startMonitor(t.redis.Addr, func(c call) {
		mu.Lock()
		defer mu.Unlock()
		calls = append(calls, c)
	})
	if err != nil {
		return err
	}
	stop := o.counting(l).Start(ctx)
	err = o.restartNode(ctx, l, t)
	var old *proctest.Node
	if err == nil {
		old, err = o.pauseNode(ctx, l, t)
	}
	stop() // client errors do not matter: only the target's contents are checked
	if err == nil {
		err = within(ctx, catchUpTimeout, l.caughtUp)
	}
	if err = errors.Join(err, heard.close()); err != nil {
		return err
	}
	takeovers, wrong := checkWrites(calls, writes)
	taken := false
	for _, x := range takeovers {
		l.logf("%s: %s is the writer of %s, the previous one was %q", x.at.Format(time.TimeOnly), x.to, x.group, x.from)
		taken = taken || x.from == old.ID
	}
	grown, back := checkCounters(calls, writes)
	l.logf("%d commands of the target checked: %d writes by nodes that were not the writer; counters were written %d times, and decreased %d times",
		len(calls), len(wrong), grown, len(back))
	wrong = append(wrong, back...)
	for _, text := range wrong[:min(len(wrong), maxShown)] {
		fmt.Println("  " + text)
	}
	switch {
	case !taken || grown == 0:
		return fmt.Errorf("no node took over from %s, or nothing was copied", old.ID)
	case len(wrong) > 0:
		return errors.New("a node that was killed or paused has changed the target")
	}
	return l.checkConverged(ctx)
}

// restartNode kills and immediately restarts a node that writes to the mirror. It then replays entries that it
// had already copied.
func (o paused) restartNode(ctx context.Context, l *harness, t *target) error {
	if !proctest.Sleep(ctx, max(2*time.Second, o.stopped/2)) { // let log entries accumulate, which the node will replay after its restart
		return ctx.Err()
	}
	n, err := l.writer(t.region, t.region)
	if err != nil {
		return err
	}
	l.logf("kill and restart %s", n.ID)
	if err := errors.Join(n.Kill(), n.Start()); err != nil {
		return err
	}
	if err := within(ctx, startTimeout, n.Ready); err != nil {
		return err
	}
	return proctest.Within(ctx, catchUpTimeout, func() error {
		_, err := l.writer(t.region, t.region)
		return err
	})
}

// pauseNode suspends the node that writes to the mirror, and resumes it once another node has replaced it.
func (o paused) pauseNode(ctx context.Context, l *harness, t *target) (*proctest.Node, error) {
	if !proctest.Sleep(ctx, time.Second) { // let the writer get busy before it is suspended
		return nil, ctx.Err()
	}
	old, err := l.writer(t.region, t.region)
	if err != nil {
		return nil, err
	}
	l.logf("stop %s", old.ID)
	if err := old.Signal(syscall.SIGSTOP); err != nil {
		return nil, err
	}
	proctest.Sleep(ctx, o.stopped)
	err = proctest.Within(ctx, catchUpTimeout, func() error {
		for _, g := range regions {
			v, err := proctest.Call(t.redis.Addr, "HGET", cursorPrefix+g.Name, "writer")
			if err != nil || v.Str == old.ID {
				return fmt.Errorf("%s is still the writer of %s: %w", old.ID, g.Name, err)
			}
		}
		return nil
	})
	l.logf("continue %s", old.ID)
	err = errors.Join(err, old.Signal(syscall.SIGCONT))
	proctest.Sleep(ctx, max(5*time.Second, o.stopped/3))
	return old, err
}

// counting returns clients that increment counters through the nodes of the region without faults.
func (o paused) counting(l *harness) proctest.Traffic {
	nodes := l.Nodes()
	return proctest.Traffic{
		Clients: clients,
		Pause:   clients * time.Second / time.Duration(o.rate),
		Dial:    func(client int) (*proctest.Conn, error) { return nodes[len(nodes)-1-client%2].Dial() },
		Send: func(op proctest.Op) error {
			_, err := op.Conn.Do("INCR", counter(rand.IntN(counters)))
			return err
		},
	}
}
