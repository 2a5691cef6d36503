package route

import (
	"context"
	"slices"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/tasks"
	"phonond/redisproto/command"
)

// This file implements WAIT. A write only records its group. WAIT then reads each such group's position, which is at or
// after all acknowledged writes, and asks the leader how many replicas have that entry. So replies to writes need not
// carry an index, and the leader's count can only be too low.

// methodReplicas is the RPC that counts the replicas with an entry.
const methodReplicas = "count-replicas"

type replicasQuery struct {
	Group      string `json:"group"`
	Generation uint64 `json:"generation"` // an index means nothing after a recovery
	Index      uint64 `json:"index"`
}

// The leader answers at once, because waiting handlers would hold up the other RPCs of their connection. The asking
// node repeats its query after a fraction of the time that it has waited so far, within these bounds.
const (
	recountFraction = 8
	minRecount      = 250 * time.Microsecond
	maxRecount      = 100 * time.Millisecond
)

// NoteWrite adds the groups of a write to a client's list. It is called after the write's reply.
func (r *Router) NoteWrite(written *command.Written, spec *command.Spec, args [][]byte) {
	table := r.cfg.Table.Load()
	add := func(name string) {
		if !slices.ContainsFunc(*written, func(g command.WrittenGroup) bool { return g.Name == name }) {
			*written = append(*written, command.WrittenGroup{Name: name})
		}
	}
	switch {
	case table.only != "":
		add(table.only)
	case spec.Scatter == command.AllGroups:
		for name := range table.regions {
			add(name)
		}
	default:
		var buf [8][]byte
		keys, _ := spec.Keys(buf[:0], args)
		if len(keys) == 0 {
			add(r.keyless(table))
		}
		for _, key := range keys {
			if table.migration == nil {
				add(table.Region(key))
				continue
			}
			from, to, _ := table.migration.Of(key) // either may have executed the write
			add(from)
			add(to)
		}
	}

	// A client that writes again has outlived any recovery, and must not wait forever for what that has lost.
	for i := range *written {
		g := &(*written)[i]
		g.Generation = r.cfg.Metadata.Generation(g.Name)
	}
}

// groupsToCount returns the groups whose replicas a client's WAIT counts. Without writes, that is its default group.
func (r *Router) groupsToCount(written command.Written) command.Written {
	if len(written) > 0 {
		return written
	}
	name := r.keyless(r.cfg.Table.Load())
	return command.Written{{Name: name, Generation: r.cfg.Metadata.Generation(name)}}
}

// AssuredReplicas returns how many replicas besides the leader have a client's acknowledged writes because of the
// quorums that committed them. It asks no other node.
func (r *Router) AssuredReplicas(written command.Written) int {
	var counts []int
	for _, g := range r.groupsToCount(written) {
		counts = append(counts, r.assuredReplicas(g))
	}
	return slices.Min(counts)
}

func (r *Router) assuredReplicas(g command.WrittenGroup) int {
	voters := len(r.cfg.Metadata.Voters(g.Name))
	local := r.cfg.Groups.All()[g.Name]
	switch {
	case r.recoveredSince(g):
		return 0
	case local == nil:
		// Asking the leader would make WAIT depend on every region that a pooled connection has ever written to. The
		// result allows for one voter that has yet to join.
		return max(voters-1, 0) / 2
	}
	// The metadata names a new voter before it has joined, and a removed replica keeps an outdated configuration.
	return min(voters/2, local.QuorumFollowers())
}

// recoveredSince reports whether a disaster recovery may have lost a client's writes to a group.
func (r *Router) recoveredSince(g command.WrittenGroup) bool {
	return r.cfg.Metadata.Generation(g.Name) != g.Generation
}

// AwaitReplicas returns the lowest number, over the groups that a client has written to, of replicas besides the leader
// that have its acknowledged writes. It returns when that is at least enough, or when ctx is done. If once is set, it
// asks each leader only once.
func (r *Router) AwaitReplicas(ctx context.Context, written command.Written, enough int, once bool) int {
	return slices.Min(tasks.Map(r.groupsToCount(written), func(g command.WrittenGroup) int {
		return r.awaitReplicas(ctx, g, enough, once)
	}))
}

func (r *Router) awaitReplicas(ctx context.Context, g command.WrittenGroup, enough int, once bool) int {
	began := time.Now()
	query := replicasQuery{Group: g.Name, Generation: g.Generation}
	count := r.assuredReplicas(g)
	for count < enough {
		count = max(r.assuredReplicas(g), r.countReplicas(ctx, &query, count))
		if r.recoveredSince(g) {
			count = 0
		}
		pause := min(max(time.Since(began)/recountFraction, minRecount), maxRecount)
		if count >= enough || once || !tasks.Sleep(ctx, pause) {
			break
		}
	}
	return count
}

// countReplicas asks a group's leader, and returns last if there is no answer. It sets the query's index if that is 0.
func (r *Router) countReplicas(ctx context.Context, query *replicasQuery, last int) int {
	ctx, cancel := context.WithTimeout(ctx, rpc.Timeout)
	defer cancel()

	// Without a local replica, only the reply to a request reveals a new leader.
	local := r.cfg.Groups.All()[query.Group]
	if query.Index == 0 || leaderUnknown(local) {
		position := r.RunOne(ctx, 0, query.Group, "position")
		if len(position.Elems) != 2 {
			return last
		}
		if query.Index == 0 { // a later position would make the replicas chase other clients' writes
			query.Index = uint64(position.Elems[1].Int)
		}
	}
	if local != nil && local.IsLeader() {
		count, _ := r.serveReplicas(*query)
		return count
	}
	leader := r.target(query.Group, local)
	if leader == "" {
		return last
	}
	count, err := rpc.CallJSON[int](ctx, r.peers, leader, methodReplicas, query)
	if err != nil {
		return last
	}
	return count
}

func (r *Router) serveReplicas(query replicasQuery) (int, error) {
	g := r.cfg.Groups.All()[query.Group]
	if g == nil || r.cfg.Metadata.Generation(query.Group) != query.Generation {
		return 0, nil
	}
	return g.ReplicasWith(query.Index), nil
}
