package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/scripts/harness/proctest"
)

// diskFaults make disks full, slow, failing or hung.
var diskFaults = []*nemesis{
	{
		name:  "disk-full",
		what:  "the disk of one node fills up, and is freed",
		needs: privileges,
		run: func(ctx context.Context, s *injection) error {
			return s.fillDisks(ctx, []*supervisor{s.anyNode()})
		},
	},
	{
		name:  "disk-full-all",
		what:  "the disks of all nodes fill up, and are freed",
		needs: privileges,
		run: func(ctx context.Context, s *injection) error {
			return s.fillDisks(ctx, s.supervisors)
		},
	},
	{
		name:  "disk-slow",
		what:  "every sync of some nodes takes 50 to 500 ms",
		needs: tracing,
		run: func(ctx context.Context, s *injection) error {
			delay := s.rng.IntN(450) + 50
			list := s.some(1)
			s.logf("syncs of %s take %d ms more", names(list), delay)
			return s.trace(ctx, list, slow, fmt.Sprintf("delay_enter=%dms", delay), s.between(5*time.Second, 30*time.Second))
		},
	},
	{
		name:  "disk-fails",
		what:  "the syncs of a node fail, so that it must exit",
		needs: tracing,
		run: func(ctx context.Context, s *injection) error {
			k := s.anyNode()
			s.logf("syncs of %s fail", k.node.ID)
			before := k.expectedExits()
			// The -short flag does not shorten this fault: strace must attach, and the node must fsync something.
			d := 5*time.Second + time.Duration(s.rng.Int64N(int64(5*time.Second)))
			err := s.trace(ctx, []*supervisor{k}, failing, "error=EIO", d)
			if err == nil && s.alone && ctx.Err() == nil && k.expectedExits() == before {
				return fmt.Errorf("the syncs of %s failed, but the process did not exit", k.node.ID)
			}
			return err
		},
	},
	{
		name:  "disk-hangs",
		what:  "the disk of a leader hangs for 40 s",
		needs: threeNodes,
		run:   func(ctx context.Context, s *injection) error { return s.hangDisk(ctx) },
	},
}

// refill is the interval at which a full disk is topped up.
const refill = 100 * time.Millisecond

// fillDisks keeps disks full for a while.
func (s *injection) fillDisks(ctx context.Context, list []*supervisor) (err error) {
	d := s.between(10*time.Second, 40*time.Second)
	s.logf("fill the disks of %s for %v", names(list), d.Round(time.Millisecond))
	for _, k := range list {
		s.health.impair(k.node.ID, full)
		defer func() {
			err = errors.Join(err, s.disks[k.node.ID].Free())
			s.health.recover(k.node.ID, full)
		}()
	}
	for end := time.Now().Add(d); time.Now().Before(end) && ctx.Err() == nil; wait(ctx, refill) {
		for _, k := range list {
			if err := s.disks[k.node.ID].Fill(); err != nil {
				return err
			}
		}
	}
	return nil
}

// detachTimeout is how long strace may take to detach. goneTimeout is how long a supervisor may take to notice
// a process exit.
const (
	detachTimeout = 10 * time.Second
	goneTimeout   = 3 * time.Second
)

// trace uses strace to delay or fail the fsyncs of nodes for d, across restarts. A process can have only one
// tracer, so it waits while another fault traces the node.
func (s *injection) trace(ctx context.Context, list []*supervisor, a impairment, inject string, d time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	errs := make([]error, len(list))
	var traced atomic.Bool
	var running sync.WaitGroup
	for i, k := range list {
		s.health.impair(k.node.ID, a)
		running.Go(func() {
			defer s.health.recover(k.node.ID, a)
			for ctx.Err() == nil && errs[i] == nil {
				if pid := k.pid(); pid != 0 && k.traced.TryLock() {
					errs[i] = s.traceProcess(ctx, k, pid, inject)
					k.traced.Unlock()
					traced.Store(true)
				}
				wait(ctx, refill)
			}
		})
	}
	running.Wait()
	if !traced.Load() {
		return errNoEffect
	}
	return errors.Join(errs...)
}

// traceProcess traces one process until it exits or ctx is done.
func (s *injection) traceProcess(ctx context.Context, k *supervisor, pid int, inject string) error {
	cmd := exec.Command("strace", "-f", "-qq", "-o", os.DevNull, "-p", strconv.Itoa(pid),
		"-e", "trace=fsync,fdatasync", "-e", "inject=fsync,fdatasync:"+inject)
	var said bytes.Buffer
	cmd.Stderr = &said
	start := time.Now()
	p, err := proctest.StartProcess(cmd)
	if err != nil {
		return err
	}
	select {
	case <-p.Done():
		if k.awaitPIDChange(pid, goneTimeout) || s.health.silentSince(k.node.ID, start) {
			return nil // strace exited with the process, which may still be stuck on its disk
		}
		return fmt.Errorf("strace exited, but %s did not: %s", k.node.ID, strings.TrimSpace(said.String()))
	case <-ctx.Done():
	}
	p.Terminate()
	select {
	case <-p.Done():
		return nil
	case <-time.After(detachTimeout):
		err := p.Kill()
		if s.health.silentSince(k.node.ID, start) {
			return err // strace cannot detach from a process that is paused or stuck in the kernel
		}
		return errors.Join(errors.New("strace did not detach from the process"), err)
	}
}

// A disk hangs for hangFor. Its group must have a new leader within hangLimit.
const (
	hangFor   = 40 * time.Second
	hangLimit = 30 * time.Second
)

// hangDisk freezes the disk of a leader. The node notices that its writes hang and exits, but the kernel keeps
// the process until the disk is thawed.
func (s *injection) hangDisk(ctx context.Context) (err error) {
	var can []*supervisor
	for _, k := range s.supervisors {
		if s.disks[k.node.ID].freeze {
			can = append(can, k)
		}
	}
	k := can[s.rng.IntN(len(can))]
	group := s.health.groupOf(k.node.ID, k.node.Region)
	leading, cancel := context.WithTimeout(ctx, recoverWithin)
	err = k.node.TakeLeadership(leading, group)
	cancel()
	if err != nil {
		if s.alone && ctx.Err() == nil {
			return err
		}
		s.logf("transfer leadership to %s: %v", k.node.ID, err)
	}
	s.logf("the disk of %s, which leads %s, hangs", k.node.ID, group)
	s.health.impair(k.node.ID, hung)
	start := time.Now()
	if err := s.disks[k.node.ID].hang(); err != nil {
		return err
	}
	defer func() {
		err = errors.Join(err, thaw(s.disks[k.node.ID].Mount))
		s.health.recover(k.node.ID, hung)
	}()
	if s.alone {
		took, err := s.awaitNewLeader(ctx, k, group, start)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("failover while the disk of node %s hangs: %w", k.node.ID, err)
		}
		s.logf("group %s has a new leader and accepts writes %v after its disk hung", group, took.Round(time.Millisecond))
		s.stats.hang(took)
	}
	wait(ctx, hangFor-time.Since(start))
	return nil
}

// awaitNewLeader waits until group has a new leader and a write through it has succeeded.
func (s *injection) awaitNewLeader(ctx context.Context, hung *supervisor, group string, start time.Time) (time.Duration, error) {
	ctx, cancel := context.WithDeadline(ctx, start.Add(hangLimit))
	defer cancel()
	err := proctest.Until(ctx, func() error {
		k := s.leaderOf(group)
		if k == nil || k == hung {
			return fmt.Errorf("group %s has not elected a new leader", group)
		}
		since := time.Now()
		return proctest.Until(ctx, func() error {
			if !s.stats.lastWrite(accessPath{node: k.node.ID, group: group}).After(since) {
				return fmt.Errorf("no write has succeeded through node %s", k.node.ID)
			}
			return nil
		})
	})
	return time.Since(start), err
}
