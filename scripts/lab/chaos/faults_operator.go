package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"phonond/client"
	"phonond/cmd/phononctl/backup"
	"phonond/redisproto/resp"
	"phonond/scripts/harness/proctest"
	"phonond/scripts/lab/history/appendworkload"
	"phonond/scripts/lab/history/suite"
)

// operatorFaults are administrative operations performed under load.
var operatorFaults = []*nemesis{
	{
		name:   "may-restart",
		what:   "each node is stopped as soon as the cluster reports that it may be restarted",
		needs:  spareNode,
		single: true,
		run: func(ctx context.Context, s *injection) error {
			for _, k := range s.some(len(s.supervisors)) {
				if err := s.restartAllowed(ctx, k); err != nil {
					return err
				}
			}
			return nil
		},
	},
	{
		name:  "restore",
		what:  "some keys are deleted, and restored in place from a backup",
		needs: nothing,
		run: func(ctx context.Context, s *injection) error {
			return s.deleteAndRestore(ctx)
		},
	},
	{
		name:  "everywhere",
		what:  "a read-everywhere rule is removed and restored",
		needs: nothing,
		run: func(ctx context.Context, s *injection) error {
			return s.toggleEverywhere(ctx)
		},
	},
}

// savedKeys is the prefix of the keys that are backed up and restored. Every region can read them locally.
const savedKeys = "saved:"

const (
	// allowedWithin is how soon the cluster must report that the next node is safe to restart.
	allowedWithin = 2 * time.Minute
	// electedWithin is how soon all groups must accept writes after a restart that was reported as safe.
	electedWithin = 15 * time.Second
	// restoredWithin limits all attempts of a restore or rule change. Other faults may keep nodes down
	// meanwhile.
	restoredWithin = 3 * time.Minute
)

// admin calls f with a client connected to one node.
func (s *injection) admin(k *supervisor, f func(*client.Client) error) error {
	c, err := client.New(client.Config{Addrs: []string{k.node.Addr()}, Password: s.password})
	if err != nil {
		return err
	}
	defer c.Close()
	return f(c)
}

// restartAllowed waits until another node reports that k may be restarted, stops k, and checks that all groups
// stay available.
func (s *injection) restartAllowed(ctx context.Context, k *supervisor) error {
	others := slices.DeleteFunc(slices.Clone(s.supervisors), func(o *supervisor) bool { return o == k })
	allowed, cancel := context.WithTimeout(ctx, allowedWithin)
	defer cancel()
	if err := proctest.Until(allowed, func() error {
		return s.admin(others[s.rng.IntN(len(others))], func(c *client.Client) error {
			return suite.MayRestart(allowed, c, k.node.ID)
		})
	}); err != nil {
		return fmt.Errorf("may-restart never approved node %s: %w", k.node.ID, err)
	}
	sig := []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL}[s.rng.IntN(2)]
	s.logf("may-restart approved %s; sending %v", k.node.ID, sig)
	k.holdDown(sig)
	defer k.release()
	if err := k.awaitExit(ctx); err != nil {
		return err
	}
	serving, stop := context.WithTimeout(ctx, electedWithin)
	defer stop()
	if err := s.awaitWritable(serving, others, time.Now()); err != nil {
		return fmt.Errorf("may-restart approved node %s, but the cluster is unavailable without it: %w", k.node.ID, err)
	}
	return nil
}

// deleteAndRestore writes keys, takes a backup, deletes some of the keys, and retries the restore until it
// succeeds.
func (s *injection) deleteAndRestore(ctx context.Context) error {
	prefix := fmt.Sprintf("%s%x:", savedKeys, s.rng.Uint32())
	file := bytes.Buffer{}
	store, damage := []string{"MSET"}, []string{"DEL"}
	var reads [][]string
	for i := range 100 {
		key := fmt.Sprint(prefix, i)
		store = append(store, key, fmt.Sprint(i))
		reads = append(reads, []string{"GET", key})
		if i%3 == 0 {
			damage = append(damage, key)
		}
	}
	if s.ask(store...) != nil || s.admin(s.anyNode(), func(c *client.Client) error {
		_, err := (&backup.Job{Client: backup.ClientOf(c)}).Create(ctx, &file)
		return err
	}) != nil {
		return errNoEffect // other faults kept the writes or the backup from succeeding
	}
	s.logf("keys are deleted, and restored from a backup of %d KiB", file.Len()>>10)
	// After an error, the DEL may still execute at any later time.
	certain := s.ask(damage...) == nil
	// An unfinished restore would block clients forever.
	restoring, cancel := context.WithTimeout(context.WithoutCancel(ctx), restoredWithin)
	defer cancel()
	return proctest.Until(restoring, func() error {
		if err := s.admin(s.anyNode(), func(c *client.Client) error {
			j := &backup.Job{Client: backup.ClientOf(c)}
			_, _, err := j.Replace(restoring, bytes.NewReader(file.Bytes()), prefix, false, backup.Unsaved)
			return err
		}); err != nil || !certain {
			return err
		}
		return s.checkRestored(reads)
	})
}

// ask sends a command to a random node, which may be down.
func (s *injection) ask(args ...string) error {
	_, err := s.anyNode().node.Call(args...)
	return err
}

// checkRestored reads the restored keys through every node and reports wrong values. Other faults may keep
// nodes from replying, so it returns an error only if no node served all reads.
func (s *injection) checkRestored(reads [][]string) error {
	var errs []error
	for _, k := range s.supervisors {
		if err := s.checkThrough(k, reads); err != nil {
			errs = append(errs, err)
		}
	}
	if len(errs) < len(s.supervisors) {
		return nil
	}
	return errors.Join(errs...)
}

func (s *injection) checkThrough(k *supervisor, reads [][]string) error {
	c, err := k.node.Dial()
	if err != nil {
		return err
	}
	defer c.Close()
	for i, read := range reads {
		v, err := c.Must(read...)
		if err != nil {
			return err
		}
		if v.Kind != resp.Bulk || v.Str != fmt.Sprint(i) {
			s.violations.Add("wrong value after a restore: %s = %v through %s", read[1], v, k.node.ID)
		}
	}
	return nil
}

// toggleEverywhere disables and re-enables local reads in every region for the list-append workload's keys.
func (s *injection) toggleEverywhere(ctx context.Context) error {
	// Each step has the error that a retry gets if an earlier attempt with an unknown outcome took effect.
	steps := []struct{ where, rejection string }{
		{"home", "are not read in every region"},
		{"everywhere", "are already read in every region"},
	}
	for _, step := range slices.Repeat(steps, 1+s.rng.IntN(3)) {
		s.logf("PLACE PREFIX %s %s", appendworkload.Everywhere, step.where)
		placing, cancel := context.WithTimeout(ctx, restoredWithin)
		err := proctest.Until(placing, func() error {
			_, err := s.operator(nil)("PHONON.PLACE", "PREFIX", appendworkload.Everywhere, step.where)
			if err != nil && strings.Contains(err.Error(), step.rejection) {
				return nil
			}
			return err
		})
		cancel()
		if err != nil {
			return err
		}
		s.hold(ctx, 0, 6*time.Second)
	}
	return nil
}
