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
	"phonond/scripts/lab/history/appends"
	"phonond/scripts/lab/history/suite"
)

// operatorFaults are what operators do while clients work.
var operatorFaults = []*nemesis{
	{"may-restart", "the end of each node, as soon as the cluster says that it may be restarted", spareNode, true, func(ctx context.Context, s *scene) error {
		for _, k := range s.some(len(s.keepers)) {
			if err := s.restartAllowed(ctx, k); err != nil {
				return err
			}
		}
		return nil
	}},
	{"restore", "some keys are deleted, and restored in place from a backup", nothing, false, func(ctx context.Context, s *scene) error {
		return s.deleteAndRestore(ctx)
	}},
	{"everywhere", "keys cease to be read in every region, and are so again", nothing, false, func(ctx context.Context, s *scene) error {
		return s.toggleEverywhere(ctx)
	}},
}

// savedKeys is the prefix of the keys that are restored. They are read everywhere.
const savedKeys = "saved:"

const (
	// allowedWithin is the time within which the cluster has to allow the next restart.
	allowedWithin = 2 * time.Minute
	// electedWithin is the time within which all groups have to take writes again after the end of such a node.
	electedWithin = 15 * time.Second
	// restoredWithin is how long a restore or a change of a rule may take with all attempts: other faults may keep nodes down meanwhile.
	restoredWithin = 3 * time.Minute
)

// admin calls f with a client of one node.
func (s *scene) admin(k *keeper, f func(*client.Client) error) error {
	c, err := client.New(client.Config{Addrs: []string{k.node.Addr()}, Password: s.password})
	if err != nil {
		return err
	}
	defer c.Close()
	return f(c)
}

// restartAllowed waits until another node says that this one may be restarted, and ends it. All groups have to go on.
func (s *scene) restartAllowed(ctx context.Context, k *keeper) error {
	others := slices.DeleteFunc(slices.Clone(s.keepers), func(o *keeper) bool { return o == k })
	allowed, cancel := context.WithTimeout(ctx, allowedWithin)
	defer cancel()
	if err := proctest.Until(allowed, func() error {
		return s.admin(others[s.rng.IntN(len(others))], func(c *client.Client) error { return suite.MayRestart(allowed, c, k.node.ID) })
	}); err != nil {
		return fmt.Errorf("node %s may not be restarted: %w", k.node.ID, err)
	}
	sig := []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL}[s.rng.IntN(2)]
	s.say("%s may be restarted, and gets the signal %v", k.node.ID, sig)
	k.leave(sig)
	defer k.back()
	if err := k.awaitEnd(ctx); err != nil {
		return err
	}
	serving, stop := context.WithTimeout(ctx, electedWithin)
	defer stop()
	if err := s.reachable(serving, others, time.Now()); err != nil {
		return fmt.Errorf("node %s could be restarted, as the cluster said, but not without harm: %w", k.node.ID, err)
	}
	return nil
}

// deleteAndRestore stores keys, makes a backup, deletes and changes the keys, and restores them until that succeeds.
func (s *scene) deleteAndRestore(ctx context.Context) error {
	prefix, file := fmt.Sprintf("%s%x:", savedKeys, s.rng.Uint32()), bytes.Buffer{}
	store, damage := []string{"MSET"}, []string{"DEL"}
	var reads [][]string
	for i := range 100 {
		key := fmt.Sprint(prefix, i)
		store, reads = append(store, key, fmt.Sprint(i)), append(reads, []string{"GET", key})
		if i%3 == 0 {
			damage = append(damage, key)
		}
	}
	if s.ask(store...) != nil || s.admin(s.someone(), func(c *client.Client) error {
		_, err := (&backup.Job{Client: c}).Make(ctx, &file)
		return err
	}) != nil {
		return errIdle // other faults are in the way
	}
	s.say("keys are deleted, and restored from a backup of %d KiB", file.Len()>>10)
	certain := s.ask(damage...) == nil                                                   // else they may be deleted at any later moment
	restoring, cancel := context.WithTimeout(context.WithoutCancel(ctx), restoredWithin) // else clients would be held back for ever
	defer cancel()
	return proctest.Until(restoring, func() error {
		if err := s.admin(s.someone(), func(c *client.Client) error {
			_, _, err := (&backup.Job{Client: c}).Replace(restoring, bytes.NewReader(file.Bytes()), prefix, false, backup.Unsaved)
			return err
		}); err != nil || !certain {
			return err
		}
		return s.check(reads)
	})
}

// ask sends a command to a random node.
func (s *scene) ask(args ...string) error {
	_, err := s.someone().node.Call(args...)
	return err
}

// check compares the restored values with their numbers, through every node. Other faults may keep some nodes from answering, so it
// returns an error only if none has answered all reads.
func (s *scene) check(reads [][]string) error {
	var errs []error
	for _, k := range s.keepers {
		if err := s.checkThrough(k, reads); err != nil {
			errs = append(errs, err)
		}
	}
	if len(errs) < len(s.keepers) {
		return nil
	}
	return errors.Join(errs...)
}

func (s *scene) checkThrough(k *keeper, reads [][]string) error {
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
			s.faults.Add("after a restore, %s is %v through %s", read[1], v, k.node.ID)
		}
	}
	return nil
}

// toggleEverywhere removes the rule of the list-append workload's everywhere keys, and sets it again.
func (s *scene) toggleEverywhere(ctx context.Context) error {
	// A retry is refused if an attempt of unknown outcome has taken effect.
	steps := []struct{ where, refusal string }{{"home", "are not read in every region"}, {"everywhere", "are read in every region already"}}
	for _, step := range slices.Repeat(steps, 1+s.rng.IntN(3)) {
		s.say("PLACE PREFIX %s %s", appends.Everywhere, step.where)
		placing, cancel := context.WithTimeout(ctx, restoredWithin)
		err := proctest.Until(placing, func() error {
			_, err := s.operator(nil)("PHONON.PLACE", "PREFIX", appends.Everywhere, step.where)
			if err != nil && strings.Contains(err.Error(), step.refusal) {
				return nil
			}
			return err
		})
		cancel()
		if err != nil {
			return err
		}
		s.last(ctx, 0, 6*time.Second)
	}
	return nil
}
