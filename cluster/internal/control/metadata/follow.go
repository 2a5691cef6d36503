package metadata

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/redisproto/resp"
)

const (
	// FollowTimeout is how long a node waits for other nodes to apply a metadata change.
	FollowTimeout = 2 * time.Second
	// followPollInterval is how often the local system replica is read during such a wait.
	followPollInterval = 5 * time.Millisecond
)

// Follow applies a reply to SYS.STATE, unless this node already has newer metadata.
func (s *State) Follow(text resp.Value) { s.Follower.Get().Follow(text) }

// FollowLocal applies the metadata in this node's replica of the system group, if it has one.
func (s *State) FollowLocal() {
	local := s.Local()
	if local == nil {
		return
	}
	text := local.Read(Call("SYS.STATE"))[0]
	// A recovery retires the replica, and then changes its state. That change is not durable yet.
	if s.Local() == local {
		s.Follow(text)
	}
}

// Refresh reads the metadata from the system group's leader and applies it.
func (s *State) Refresh(ctx context.Context) (text resp.Value, err error) {
	if text, err = s.Read(ctx); err == nil {
		s.Follow(text)
	}
	return text, err
}

// TryRefresh fetches and applies the latest metadata. It gives up quickly if the system group has no leader.
func (s *State) TryRefresh() {
	if !s.Groups.Running() {
		return
	}
	ctx, cancel := context.WithTimeout(s.Peers.Ctx, FollowTimeout)
	defer cancel()
	_, _ = s.Refresh(ctx)
}

// Await polls the local system replica until this node has applied the metadata of the given epoch and has
// finished the requests that it forbids ([Follower.Busy]). It returns false if ctx is done first.
func (s *State) Await(ctx context.Context, epoch uint64) bool {
	poll := time.NewTicker(followPollInterval)
	defer poll.Stop()
	for now := s.Load(); now.Epoch < epoch || s.Follower.Get().Busy(now); now = s.Load() {
		s.FollowLocal()
		select {
		case <-ctx.Done():
			return false
		case <-poll.C:
		}
	}
	return true
}

// AwaitAll waits until every reachable node has applied the metadata of the given epoch. It returns the nodes that have
// not confirmed. Calls are serialized, because a node serves only a few RPCs concurrently.
func (s *State) AwaitAll(ctx context.Context, epoch uint64) (missing []string) {
	s.awaiting.Lock()
	defer s.awaiting.Unlock()
	return s.Propagate(ctx, epoch)
}

// AwaitResponsive is like [State.AwaitAll], but skips the nodes that are known to be silent. They apply the change when
// they catch up.
func (s *State) AwaitResponsive(ctx context.Context, epoch uint64) {
	s.awaiting.Lock()
	defer s.awaiting.Unlock()
	s.propagate(ctx, epoch, s.Peers.Silent)
}

// AwaitRunning is like [State.AwaitResponsive], but returns the nodes that have not confirmed, and may be running. One
// that counts as stopped gets the metadata before it serves again.
func (s *State) AwaitRunning(ctx context.Context, epoch uint64) (missing []string) {
	s.awaiting.Lock()
	defer s.awaiting.Unlock()
	ctx, cancel := context.WithTimeout(ctx, rpc.StoppedTimeout)
	defer cancel()
	return unconfirmed(s.Load().NodeIDs(), func(node string) bool {
		_, err := s.Peers.Ask(ctx, node, "follow", strconv.AppendUint(nil, epoch, 10), FollowTimeout)
		return err == nil || errors.Is(err, rpc.ErrStopped)
	})
}

// Propagate is like [State.AwaitAll], but does not queue behind other calls.
func (s *State) Propagate(ctx context.Context, epoch uint64) (missing []string) {
	return s.propagate(ctx, epoch, func(string) bool { return false })
}

func (s *State) propagate(ctx context.Context, epoch uint64, skip func(node string) bool) (missing []string) {
	ctx, cancel := context.WithTimeout(ctx, FollowTimeout)
	defer cancel()
	follow := func(node string) (err error) {
		if skip(node) {
			return rpc.ErrUnreachable
		}
		_, err = s.Peers.Call(ctx, node, "follow", strconv.AppendUint(nil, epoch, 10))
		return err
	}
	others := slices.DeleteFunc(s.Load().NodeIDs(), func(node string) bool { return node == s.Peers.Self })
	return unconfirmed(append(others, s.Peers.Self), func(node string) bool {
		if node == s.Peers.Self {
			return s.Await(ctx, epoch)
		}
		err := follow(node)
		if err != nil {
			s.Log.Warn("a node has not confirmed a metadata change; it will apply the change when it catches up",
				"other", node, "error", err)
		}
		return err == nil
	})
}

// unconfirmed asks all nodes concurrently, and returns those that have not confirmed, sorted.
func unconfirmed(nodes []string, confirms func(node string) bool) (missing []string) {
	for i, confirmed := range tasks.Map(nodes, confirms) {
		if !confirmed {
			missing = append(missing, nodes[i])
		}
	}
	slices.Sort(missing)
	return missing
}

// Handlers returns the RPC handlers of this package by method name.
func (s *State) Handlers() map[string]rpc.Handler {
	return map[string]rpc.Handler{"follow": func(in []byte) ([]byte, error) {
		epoch, err := strconv.ParseUint(string(in), 10, 64)
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(s.Peers.Ctx, FollowTimeout)
		defer cancel()
		if !s.Await(ctx, epoch) {
			return nil, ctx.Err()
		}
		return nil, nil
	}}
}

// Ping performs a linearizable read in a group, along the same path as client commands.
func (s *State) Ping(ctx context.Context, group string) (err error) {
	if group == placement.System {
		_, err = s.Read(ctx)
	} else {
		_, err = s.Run(ctx, group, fsm.Call("DBSIZE"))
	}
	return err
}
