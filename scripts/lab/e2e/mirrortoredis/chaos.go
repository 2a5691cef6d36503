package mirrortoredis

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"phonond/scripts/harness/proctest"
)

// chaos runs random writes while nodes and mirrors fail, and then compares each mirror with the cluster.
type chaos struct {
	rate     int
	duration time.Duration
	every    time.Duration // the time between two kills of a node
	stopped  time.Duration // how long a target redis-server stays suspended
	seed     uint64
}

func (o chaos) run(ctx context.Context, l *harness) error {
	if err := within(ctx, catchUpTimeout, l.caughtUp); err != nil {
		return err
	}
	w := &writers{nodes: l.Nodes(), rate: o.rate, seed: o.seed}
	failing, stop := context.WithTimeout(ctx, o.duration)
	defer stop()
	var nodes, targets error
	var running sync.WaitGroup
	running.Go(func() { w.run(failing) })
	running.Go(func() { nodes = o.failNodes(ctx, failing, l) })
	running.Go(func() { targets = o.failTargets(ctx, failing, l) })
	running.Wait()
	l.logf("no more faults; commands: %v", w)
	if err := errors.Join(ctx.Err(), nodes, targets, w.invalidCommands()); err != nil {
		return err
	}
	return l.checkConverged(ctx)
}

// within calls do with a timeout.
func within(ctx context.Context, d time.Duration, do func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	return do(ctx)
}

// startTimeout is how long a node or a redis-server may take to start.
const startTimeout = time.Minute

// failNodes repeatedly kills and restarts a node that writes to a mirror, and transfers leadership, until the
// second context is done. All nodes are running when it returns.
func (o chaos) failNodes(ctx, failing context.Context, l *harness) error {
	for i := 0; proctest.Sleep(failing, o.every/2); i++ {
		region := regions[i%2].Name
		group := regions[i/2%2].Name
		n, err := l.writer(region, group)
		if err != nil { // no node reports that it writes to the mirror, because it or the mirror is down: kill any node
			n = l.Nodes()[i%len(l.Nodes())]
		}
		l.logf("kill %s, the writer of %s for the target of %s", n.ID, group, region)
		if err := n.Kill(); err != nil {
			return err
		}
		proctest.Sleep(failing, o.every/4)
		if err := within(ctx, startTimeout, n.StartAndWait); err != nil {
			return err
		}
		if !proctest.Sleep(failing, o.every/4) {
			break
		}
		transferee := l.Others(n)[i%3]
		for _, g := range regions {
			// The transfer fails if the node lags or is not a voter of this group. It may then succeed for
			// another group.
			if _, err := proctest.Call(n.Addr(), "PHONON.TRANSFER-LEADER", g.Name, transferee.ID); err == nil {
				l.logf("%s leads %s", transferee.ID, g.Name)
			}
		}
	}
	return nil
}

// failTargets injects each kind of fault into the mirrors' redis-servers in turn, until the second context is
// done. All of them are healthy when it returns.
func (o chaos) failTargets(ctx, failing context.Context, l *harness) error {
	failures := []struct {
		name string
		do   func(ctx, failing context.Context, t *target) error
	}{
		{"is killed, and starts empty", o.empty},
		{"is stopped", o.stop},
		{"is killed, and restarts from an old RDB file", o.restore},
		{"has no memory left", o.fill},
	}
	for i := 0; proctest.Sleep(failing, o.every/4); i++ {
		// Rotate the mirrors after each cycle of faults, so that every fault hits every mirror.
		t := l.targets[(i+i/len(failures))%len(l.targets)]
		f := failures[i%len(failures)]
		l.logf("the target of %s %s", t.region, f.name)
		if err := f.do(ctx, failing, t); err != nil {
			return fmt.Errorf("the target of %s %s: %w", t.region, f.name, err)
		}
		l.logf("the target of %s works again", t.region)
	}
	return nil
}

const dumpFile = "dump.rdb"

func (o chaos) empty(ctx, failing context.Context, t *target) error {
	err := errors.Join(t.redis.Kill(), os.RemoveAll(filepath.Join(t.dir, dumpFile)))
	if err != nil {
		return err
	}
	proctest.Sleep(failing, o.every/8)
	return errors.Join(t.start(ctx), t.writeForeignKeys())
}

func (o chaos) stop(_, failing context.Context, t *target) error {
	if err := t.redis.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	proctest.Sleep(failing, o.stopped)
	return t.redis.Signal(syscall.SIGCONT)
}

func (o chaos) restore(ctx, failing context.Context, t *target) error {
	if _, err := proctest.Call(t.redis.Addr, "SAVE"); err != nil {
		return err
	}
	proctest.Sleep(failing, o.every/2) // wait, so that the mirror's redis-server restarts from an outdated save
	if err := t.redis.Kill(); err != nil {
		return err
	}
	return t.start(ctx)
}

// fill temporarily sets the target's maxmemory just above its current use.
func (o chaos) fill(_, failing context.Context, t *target) error {
	const room = 64 << 10
	used, err := proctest.LiveMemory(t.redis.Addr)
	if err != nil {
		return err
	}
	if _, err := proctest.Call(t.redis.Addr, "CONFIG", "SET", "maxmemory", strconv.Itoa(int(used)+room)); err != nil {
		return err
	}
	proctest.Sleep(failing, o.every/2)
	_, err = proctest.Call(t.redis.Addr, "CONFIG", "SET", "maxmemory", "0")
	return err
}
