package mirrortoredis

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/scripts/harness/proctest"
)

const (
	// convergeTimeout is how long after a fault the mirrors may differ from the cluster.
	convergeTimeout = time.Minute
	// stepTimeout bounds one step, including the alert's five-minute delay.
	stepTimeout = 8 * time.Minute
	// The number and size of the values under each prefix, so that a migration takes about a dozen steps.
	keysPerPrefix, valueBytes = 3000, 1000
)

// scenario is the state of the scenario "regions".
type scenario struct {
	*harness
	phononctl  string
	prometheus *proctest.Prometheus

	stopClients func() error
	written     atomic.Int64 // acknowledged writes
	recovered   bool         // the current step has recovered a group
}

// runRegions injects faults one at a time while clients write. After each, the mirrors must match the cluster
// within convergeTimeout. If short is set, the alert has no delay.
func runRegions(ctx context.Context, l *harness, short bool) (err error) {
	s := &scenario{harness: l}
	s.phononctl, err = proctest.BuildPhononctl(ctx, l.dir)
	if err != nil {
		return err
	}
	s.prometheus, err = proctest.StartPrometheus(l.Cluster, l.dir, short)
	if err != nil {
		return err
	}
	defer s.prometheus.Kill()
	for _, step := range []struct {
		what string
		do   func(context.Context) error
	}{
		{"keys are stored", s.fill},
		{"west is partitioned", s.partition},
		{"keys migrate", s.move},
		{"a migration is cancelled", s.cancelMove},
		{"the source of a migration is partitioned and recovered", s.recoverSource},
		{"north is partitioned and recovered, and its keys move", s.moveAfterRecovery},
		{"groups are recovered on both sides of a partition", s.recoverBothSides},
		{"a backup is restored in place", s.restore},
		{"north is removed", s.removeRegion},
	} {
		l.logf("%s", step.what)
		s.startClients(ctx)
		err := within(ctx, stepTimeout, step.do)
		s.stopClients()
		if err == nil {
			err = s.converge(ctx)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", step.what, err)
		}
	}
	return nil
}

// converge checks that the mirrors become equal to the cluster in time, and that they then report no fault.
func (s *scenario) converge(ctx context.Context) error {
	if s.recovered {
		s.recovered = false
		defer s.confirmRefusals(ctx)()
	}
	began := time.Now()
	var took time.Duration
	var matched keyspace // the cluster's keys when the mirrors first equal them
	if err := until(ctx, convergeTimeout, func(ctx context.Context) (err error) {
		if err := s.ctl(ctx, "east-1", "mirror", "verify"); err != nil {
			return err
		}
		took = time.Since(began)
		if matched, err = s.readCluster(); err != nil {
			return err
		}
		return s.compareWith(matched)
	}); err != nil {
		return err
	}
	s.logf("after %d writes, mirror verify was clean in %v", s.written.Swap(0), took.Round(100*time.Millisecond))
	if err := until(ctx, catchUpTimeout, func(ctx context.Context) error {
		list, err := s.statuses()
		if i := slices.IndexFunc(list, func(s status) bool { return s.state != "ok" || s.lagMs > 0 }); i >= 0 {
			return fmt.Errorf("unexpected mirror status on an idle cluster: %+v", list[i])
		}
		if want := 2 * s.groups * len(s.targets); err == nil && len(list) != want {
			return fmt.Errorf("%d replicas can write to the mirrors, want %d", len(list), want)
		}
		return errors.Join(err, s.alert(ctx, false))
	}); err != nil {
		return err
	}
	// Compare again, since nodes may have gained replicas while converging.
	return until(ctx, convergeTimeout, func(context.Context) error { return s.compareSince(matched) })
}

// confirmRefusals resyncs every mirror that keeps the writes that a recovery has lost, until stop is called. A region
// refuses only once it has learned of the recovery.
func (s *scenario) confirmRefusals(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var confirming sync.WaitGroup
	confirming.Go(func() {
		for tick := time.Tick(time.Second); ctx.Err() == nil; <-tick {
			list, _ := s.statuses()
			regions := map[string]bool{}
			for _, at := range list {
				if at.state == "refused" && strings.Contains(at.err, "newer values") {
					regions[at.region] = true
				}
			}
			for region := range regions {
				err := s.ctl(ctx, "east-1", "mirror", "resync", "--yes", region)
				s.logf("confirmed the resync of %s, which had lost writes; error: %v", region, err)
			}
		}
	})
	return func() {
		cancel()
		confirming.Wait()
	}
}

// compareSince compares the mirrors with the cluster. A difference is final unless the cluster's keys have changed since
// they were read as earlier: a write that timed out in a partition is applied when TCP retransmits it, which can be long
// after the partition has healed.
func (s *scenario) compareSince(earlier keyspace) error {
	current, err := s.readCluster()
	if err != nil {
		return err
	}
	differences := s.compareWith(current)
	if differences == nil {
		return nil
	}
	if current, err = s.readCluster(); err != nil {
		return errors.Join(differences, err)
	}
	if reflect.DeepEqual(current, earlier) { // no key has a TTL, so equal keys are read alike
		return proctest.Final(differences)
	}
	s.logf("the cluster's keys have changed since the clients stopped")
	return differences
}

// until polls cond for at most d, at an interval long enough for cond to run external commands. The deadline also
// ends those, and a success after it does not count.
func until(ctx context.Context, d time.Duration, cond func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	var last error // of the last call that the deadline has not cut short
	return proctest.Poll(ctx, d, 500*time.Millisecond, func() error {
		err := cond(ctx)
		if ctx.Err() != nil {
			return proctest.Final(errors.Join(ctx.Err(), last, err))
		}
		last = err
		return err
	})
}

// alert returns an error unless the mirror's alert is in the wanted state.
func (s *scenario) alert(ctx context.Context, fires bool) error {
	names, err := s.prometheus.Firing(ctx)
	if err == nil && slices.Contains(names, "PhonondMirrorLate") != fires {
		err = fmt.Errorf("firing alerts: %v", names)
	}
	return err
}

// ctl runs phononctl against a node.
func (s *scenario) ctl(ctx context.Context, node string, args ...string) error {
	cmd := exec.CommandContext(ctx, s.phononctl, append([]string{"--addr", s.Node(node).RESP}, args...)...)
	cmd.Dir = s.dir // an in-place restore writes a backup into the working directory
	cmd.Env = append(os.Environ(), "PHONONCTL_PASSWORD="+s.password)
	return proctest.Run(cmd)
}

// startClients starts a writer for each prefix and node, until stopClients is called. About half of the keys
// exist at any time, so a write that the mirror should have dropped shows up as an extra, missing or wrong key.
func (s *scenario) startClients(ctx context.Context) {
	nodes := s.Nodes()
	prefixes := slices.Collect(maps.Keys(homes))
	s.stopClients = proctest.Traffic{
		Clients: len(nodes) * len(prefixes),
		Pause:   100 * time.Millisecond,
		Send: func(op proctest.Op) error {
			name := key(prefixes[op.Client/len(nodes)], rand.IntN(2*keysPerPrefix))
			command := []string{"SET", name, randomValue()}
			if rand.IntN(2) == 0 {
				command = []string{"DEL", name}
			}
			if _, err := nodes[op.Client%len(nodes)].Call(command...); err == nil {
				s.written.Add(1)
			}
			return nil // errors are expected during faults
		},
	}.Start(ctx)
}

func key(prefix string, n int) string { return fmt.Sprint(prefix, "cart.", n) }

func randomValue() string { return fmt.Sprintf("%0*d", valueBytes, rand.Uint64()) }

// awaitWrites waits until the clients have written some more keys.
func (s *scenario) awaitWrites(ctx context.Context) error {
	goal := s.written.Load() + 200
	return proctest.Until(ctx, func() error {
		if s.written.Load() < goal {
			return errors.New("the clients cannot write")
		}
		return nil
	})
}
