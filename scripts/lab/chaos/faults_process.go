package chaos

import (
	"context"
	"syscall"
	"time"

	"phonond/scripts/harness/proctest"
)

// processFaults kill, pause and restart processes.
var processFaults = []*nemesis{
	{
		name:  "kill-one",
		what:  "kill -9 of a node; it comes back after a while",
		needs: nothing,
		run: func(ctx context.Context, s *injection) error {
			return s.kill(ctx, []*supervisor{s.anyNode()}, nil)
		},
	},
	{
		name:  "kill-leader",
		what:  "kill -9 of a leader",
		needs: nothing,
		run: func(ctx context.Context, s *injection) error {
			k, _ := s.leader()
			return s.kill(ctx, []*supervisor{k}, nil)
		},
	},
	{
		name:  "kill-some",
		what:  "kill -9 of several nodes at once",
		needs: nothing,
		run: func(ctx context.Context, s *injection) error {
			return s.kill(ctx, s.some(2), nil)
		},
	},
	{
		name:  "kill-all",
		what:  "kill -9 of all nodes at once",
		needs: nothing,
		run: func(ctx context.Context, s *injection) error {
			return s.kill(ctx, s.some(len(s.supervisors)), nil)
		},
	},
	{
		name:  "move",
		what:  "kill -9 of some or all, which come back with new addresses",
		needs: nothing,
		run: func(ctx context.Context, s *injection) error {
			return s.kill(ctx, s.some(1), s.move)
		},
	},
	{
		name:  "pause-leader",
		what:  "SIGSTOP of a leader with requests queued, SIGCONT after up to a minute",
		needs: nothing,
		run: func(ctx context.Context, s *injection) error {
			k, _ := s.leader()
			s.pause(ctx, []*supervisor{k})
			return nil
		},
	},
	{
		name:  "pause-some",
		what:  "SIGSTOP of some or all nodes",
		needs: nothing,
		run: func(ctx context.Context, s *injection) error {
			s.pause(ctx, s.some(1))
			return nil
		},
	},
	{
		name:  "restart",
		what:  "SIGTERM of each node in turn, as in an upgrade",
		needs: nothing,
		run:   func(ctx context.Context, s *injection) error { return s.restartAll(ctx) },
	},
	{
		name:  "restart-all",
		what:  "SIGTERM of all nodes at once",
		needs: nothing,
		run: func(ctx context.Context, s *injection) error {
			return s.restartSimultaneously(ctx)
		},
	},
}

// kill kills nodes together and restarts them after a while. The optional callback runs while they are down.
func (s *injection) kill(ctx context.Context, list []*supervisor, dead func([]*supervisor) error) error {
	s.logf("kill %s", names(list))
	for _, k := range list {
		k.holdDown(syscall.SIGKILL)
	}
	defer func() {
		for _, k := range list {
			k.release()
		}
	}()
	for _, k := range list {
		if err := k.awaitExit(ctx); err != nil {
			if s.health.silentSince(k.node.ID, time.Now()) || ctx.Err() != nil {
				return nil // the process cannot exit: another fault has frozen its disk
			}
			return err
		}
	}
	if dead != nil {
		if err := dead(list); err != nil {
			return err
		}
	}
	s.hold(ctx, time.Second, 25*time.Second)
	return nil
}

// move gives stopped nodes new addresses.
func (s *injection) move(list []*supervisor) error {
	var nodes []*proctest.Node
	for _, k := range list {
		nodes = append(nodes, k.node)
	}
	return s.cluster.Move(nodes...)
}

// pause stops processes with SIGSTOP, and continues them after a while.
func (s *injection) pause(ctx context.Context, list []*supervisor) {
	d := s.between(time.Second, time.Minute)
	s.logf("stop %s for %v", names(list), d.Round(time.Millisecond))
	for _, k := range list {
		pid := k.pid()
		s.health.impair(k.node.ID, stopped)
		k.signal(pid, syscall.SIGSTOP)
		defer func() {
			k.signal(pid, syscall.SIGCONT)
			s.health.recover(k.node.ID, stopped)
		}()
	}
	wait(ctx, d)
}

// restartAll performs a rolling restart with SIGTERM, waiting for each node to become ready.
func (s *injection) restartAll(ctx context.Context) error {
	s.logf("restart all nodes in turn")
	for _, k := range s.some(len(s.supervisors)) {
		if err := s.terminate(ctx, []*supervisor{k}); err != nil {
			return err
		}
		k.release()
		ready, cancel := context.WithTimeout(ctx, recoverWithin)
		err := proctest.Until(ready, func() error {
			if !s.health.isReady(k.node.ID) {
				return errNotReady
			}
			return nil
		})
		cancel()
		if err != nil && s.alone && ctx.Err() == nil {
			return err
		}
		s.hold(ctx, 100*time.Millisecond, 3*time.Second)
	}
	return nil
}

// restartSimultaneously restarts all nodes simultaneously with SIGTERM.
func (s *injection) restartSimultaneously(ctx context.Context) error {
	s.logf("restart all nodes at once")
	if err := s.terminate(ctx, s.supervisors); err != nil {
		return err
	}
	for _, k := range s.supervisors {
		k.release()
	}
	return nil
}

// terminate stops nodes with SIGTERM and keeps them down until release. A node that does not exit in time is
// killed, as systemd would do.
func (s *injection) terminate(ctx context.Context, list []*supervisor) error {
	for _, k := range list {
		k.holdDown(syscall.SIGTERM)
	}
	var failed error
	for _, k := range list {
		err := k.awaitExit(ctx)
		if err == nil {
			continue
		}
		if s.alone && ctx.Err() == nil {
			failed = err
		}
		k.restart(syscall.SIGKILL)
	}
	return failed
}
