package chaos

import (
	"context"
	"os"
	"time"
)

// otherFaults affect clocks and leadership.
var otherFaults = []*nemesis{
	{
		name:  "clock",
		what:  "the wall clock of a node is an hour off, either way",
		needs: nothing,
		run: func(ctx context.Context, s *injection) error {
			k, off := s.anyNode(), "+1h"
			if s.rng.IntN(2) == 0 {
				off = "-1h"
			}
			s.logf("the clock of %s is off by %s", k.node.ID, off)
			set := func(off string) error { return os.WriteFile(s.wallFile(k.node.ID), []byte(off), 0o600) }
			if err := set(off); err != nil {
				return err
			}
			s.hold(ctx, 5*time.Second, 30*time.Second)
			return set("0s")
		},
	},
	{
		name:  "transfers",
		what:  "several leadership transfers per second",
		needs: nothing,
		run: func(ctx context.Context, s *injection) error {
			s.logf("transfer leadership repeatedly")
			for end := time.Now().Add(s.between(5*time.Second, 20*time.Second)); time.Now().Before(end) && ctx.Err() == nil; {
				to := s.anyNode()
				group := s.groups[s.rng.IntN(len(s.groups))]
				if c, err := to.node.Dial(); err == nil {
					c.Do("PHONON.TRANSFER-LEADER", group, to.node.ID) // may fail if the node is not a voter or the group is busy
					c.Close()
				}
				wait(ctx, time.Duration(s.rng.IntN(500))*time.Millisecond)
			}
			return nil
		},
	},
}
