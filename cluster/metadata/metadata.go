// Package metadata has what the nodes have agreed on: the state of the group system, with its nodes, regions, groups, users and
// settings. Each node knows a state, which may be old. To change anything, it reads the latest one from the group's leader.
package metadata

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"

	"phonond/cluster/group"
	"phonond/cluster/placement"
	"phonond/cluster/rpc"
	"phonond/cluster/tasks"
	"phonond/fsm/system"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// State is the state of the group system. Load returns the one that this node uses, which is never changed. It is nil until the
// node has found its cluster.
type State struct {
	atomic.Pointer[system.State]
	// Run executes calls in a group.
	Run func(ctx context.Context, group string, calls []command.Call) ([]resp.Value, error)
	// Follow applies a reply to SYS.STATE, unless this node already has newer metadata.
	Follow func(text resp.Value)
	// Local returns this node's replica of the system group, or nil.
	Local func() *group.Group
	// Busy reports whether this node is still executing requests that the given metadata forbids.
	Busy  func(*system.State) bool
	Peers *rpc.Peers
	Log   *slog.Logger

	awaiting tasks.Mutex // serializes AwaitAll
}

// Supports reports whether the cluster's feature level is at least level.
func (s *State) Supports(level int) bool {
	now := s.Load()
	return now != nil && now.Features >= level
}

// ErrNotUp is returned while the node has not opened its groups.
var ErrNotUp = errors.New("the node is starting: it has not found its cluster yet")

// Call returns a call for the group system.
func Call(args ...string) []command.Call { return []command.Call{system.Commands().Call(args...)} }

// Read reads the state as text from the group's leader. The text is nil if there is none yet.
func (s *State) Read(ctx context.Context) (resp.Value, error) {
	replies, err := s.Run(ctx, placement.System, Call("SYS.STATE"))
	if err != nil {
		return resp.Value{}, err
	}
	return replies[0], nil
}

// Latest returns the state with everything that was acknowledged before.
func (s *State) Latest(ctx context.Context) (*system.State, error) {
	text, err := s.Read(ctx)
	if err != nil {
		return nil, fmt.Errorf("this cannot be changed while the group system has no leader: start its nodes again, with their data directories; if most of these are lost, phononctl recover system (%w)", err)
	}
	if text.Kind != resp.Bulk {
		return nil, ErrNotUp
	}
	return system.Decode(text.Str)
}

// Change changes the state, and returns the new one. change may be called several times, each time with the latest state. If it
// changes nothing, nothing is written. After a change, Change waits until this node uses the new state, or ctx ends: an
// operator's next command often goes to the same node, and has to see the change.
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
		if err := CheckFeatureLevel(now, system.FeatureMembers); err != nil {
			return nil, err
		}
		replies, err := s.Run(ctx, placement.System, Call("SYS.CHANGE", strconv.FormatUint(now.Epoch, 10), now.Encode()))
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

// Compare does the same, and returns the state before and after the change. With dry, the change is not stored.
func (s *State) Compare(ctx context.Context, dry bool, change func(before, now *system.State) error) (before, after *system.State, err error) {
	_, err = s.Change(ctx, func(now *system.State) (err error) {
		if before, err = system.Decode(now.Encode()); err != nil {
			return err
		}
		if err = change(before, now); err != nil {
			return err
		}
		if early := CheckFeatureLevel(now, system.FeatureMembers); early != nil && now.Encode() != before.Encode() { // else Decode may refuse the state with a text that is not for operators
			return early
		}
		if after, err = system.Decode(now.Encode()); dry && err == nil {
			*now = *before
		}
		return err
	})
	return before, after, err
}

// Set stores a setting of all nodes, and returns the epoch of a state that has it. Nodes apply it later.
func (s *State) Set(ctx context.Context, name, value string) (epoch uint64, err error) {
	replies, err := s.Run(ctx, placement.System, Call("SYS.SETTING", name, value))
	if err != nil {
		return 0, err
	}
	if v := replies[0]; v.Kind != resp.Integer {
		return 0, errors.New(v.Str)
	}
	return uint64(replies[0].Int), nil
}

// Share stores a setting and waits until all nodes that can be reached use it. It returns the others.
func (s *State) Share(ctx context.Context, name, value string) (missing []string, err error) {
	epoch, err := s.Set(ctx, name, value)
	if err != nil {
		return nil, err
	}
	return s.AwaitAll(ctx, epoch), nil
}

// NoGroup is the reply to a command that names a group which there is not.
func (s *State) NoGroup(name []byte) resp.Value {
	names := []string{}
	for _, g := range s.Load().Groups {
		names = append(names, g.Name)
	}
	return resp.Err(fmt.Sprintf("ERR there is no group %q, only %s", name, strings.Join(names, ", ")))
}
