package cluster

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"phonond/cluster/admin/backup"
	"phonond/cluster/metadata"
	"phonond/cluster/placement"
	"phonond/cluster/route"
	"phonond/cluster/storage"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// backend is what the server for clients needs of the node.
type backend struct{ n *Node }

func (b backend) Specs() []*command.Spec { return dataCommands.Specs() }

func (b backend) Loading() (refusal resp.Value, loading bool) {
	if b.n.isRunning() {
		return refusal, false
	}
	return b.n.loading(), true
}

// serving returns the running node, or the reply for clients while it does not execute commands on
// data.
func (b backend) serving() (r *route.Router, refusal resp.Value) {
	switch r = b.n.router.Load(); {
	case r == nil:
		return nil, b.n.loading()
	case b.n.restoring.Load():
		return nil, backup.ErrRestoring
	}
	return r, refusal
}

// BatchKey keeps calls apart that this node cannot send as one request, or that would make the others wait.
func (b backend) BatchKey(calls []command.Call) (lane redisproto.BatchKey) {
	r, _ := b.serving()
	if r == nil || slices.ContainsFunc(calls, b.n.near.WaitsForIntent) {
		return lane
	}
	group, kind := r.BatchKey(calls)
	s := b.n.state.Load()
	near := kind == route.Reads && s != nil && len(s.Everywhere) > 0 && b.n.near.Covers(calls)
	return redisproto.BatchKey{Group: group, Kind: byte(kind), Local: near}
}

func (b backend) Do(ctx context.Context, calls []command.Call) []resp.Value {
	b.n.restoring.Enter()
	defer b.n.restoring.Exit()
	r, refusal := b.serving()
	if r == nil {
		return slices.Repeat([]resp.Value{refusal}, len(calls))
	}
	replies := r.Do(ctx, calls)
	b.n.fencing.Observe(calls, replies)
	return replies
}

// loading is the reply to commands before the node runs. Clients may retry: nothing was applied.
func (n *Node) loading() resp.Value {
	if s := n.disk.Space(); s.Level == storage.SpaceFull && !n.ports.Load() {
		return resp.Err(fmt.Sprintf("LOADING phonond waits for room on the disk of %s, which is full: %d bytes are free", n.cfg.Config.DataDir, s.Free))
	}
	if waits := n.membership.Waits.Load(); waits != nil && len(*waits) > 0 {
		return resp.Err("LOADING phonond waits for a seat in its cluster: " + strings.Join(*waits, "; "))
	}
	return resp.Err("LOADING phonond is starting and has not found its cluster yet")
}

func (b backend) Watch(ctx context.Context, db int, keys [][]byte) ([]command.KeyVersion, resp.Value) {
	r, refusal := b.serving()
	if r == nil {
		return nil, refusal
	}
	return r.Watch(ctx, db, keys)
}

func (b backend) Exec(ctx context.Context, watched []command.KeyVersion, calls []command.Call) resp.Value {
	b.n.restoring.Enter()
	defer b.n.restoring.Exit()
	r, refusal := b.serving()
	if r == nil {
		return refusal
	}
	return r.Exec(ctx, watched, calls)
}

func (b backend) Timeout(call command.Call) (time.Duration, resp.Value) {
	const longest = math.MaxInt64 / int64(time.Millisecond)
	ms, fault := fsm.BlockTimeout(call.Args)
	return time.Duration(min(ms, longest)) * time.Millisecond, fault
}

func (b backend) Wait(ctx context.Context, call command.Call) (resp.Value, bool) {
	b.n.restoring.Enter()
	defer b.n.restoring.Exit()
	r, refusal := b.serving()
	if r == nil {
		return refusal, true
	}
	return b.n.restoring.Wait(ctx, func(ctx context.Context) (resp.Value, bool) { return r.Wait(ctx, call) })
}

func (b backend) Track(ctx context.Context) resp.Value {
	r, refusal := b.serving()
	if r == nil {
		return refusal
	}
	switch {
	case b.n.state.Supports(system.FeatureMembers):
	case metadata.UpgradeHeld(b.n.state.Load()):
		return errHeldCommand
	default:
		return errNoFeed
	}
	b.n.broker.Track(ctx)
	return refusal
}

var errNoFeed = resp.Err("ERR CLIENT TRACKING needs the present release on all nodes. A new cluster takes a few seconds to learn its nodes' " +
	"releases, so try again; phononctl status lists the nodes that run an older release or are unreachable")

// Replicas relies on Raft: a write is acknowledged when a majority of its group has it.
func (b backend) Replicas() int {
	state := b.n.state.Load()
	if state == nil {
		return 0
	}
	fewest := math.MaxInt
	for _, g := range state.Groups {
		if g.Name != placement.System {
			fewest = min(fewest, len(g.Voters)/2)
		}
	}
	if fewest == math.MaxInt {
		return 0
	}
	return fewest
}

// Undo writes through the log, so it needs a leader. If it fails, the element is lost: the client that
// it was for is disconnected.
func (b backend) Undo(call command.Call, reply resp.Value) {
	b.n.restoring.Enter()
	defer b.n.restoring.Exit()
	args := dataCommands.Undo(call.Args, reply)
	r := b.n.router.Load()
	if args == nil || r == nil {
		return
	}
	undo := command.Call{Spec: &dataCommands.Lookup(args).Spec, DB: call.DB, Args: args}
	if reply := r.Undo(r.Detached(), undo); reply.IsError() {
		b.n.log.Warn("could not undo a blocking command for a disconnected client: its element is lost", "command", call.Spec.Name, "error", reply.Str)
	}
}

func (b backend) Publish(ctx context.Context, messages []redisproto.Message) []int {
	return b.n.broker.Publish(ctx, messages)
}

func (b backend) QueryNodes(ctx context.Context, question [][]byte) []resp.Value {
	return b.n.broker.Query(ctx, question)
}

// refusesGrowth reports whether a call must be rejected because this node leads the group of its keys
// and has no memory left. If another node leads the group, that node decides.
func (n *Node) refusesGrowth(c command.Call) bool {
	if !n.memory.Full() {
		return false
	}
	r := n.router.Load()
	if r == nil {
		return false
	}
	group, ok := r.Owner(c)
	return ok && n.Leads(group)
}

// refuseRecent returns the reply to a call that needs a higher feature level, from a client or a script. A node that starts does not know
// yet which commands the others know, so it asks the client to try again.
func (n *Node) refuseRecent(level int) (refusal resp.Value) {
	switch {
	case n.state.Supports(level):
		return refusal
	case !n.isRunning():
		return n.loading()
	case metadata.UpgradeHeld(n.state.Load()):
		return errHeldCommand
	}
	return resp.ErrVersionGated
}

// errHeldCommand is the reply to such a command while an operator holds the upgrade open.
var errHeldCommand = resp.Err("ERR this command can be used when the upgrade has ended, which an operator holds open: phononctl upgrade finish")

// ChangeUsers changes the rules of the users in the system group, and waits for the nodes that can be reached.
func (b backend) ChangeUsers(ctx context.Context, change func(rules map[string]string) error) error {
	if !b.n.isRunning() {
		return metadata.ErrNotUp
	}
	s, err := b.n.state.Change(ctx, func(s *system.State) error {
		if s.Users == nil {
			s.Users = map[string]string{}
		}
		return change(s.Users)
	})
	if err == nil {
		b.n.state.AwaitAll(ctx, s.Epoch)
	}
	return err
}
