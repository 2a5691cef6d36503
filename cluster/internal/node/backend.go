package node

import (
	"context"
	"log/slog"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"phonond/cluster/internal/commands/backup"
	"phonond/cluster/internal/commands/pubsub"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group/scripts"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/observe/metrics"
	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/route"
	"phonond/cluster/internal/route/followerread"
	"phonond/cluster/internal/route/sessionlease"
	"phonond/cluster/internal/tasks"
	"phonond/fsm"
	"phonond/fsm/system"
	"phonond/redisproto"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// backend implements [redisproto.Backend]: it takes clients' commands to the groups, and their messages to the broker.
type backend struct {
	log        *slog.Logger
	state      *metadata.State
	memory     *health.Memory
	groups     *localReplicas
	startup    *startupStatus
	localReads *followerread.Reads
	everywhere *followerread.Node // keeps the groups informed of read-everywhere keys
	broker     *pubsub.Broker
	// restoreGate rejects clients' data commands while a backup is restored into an empty cluster.
	restoreGate *backup.Gate
	lineage     *lineageCalls

	table   *atomic.Pointer[route.Table]
	router  *late.Value[*route.Router] // empty until the node is running
	fencing *metrics.FencingRejects
}

func (n *Node) newBackend() *backend {
	return &backend{
		log:         n.log,
		state:       n.state,
		memory:      n.memory,
		groups:      n.groups,
		startup:     n.startup,
		localReads:  n.localReads,
		everywhere:  n.everywhere,
		broker:      n.broker,
		restoreGate: n.restoreGate,
		lineage:     &lineageCalls{state: n.state},
		table:       &n.table,
		router:      &n.late.router,
		fencing:     &n.fencing,
	}
}

func (b *backend) Specs() []*command.Spec { return dataCommands.Specs() }

func (b *backend) Loading() (errReply resp.Value, loading bool) {
	if b.groups.Running() {
		return errReply, false
	}
	// Not an outage reply: Redis answers PING with LOADING too, and the text tells an operator what the node waits for.
	return resp.Err(b.startup.loading().Str), true
}

// serving returns the router, or nil and an error reply while the node starts or a restore shuts clients out.
func (b *backend) serving() (r *route.Router, errReply resp.Value) {
	r = b.router.Get()
	switch {
	case r == nil || metadata.TooOld(b.state.Load()):
		return nil, b.startup.loading()
	case b.restoreGate.Load():
		return nil, backup.ErrRestoring
	}
	return r, errReply
}

// checkFeatureLevel returns an error reply if a client or script command needs a higher feature level than the
// cluster's. A starting node does not have the level yet, so it asks the client to retry.
func (b *backend) checkFeatureLevel(level int) (errReply resp.Value) {
	switch {
	case b.state.Supports(level):
		return errReply
	case !b.groups.Running():
		return b.startup.loading()
	case metadata.UpgradeHeld(b.state.Load()):
		return errUpgradeHeld
	}
	return resp.ErrVersionGated
}

// errUpgradeHeld rejects a new command while an operator keeps the cluster able to roll back (phononctl upgrade
// hold). Clients match on its first words.
var errUpgradeHeld = resp.Err("ERR this command can be used when the upgrade is finished; it is on hold, " +
	"so run phononctl upgrade finish")

// BatchKey tells the Redis server which clients' calls it may combine into one batch: those with equal keys. A batch is
// answered as a whole, so a slow call would delay the others. Writes that may wait for replicas to stop reading their
// keys locally therefore get the zero key, and are not combined. Reads that this region can serve are kept apart from
// those that go to the leader.
func (b *backend) BatchKey(calls []command.Call) (key redisproto.BatchKey) {
	r, _ := b.serving()
	if r == nil || slices.ContainsFunc(calls, b.everywhere.WaitsForIntent) {
		return key
	}
	group, kind := r.BatchKey(calls)
	s := b.state.Load()
	hasEverywhereKeys := s != nil && len(s.Everywhere) > 0
	near := kind == route.Reads && hasEverywhereKeys && b.localReads.Covers(calls)
	return redisproto.BatchKey{Group: group, Kind: byte(kind), Local: near}
}

func (b *backend) Do(ctx context.Context, calls []command.Call) []resp.Value {
	b.restoreGate.Enter()
	defer b.restoreGate.Exit()
	r, errReply := b.serving()
	if r == nil {
		return slices.Repeat([]resp.Value{errReply}, len(calls))
	}
	var replies []resp.Value
	if slices.ContainsFunc(calls, needsLineage) {
		replies = b.lineage.do(ctx, r, calls)
	} else {
		replies = r.Do(ctx, calls)
	}
	b.fencing.Observe(calls, replies)
	return replies
}

func (b *backend) Watch(ctx context.Context, db int, keys [][]byte) ([]command.KeyVersion, resp.Value) {
	r, errReply := b.serving()
	if r == nil {
		return nil, errReply
	}
	return r.Watch(ctx, db, keys)
}

func (b *backend) Exec(ctx context.Context, watched []command.KeyVersion, calls []command.Call) resp.Value {
	b.restoreGate.Enter()
	defer b.restoreGate.Exit()
	r, errReply := b.serving()
	if r == nil {
		return errReply
	}
	return r.Exec(ctx, watched, calls)
}

func (b *backend) Timeout(call command.Call) (time.Duration, resp.Value) {
	const longest = math.MaxInt64 / int64(time.Millisecond)
	ms, errReply := fsm.BlockTimeout(call.Args)
	return time.Duration(min(ms, longest)) * time.Millisecond, errReply
}

func (b *backend) Wait(ctx context.Context, call command.Call, stalled func(resp.Value)) (resp.Value, bool) {
	b.restoreGate.Enter()
	defer b.restoreGate.Exit()
	r, errReply := b.serving()
	if r == nil {
		return errReply, true
	}
	return b.restoreGate.Wait(ctx, func(ctx context.Context) (resp.Value, bool) { return r.Wait(ctx, call, stalled) })
}

func (b *backend) Track(ctx context.Context) resp.Value {
	r, errReply := b.serving()
	if r == nil {
		return errReply
	}
	b.broker.Track(ctx, r.LacksQuorum)
	return errReply
}

func (b *backend) NoteWrite(written *command.Written, spec *command.Spec, args [][]byte) {
	if r := b.router.Get(); r != nil {
		r.NoteWrite(written, spec, args)
	}
}

func (b *backend) AssuredReplicas(written command.Written) int {
	if r := b.router.Get(); r != nil {
		return r.AssuredReplicas(written)
	}
	return 0
}

func (b *backend) AwaitReplicas(ctx context.Context, written command.Written, enough int, once bool) int {
	for b.router.Get() == nil {
		if once || !tasks.Sleep(ctx, startingPoll) {
			return 0
		}
	}
	return b.router.Get().AwaitReplicas(ctx, written, enough, once)
}

// startingPoll is how often a blocked WAIT checks whether the node has started.
const startingPoll = 100 * time.Millisecond

// Undo reverses a blocking command whose client has disconnected: it pushes back what was popped, or releases what was
// granted. This goes through the Raft log, so without a leader the elements are lost and the grant stays until it expires.
func (b *backend) Undo(call command.Call, reply resp.Value) {
	b.restoreGate.Enter()
	defer b.restoreGate.Exit()
	args := dataCommands.Undo(call.Args, reply)
	r := b.router.Get()
	if args == nil || r == nil {
		return
	}
	undo := command.Call{Spec: dataCommands.Lookup(args), DB: call.DB, Args: args}
	if reply := r.Undo(r.Detached(), undo); reply.IsError() {
		b.log.Warn("failed to undo a blocking command for a disconnected client; what it popped is lost, or what it acquired stays held",
			"command", call.Spec.Name, "error", reply.Str)
	}
}

func (b *backend) Publish(ctx context.Context, messages []redisproto.Message) []int {
	return b.broker.Publish(ctx, b.origin(messages[0].Cause), messages)
}

// logMessage implements [redisproto.Config.LogMessage].
func (b *backend) logMessage(m redisproto.Message) (call command.Call, receivers int) {
	receivers = b.broker.Subscribers(scripts.Message{Shard: m.Shard, Channel: m.Channel})
	return fsm.PublishCall(dataCommands, m.Shard, m.Channel, m.Payload), receivers
}

// origin returns the group that has just executed cause, with the number of its last recovery. cause is a command of
// the transaction that publishes the messages, or nil. If the group was recovered without this node's knowledge, the
// transaction's writes are lost. The origin lets nodes that know of the recovery drop its messages too.
func (b *backend) origin(cause *command.Call) rpc.Origin {
	if cause == nil {
		return rpc.Origin{}
	}
	keys, _ := cause.Spec.Keys(nil, cause.Args)
	name := b.table.Load().Region(keys[0]) // there is a table, because cause has been routed
	return rpc.Origin{Group: name, Replica: b.state.Generation(name)}
}

func (b *backend) SetSubscribers(t redisproto.Topic, count int) { b.broker.SetSubscribers(t, count) }

func (b *backend) AnnounceSubscribers(ctx context.Context) bool { return b.broker.Announce(ctx) }

func (b *backend) QueryNodes(ctx context.Context, args [][]byte) ([]resp.Value, []string, resp.Value) {
	return b.broker.Query(ctx, args)
}

func (b *backend) sessions() *sessionlease.Sessions { return b.router.Get().Sessions }

func (b *backend) adoptSession(ctx context.Context, c *redisproto.Client, id, permitted string) (string, resp.Value) {
	r, errReply := b.serving()
	if r == nil {
		return "", errReply
	}
	return r.Sessions.Adopt(ctx, c, id, permitted)
}

func (b *backend) authorizeSession(c *redisproto.Client, id string) (owner string, errReply resp.Value) {
	r, errReply := b.serving()
	if r == nil {
		return "", errReply
	}
	return r.Sessions.Authorize(c, id)
}

func (b *backend) renewSession(ctx context.Context, c *redisproto.Client, id string) {
	if r, _ := b.serving(); r != nil {
		r.Sessions.RenewEarly(ctx, c, id)
	}
}

// rejectsOOM reports whether this node is out of memory and leads the group that owns the call's keys. If
// another node leads the group, that node decides.
func (b *backend) rejectsOOM(c command.Call) bool {
	if !b.memory.Full() {
		return false
	}
	r := b.router.Get()
	if r == nil {
		return false
	}
	group, ok := r.Owner(c)
	return ok && b.groups.leads(group)
}

// ChangeUsers updates the ACL users in the cluster metadata, and waits until all reachable nodes have applied
// them.
func (b *backend) ChangeUsers(ctx context.Context, change redisproto.UsersChange) (unconfirmed []string, err error) {
	if !b.groups.Running() {
		return nil, metadata.ErrStarting
	}
	confirm := false
	s, err := b.state.Change(ctx, func(s *system.State) (err error) {
		if s.Users == nil {
			s.Users = map[string]string{}
		}
		confirm, err = change(s.Users)
		return err
	})
	switch {
	case err != nil:
		return nil, err
	case confirm:
		return b.state.AwaitRunning(ctx, s.Epoch), nil
	}
	b.state.AwaitResponsive(ctx, s.Epoch)
	return nil, nil
}
