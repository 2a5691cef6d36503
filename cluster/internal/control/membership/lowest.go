package membership

import (
	"context"
	"errors"
	"fmt"
	"time"

	"phonond/cluster/config"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/tasks"
	"phonond/fsm/system"
	"phonond/redisproto/feature"
)

// This file keeps a cluster from running below [feature.Lowest]. Stored metadata may have a lower level. The nodes then
// raise it with a quorum, which ends any rollback, so they first make sure that nobody counts on one (ADR 63).

// errTooOld is returned for a peer that does not support [feature.Lowest].
var errTooOld = fmt.Errorf("upgrade the cluster to release %s first, and finish that upgrade; or stop all nodes, and then start them with the new release",
	feature.Release(feature.Lowest))

// checkRelease returns an error if the sender of a hello is too old.
func checkRelease(h hello) error {
	if h.Features >= feature.Lowest {
		return nil
	}
	return fmt.Errorf("node %s runs version %s, which cannot run beside releases after %s: %w",
		h.Node.ID, h.Node.Version, feature.Release(feature.Lowest), errTooOld)
}

// askRelease returns the hello of the node at addr, and fails like [checkRelease]. It claims another cluster, because
// an old node would admit this one.
func (m *Membership) askRelease(ctx context.Context, addr string) (hello, error) {
	h := m.hello()
	h.Cluster = "none"
	reply, err := m.exchange(ctx, addr, h)
	if err != nil {
		return hello{}, err
	}
	return reply, checkRelease(reply)
}

// askBeforeJoining returns an error if the node at addr is too old, or if its cluster fails [CheckHold]. If the reply
// has Wait set, the node cannot tell yet. The question never gets this node admitted.
func (m *Membership) askBeforeJoining(ctx context.Context, addr string) (hello, error) {
	reply, err := m.askRelease(ctx, addr)
	if err != nil || reply.Cluster == "" || reply.Features > feature.Lowest { // a later release never keeps such a hold
		return reply, err
	}
	// A node sends its metadata to a caller that names its cluster, and admits only one that names none.
	h := m.hello()
	h.Cluster = reply.Cluster
	reply, err = m.exchange(ctx, addr, h)
	if err == nil && reply.Wait == "" && CheckHold(m.Config, reply.Latest) != nil {
		err = errClusterHeld
	}
	return reply, err
}

// CheckPeers returns an error if s, which may be nil, is below [feature.Lowest], and a peer that is too old is
// running. It writes nothing to the data directory.
func (m *Membership) CheckPeers(ctx context.Context, s *system.State) error {
	if !metadata.TooOld(s) {
		return nil
	}
	errs := tasks.Map(m.peerAddrs(s), func(addr string) error {
		_, err := m.askRelease(ctx, addr)
		return err
	})
	for _, err := range errs {
		if errors.Is(err, errTooOld) {
			return err
		}
	}
	return nil
}

// ErrHeld is wrapped by the errors for a held upgrade below [feature.Lowest].
var ErrHeld = fmt.Errorf("holds an upgrade from a release before %s, and this release would prevent the rollback",
	feature.Release(feature.Lowest))

// The errors for a member, and for a node that has yet to join.
var (
	errMetadataHeld = fmt.Errorf("this node's metadata %w: start the node with its previous binary, and run "+
		`"phononctl upgrade finish"; or, to give up the rollback or if the hold has ended since, start it once with `+
		"--finish-upgrade", ErrHeld)
	errClusterHeld = fmt.Errorf("this node has not joined, because the cluster %w; run this node with release %s, "+
		`or first run "phononctl upgrade finish"`, ErrHeld, feature.Release(feature.Lowest))
)

// CheckHold returns an error if s, which may be nil, holds an upgrade below [feature.Lowest] that conf does not give up.
func CheckHold(conf *config.Config, s *system.State) error {
	if metadata.TooOld(s) && metadata.UpgradeHeld(s) && !conf.FinishUpgrade {
		return errMetadataHeld
	}
	return nil
}

// raiseInterval is how often a node tries to raise the level to [feature.Lowest].
const raiseInterval = 500 * time.Millisecond

// RaiseToLowest blocks until this node's metadata has reached [feature.Lowest], or ctx is done. It fails like
// [Membership.CheckPeers] and [CheckHold], because an old node may have started since, and the saved metadata may
// predate a hold.
func (m *Membership) RaiseToLowest(ctx context.Context) error {
	for metadata.TooOld(m.State.Load()) {
		if err := m.raiseToLowest(ctx); err != nil {
			return err
		}
		if metadata.TooOld(m.State.Load()) && !tasks.Sleep(ctx, raiseInterval) {
			return ctx.Err()
		}
	}
	return nil
}

// raiseToLowest makes one attempt, and returns only the errors that rule out another.
func (m *Membership) raiseToLowest(ctx context.Context) error {
	_, noQuorum := m.State.Refresh(ctx) // first, so that a long wait does not outdate the check
	if err := m.CheckPeers(ctx, m.State.Load()); err != nil || noQuorum != nil || !metadata.TooOld(m.State.Load()) {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, metadata.FollowTimeout)
	defer cancel()
	_, err := m.State.Change(ctx, func(s *system.State) error {
		if err := CheckHold(m.Config, s); err != nil {
			return err
		}
		metadata.RaiseToLowest(s)
		return nil
	})
	switch {
	case errors.Is(err, ErrHeld):
		return err
	case err == nil:
		m.Log.Info("raised the feature level; nodes can no longer roll back to older releases", "level", feature.Lowest)
	}
	return nil
}
