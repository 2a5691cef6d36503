// Package metadata manages the cluster metadata, which is the state of the system group: nodes, regions,
// groups, key placement, users, settings and the feature level. [State] caches it on each node and changes it
// by compare-and-swap through the system group's leader. The other functions are pure: they plan a change on a
// [system.State]. Package node creates the State, and the control plane and the admin commands use it. The package
// never moves a replica or a key itself.
package metadata

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/group"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/placement"
	"phonond/cluster/internal/route"
	"phonond/cluster/internal/tasks"
	"phonond/fsm/errtext"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// State gives access to the cluster metadata. Load returns this node's cached copy, which may be stale and must
// not be modified. It is nil until the node has joined its cluster.
type State struct {
	atomic.Pointer[system.State]

	Router   *late.Value[*route.Router]
	Follower *late.Value[Follower]
	Groups   group.Local
	Peers    *rpc.Peers
	Log      *slog.Logger
	Dev      bool // the node is one of "phonond dev"

	awaiting tasks.Mutex // serializes AwaitAll
}

// Follower applies new metadata to the parts of a node, and stores it in the [State].
type Follower interface {
	// Follow applies a reply to SYS.STATE, unless this node already has newer metadata.
	Follow(text resp.Value)
	// Busy reports whether this node is still executing requests that s forbids.
	Busy(s *system.State) bool
}

// Run executes commands in a group. The node must be running.
func (s *State) Run(ctx context.Context, group string, calls []command.Call) ([]resp.Value, error) {
	return s.Router.Get().Run(ctx, group, calls)
}

// Local returns this node's replica of the system group, or nil.
func (s *State) Local() *group.Group { return s.Groups.All()[placement.System] }

// LeadsSystem reports whether this node is the leader of the system group.
func (s *State) LeadsSystem() bool {
	g := s.Local()
	return g != nil && g.IsLeader()
}

// Supports reports whether the cluster's feature level is at least level.
func (s *State) Supports(level int) bool {
	now := s.Load()
	return now != nil && now.Features >= level
}

// ErrStarting is returned until the node has opened its replicas, and the system group has metadata. Its reply is
// LOADING, which clients retry.
var ErrStarting = resp.NewPrefixed("LOADING", "the node is starting: it "+resp.NoClusterYet)

// A new cluster's data groups may serve before its system group has stored the first metadata. [State.Latest] waits
// for that for up to initTimeout.
const (
	initTimeout = 5 * time.Second
	initPoll    = 20 * time.Millisecond
)

// Call builds a request with one command for the system group.
func Call(args ...string) []command.Call { return []command.Call{system.Commands().Call(args...)} }

// Read returns the encoded metadata from the system group's leader. The value is null if there is no metadata
// yet.
func (s *State) Read(ctx context.Context) (resp.Value, error) {
	replies, err := s.Run(ctx, placement.System, Call("SYS.STATE"))
	if err != nil {
		return resp.Value{}, err
	}
	return replies[0], nil
}

// Latest returns the metadata by a linearizable read.
func (s *State) Latest(ctx context.Context) (*system.State, error) {
	deadline := time.Now().Add(initTimeout)
	text, err := s.Read(ctx)
	for err == nil && text.Kind != resp.Bulk && time.Now().Before(deadline) && tasks.Sleep(ctx, initPoll) {
		text, err = s.Read(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot change cluster metadata while the system group has no leader: restart its nodes with their data directories; if most of them are lost, run phononctl recover system (%w)",
			err)
	}
	if text.Kind != resp.Bulk {
		return nil, ErrStarting
	}
	return system.Decode(text.Str)
}

// Change applies change to the latest metadata, stores the result by compare-and-swap, and returns it. change
// is called again after each conflict. If it modifies nothing, nothing is written. Change then waits until this
// node has applied the result or ctx is done, because an operator's next command often goes to the same node
// and must see it.
func (s *State) Change(ctx context.Context, change func(now *system.State) error) (*system.State, error) {
	for {
		now, err := s.Latest(ctx)
		if err != nil {
			return nil, err
		}
		before := now.Encode()
		if err := change(now); err != nil {
			return nil, err
		}
		if now.Encode() == before {
			return now, nil
		}
		if TooOld(now) {
			return nil, ErrTooOld
		}

		// SYS.CHANGE replies with the new epoch, or with 0 if another change came first. The loop then starts over.
		epoch := strconv.FormatUint(now.Epoch, 10)
		replies, err := s.Run(ctx, placement.System, Call("SYS.CHANGE", epoch, now.Encode()))
		switch {
		case err != nil:
			return nil, fmt.Errorf("the system group did not store the change in time: %w", err)
		case replies[0].IsError():
			return nil, errors.New(strings.TrimPrefix(replies[0].Str, "ERR "))
		case replies[0].Int > 0:
			now.Epoch = uint64(replies[0].Int)
			s.Await(ctx, now.Epoch)
			return now, nil
		}
	}
}

// ChangeOrPreview is like Change, but returns both the old and the new metadata. If dry is set, it stores
// nothing.
func (s *State) ChangeOrPreview(
	ctx context.Context, dry bool, change func(before, now *system.State) error,
) (before, after *system.State, err error) {
	_, err = s.Change(ctx, func(now *system.State) (err error) {
		if before, err = system.Decode(now.Encode()); err != nil {
			return err
		}
		if err = change(before, now); err != nil {
			return err
		}
		after, err = system.Decode(now.Encode())
		if dry && err == nil {
			*now = *before // Change stores nothing if the metadata is unmodified
		}
		return err
	})
	return before, after, err
}

// Set stores a cluster-wide setting, and returns the epoch of metadata that includes it. It does not wait for
// nodes to apply it.
func (s *State) Set(ctx context.Context, name, value string) (epoch uint64, err error) {
	call := Call("SYS.SETTING", name, value)
	replies, err := s.Run(ctx, placement.System, call)
	if err == nil && replies[0].Is(errtext.State) { // there is no metadata yet
		if _, err = s.Latest(ctx); err == nil {
			replies, err = s.Run(ctx, placement.System, call)
		}
	}
	if err != nil {
		return 0, err
	}
	if v := replies[0]; v.Kind != resp.Integer {
		return 0, errors.New(v.Str)
	}
	return uint64(replies[0].Int), nil
}

// Share stores a cluster-wide setting and waits until every reachable node has applied it.
func (s *State) Share(ctx context.Context, name, value string) error {
	if !s.Groups.Running() {
		return ErrStarting
	}
	epoch, err := s.Set(ctx, name, value)
	if err == nil {
		s.AwaitResponsive(ctx, epoch)
	}
	return err
}

// NoGroup returns the error reply for an unknown group name.
func (s *State) NoGroup(name []byte) resp.Value {
	names := []string{}
	for _, g := range s.Load().Groups {
		names = append(names, g.Name)
	}
	return resp.Err(fmt.Sprintf("ERR there is no group %q; the groups are %s", name, strings.Join(names, ", ")))
}
