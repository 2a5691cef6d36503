package mirrortoredis

import (
	"bytes"
	"context"
	"encoding/binary"
	"log/slog"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"

	"phonond/fsm"
	"phonond/fsm/changefeed"
	"phonond/fsm/oplog"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
	"phonond/redisproto/resp"
)

// cluster is a fake Raft log for one group. Its replicas apply entries only when the test calls follow.
type cluster struct {
	t       *testing.T
	name    string
	epoch   uint64
	entries []*oplog.Entry
	began   time.Time
	term    uint64
	ahead   int64 // how many ms the leader's wall clock is ahead
}

// newCluster returns a cluster that is one second old. At age 0 the first entry would not advance the clock,
// wall-clock time would be known only from the second entry, and mirrors would resend all expiry times.
func newCluster(t *testing.T) *cluster {
	return &cluster{t: t, name: "east", epoch: 1, began: time.Now().Add(-time.Second), term: 1}
}

// do appends an entry with one command for database db. The first entry also sets the feature level.
func (c *cluster) do(db int, args ...string) {
	call := command.Call{DB: db}
	for _, a := range args {
		call.Args = append(call.Args, []byte(a))
	}
	requests := []oplog.Request{{Kind: oplog.FromLeader, Calls: []command.Call{call}}}
	if len(c.entries) == 0 {
		level := fsm.Call(fsm.SetLevel, strconv.Itoa(feature.Highest))
		requests = slices.Insert(requests, 0, oplog.Request{Kind: oplog.FromLeader, Calls: level})
	}
	now := time.Now()
	c.entries = append(c.entries, &oplog.Entry{
		Epoch:    c.epoch,
		Term:     c.term,
		Stamp:    now.Sub(c.began).Milliseconds(),
		Wall:     now.UnixMilli() + c.ahead,
		Requests: requests,
	})
}

// replica is a replica of the group.
type replica struct {
	c       *cluster
	mu      sync.RWMutex
	machine fsm.Machine
	changes *changefeed.Feed

	generation  uint64
	outdated    []uint64               // the disaster recoveries that the replica's node considers superseded
	silence     atomic.Int64           // the duration that SinceLeader returns
	leaderIndex func() (uint64, error) // implements LeaderIndex; nil for a replica that is up to date
}

func (r *replica) Name() string { return r.c.name }

func (r *replica) Generation() uint64 { return r.generation }

func (r *replica) Outdated(generation uint64) bool { return slices.Contains(r.outdated, generation) }

func (r *replica) SinceLeader() time.Duration { return time.Duration(r.silence.Load()) }

func (r *replica) LeaderIndex(context.Context) (uint64, error) {
	if r.leaderIndex == nil {
		return 0, nil
	}
	return r.leaderIndex()
}

func (r *replica) View(f func(fsm.State)) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	f(r.machine)
}

func (r *replica) Now() (clock int64) {
	r.View(func(m fsm.State) { clock = m.Clock() })
	return clock
}

// newReplica returns a replica that has applied nothing.
func (c *cluster) newReplica(m *mirror) *replica {
	r := &replica{c: c, changes: changefeed.New(m.Wanted, 100_000)}
	r.machine = fsm.New(r.config())
	return r
}

func (r *replica) config() fsm.Config {
	return fsm.Config{Group: r.c.name, Seed: [2]uint64{1, 2}, Table: fsm.DataCommands(), Changes: r.changes, ParsePlan: parseTestPlan}
}

// install replaces a replica's state with a snapshot of another.
func (r *replica) install(from *replica) { r.installAs(0, from) }

// installAs is like install, but also sets the group's epoch unless epoch is 0.
func (r *replica) installAs(epoch uint64, from *replica) {
	var b bytes.Buffer
	from.View(func(fsm.State) { _, _ = from.machine.Snapshot().WriteTo(&b) })
	if epoch != 0 { // no command raises the epoch, so patch the snapshot: see package fsm
		text := b.Bytes()
		at, end := len("PHSN\x01\x04east")+3*8, len(text)-8
		binary.BigEndian.PutUint64(text[at:], epoch)
		binary.BigEndian.PutUint64(text[end:], xxhash.Sum64(text[:end]))
	}
	restored, err := fsm.Restore(r.config(), &b)
	if err != nil {
		r.c.t.Fatal(err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.machine = restored
	r.changes.Restart(restored)
}

// follow applies the entries up to an index, or all for 0, and returns the replies to the last one.
func (r *replica) follow(upTo int) (last []resp.Value) {
	r.c.t.Helper()
	if upTo == 0 {
		upTo = len(r.c.entries)
	}
	for {
		r.mu.Lock()
		i := int(r.machine.Index())
		if i >= upTo {
			r.mu.Unlock()
			return last
		}
		out, err := r.machine.Apply(uint64(i+1), r.c.entries[i].Term, r.c.entries[i])
		r.mu.Unlock()
		if err != nil {
			r.c.t.Fatal(err)
		}
		last = out[len(out)-1].Replies
	}
}

// start adds a node with a mirror that copies to a target, and a replica that has applied all
// entries.
func (c *cluster) start(node string, target Target) (*mirror, *replica) {
	c.t.Helper()
	return c.startAt(node, target, 0)
}

// startAt is like start, but the replica has applied only the entries up to upTo, or all if it is 0.
func (c *cluster) startAt(node string, target Target, upTo int) (*mirror, *replica) {
	c.t.Helper()
	m, r := c.prepare(node, target)
	r.follow(upTo)
	m.Add(r, r.changes)
	return m, r
}

// dotted is the tests' include, unless they name another. It leaves room for keys that are not copied.
var dotted = []string{"*.*"}

// prepare creates a mirror with no groups, and an empty replica for it.
func (c *cluster) prepare(node string, target Target) (*mirror, *replica) {
	c.t.Helper()
	if target.Include == nil {
		target.Include = dotted
	}
	m, err := New(Config{
		Cluster: "c1", Node: node, Target: target, Layout: new(layout), Log: slog.New(slog.NewTextHandler(c.t.Output(), nil)),
	})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(m.Close)
	return m.(*mirror), c.newReplica(m.(*mirror))
}
