package followerread

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"phonond/fsm"
	"phonond/redisproto/command"
	"phonond/redisproto/replybudget"
	"phonond/redisproto/resp"
)

// harness fakes a group and its local replica. The state is just the number of writes.
type harness struct {
	now                time.Duration
	leader, here       state
	leads, partitioned bool
	paused             time.Duration // how long a local read takes
	asked              int           // number of requests to the leader
	leased             time.Duration // uptime at which the fake read lease expires
	move               uint64        // the latest migration known to the node
	moving             bool          // the latest migration is still running
	heardOf            uint64        // the latest migration known to the replica
	neighborHandler    func(b []byte) ([]byte, error)
	noReplica          bool // the node has no replica of any group
	groupPerKey        bool // each key is in a group of its own name
	patternElsewhere   bool // the patterns of calls can match keys of another group
	reads              *Reads
}

type state struct{ epoch, index uint64 }

func (w *harness) IsLeader() bool { return w.leads }

func (w *harness) KnowsMigration(number uint64) bool { return w.heardOf >= number }

func (w *harness) HasApplied(epoch, index uint64) bool {
	return w.here.epoch == epoch && w.here.index >= index
}

func (w *harness) ReadAt(epoch, least uint64, calls []command.Call, _ replybudget.Claim) ([]resp.Value, uint64) {
	if known, ok := calls[0].Migration(); !w.HasApplied(epoch, least) || ok && known < w.heardOf {
		return nil, 0
	}
	w.now += w.paused
	return slices.Repeat([]resp.Value{resp.Int64(int64(w.here.index))}, len(calls)), w.here.index
}

// ReadEverywhere succeeds until the lease expires at w.leased.
func (w *harness) ReadEverywhere(
	least uint64, calls []command.Call, _ replybudget.Claim,
) (replies []resp.Value, epoch, index uint64, ok bool) {
	indexes := slices.Repeat([]resp.Value{resp.Int64(int64(w.here.index))}, len(calls))
	return indexes, w.here.epoch, w.here.index, w.now < w.leased && w.here.index >= least
}

func get(spec command.Flags) command.Call {
	return command.Call{Spec: &command.Spec{Name: "get", Flags: spec, Since: "1.0.0"}, Args: [][]byte{[]byte("get"), []byte("k")}}
}

const trip = 70 * time.Millisecond

func newHarness() *harness {
	w := &harness{now: time.Hour, leader: state{1, 10}, here: state{1, 10}}
	w.reads = &Reads{
		MaxAge: 5 * time.Second, Uptime: func() time.Duration { return w.now },
		node: w, router: w, peers: w, commands: w, background: w.background,
	}
	return w
}

func (w *harness) enabled() bool                               { return true }
func (w *harness) neighbors(string) []string                   { return []string{"other"} }
func (w *harness) readEverywhere(*command.Call) bool           { return w.leased > 0 }
func (w *harness) latestMigration() (uint64, bool)             { return w.move, w.moving }
func (w *harness) AsReads(calls []command.Call) []command.Call { return calls }
func (w *harness) Lookup([][]byte) *command.Spec               { return get(command.ReadOnly).Spec }

// Stamp takes every call for one that uses keys without naming them.
func (w *harness) Stamp(calls []command.Call) (stamped []command.Call) {
	for _, c := range calls {
		stamped = append(stamped, c.RoutedAfter(w.move))
	}
	return stamped
}

func (w *harness) replica(string) Replica {
	if w.noReplica {
		return nil
	}
	return w
}

func (w *harness) Owner(c command.Call) (string, bool) {
	if w.groupPerKey {
		return string(c.Args[1]), true
	}
	return "g", !w.patternElsewhere
}

func (w *harness) Call(_ context.Context, _, _ string, b []byte) ([]byte, error) {
	return w.neighborHandler(b)
}

func (w *harness) Read(_ context.Context, _ string, calls []command.Call, _ replybudget.Claim) ([]resp.Value, error) {
	w.asked++
	if w.partitioned {
		return nil, errors.New("no leader")
	}
	w.now += trip
	position := resp.List(resp.Int64(int64(w.leader.epoch)), resp.Int64(int64(w.leader.index)))
	return append([]resp.Value{position}, slices.Repeat([]resp.Value{resp.Int64(int64(w.leader.index))}, len(calls)-1)...), nil
}

func (w *harness) background(f func(context.Context)) {
	before := w.now // background work does not delay the client
	f(context.Background())
	w.now = before
}

// write simulates a write by c that the leader has applied.
func (w *harness) write(c *Client) {
	w.leader.index++
	w.now += trip
	c.SawLatest()
}

// read returns the state that c sees, and whether it was served without a round trip to the leader.
func (w *harness) read(t *testing.T, c *Client) (index int64, local bool) {
	t.Helper()
	before := w.now
	replies, ok := c.Read(t.Context(), []command.Call{get(command.ReadOnly)}, false, true)
	if !ok {
		return 0, false
	}
	return replies[0].Int, w.now-before < trip
}

func TestStaleReadsAreMonotonicAndSeeOwnWrites(t *testing.T) {
	w := newHarness()
	c := w.reads.Begin()
	w.read(t, c)
	for range 3 {
		if _, local := w.read(t, c); !local {
			t.Error("read went to the leader although the replica is up to date")
		}
	}
	w.write(c)
	if index, _ := w.read(t, c); index != 11 {
		t.Errorf("read after own write = state %d, want 11", index)
	}
	if index, local := w.read(t, c); index != 11 || local {
		t.Errorf("lagging replica: read = state %d, local %t; want 11 from the leader", index, local)
	}
	w.here.index = 11
	if index, local := w.read(t, c); index != 11 || !local {
		t.Errorf("caught-up replica: read = state %d, local %t; want 11 locally", index, local)
	}
	w.leader.index, w.here.index = 20, 15
	if index, _ := w.read(t, c); index != 15 {
		t.Errorf("read = state %d, want the replica's state 15", index)
	}
	w.here.index = 12 // a new replica that is still catching up
	if index, _ := w.read(t, c); index < 15 {
		t.Errorf("read went back from state 15 to %d", index)
	}
}

func TestStalenessIsBounded(t *testing.T) {
	w := newHarness()
	c := w.reads.Begin()
	w.read(t, c)
	w.read(t, c)
	w.partitioned = true
	w.now += 4 * time.Second
	if _, local := w.read(t, c); !local {
		t.Error("read of a 4s-old state was not served locally")
	}
	w.paused = 2 * time.Second
	if index, _ := w.read(t, c); index != 0 {
		t.Error("reply was served although a pause during the read made it too stale")
	}
	w.paused = 0
	w.now += 2 * time.Second
	if index, _ := w.read(t, c); index != 0 {
		t.Error("state older than MaxAge was served")
	}
	w.partitioned = false
	if index, _ := w.read(t, c); index != 10 {
		t.Errorf("read after the partition healed = state %d, want 10", index)
	}
}

// A recovery has dropped the group's last entries, but the local replica still has them.
func TestReplicaFromBeforeRecoveryIsNotRead(t *testing.T) {
	w := newHarness()
	c := w.reads.Begin()
	w.read(t, c)
	w.read(t, c)
	w.leader = state{2, 8}
	w.write(c)
	if index, _ := w.read(t, c); index != 9 {
		t.Errorf("first read after recovery = state %d, want 9", index)
	}
	if index, _ := w.read(t, c); index != 9 {
		t.Errorf("second read after recovery = state %d, want 9", index)
	}
	w.here = w.leader
	for range 2 {
		w.read(t, c)
	}
	if index, local := w.read(t, c); index != 9 || !local {
		t.Errorf("recovered replica: read = state %d, local %t; want 9 locally", index, local)
	}
}

// Replies have the staleness that the neighbor reports, and an unresponsive neighbor is skipped for a while.
func TestNodeWithoutReplicaReadsFromAnotherNodeInItsRegion(t *testing.T) {
	w, other := newHarness(), newHarness()
	w.noReplica = true
	asked := 0
	w.neighborHandler = func(b []byte) ([]byte, error) {
		asked++
		other.now = w.now + 12345*time.Hour // uptime clocks are unrelated across nodes
		return other.reads.serve(b)
	}
	c := w.reads.Begin()
	for range 3 {
		w.read(t, c)
	}
	if index, local := w.read(t, c); index != 10 || !local {
		t.Errorf("read = state %d, local %t; want 10 from the neighbor", index, local)
	}
	w.write(c)
	if index, _ := w.read(t, c); index != 11 {
		t.Errorf("read after own write = state %d, want 11", index)
	}
	w.neighborHandler = func([]byte) ([]byte, error) { asked++; return nil, errors.New("it hangs") }
	asked = 0
	for range 5 {
		if index, _ := w.read(t, c); index != 11 {
			t.Errorf("read = state %d, want 11 from the leader", index)
		}
	}
	if asked != maxFailures {
		t.Errorf("unresponsive neighbor was called %d times, want maxFailures", asked)
	}
	for _, b := range [][]byte{nil, {1}, {200, 1, 'g'}, readRequest{group: "g"}.append(nil), []byte("g\x00\x00\x00\x01\x00\x01\x03set")} {
		if _, err := other.reads.serve(b); err == nil {
			t.Errorf("serve(%q) succeeded, want an error", b)
		}
	}
}

// Any entry can move the group's clocks, so a follower that has the latest value of a key may still have old clocks.
func TestCommandsThatReadTheGroupsClocksGoToTheLeader(t *testing.T) {
	for _, args := range [][]string{{"TTL"}, {"PTTL"}, {"EXPIRETIME"}, {"PEXPIRETIME"}, {"XPENDING"}, {"XINFO", "CONSUMERS"}} {
		if readableLocally(fsm.DataCommands().Call(args...).Spec) {
			t.Errorf("a follower may serve %s", args)
		}
	}
}

func TestWritesAndTimeDependentReadsAreNotServedLocally(t *testing.T) {
	w := newHarness()
	c := w.reads.Begin()
	for _, flags := range []command.Flags{
		command.Write,
		command.ReadOnly | command.Clock,
		command.ReadOnly | command.Internal,
		command.ReadOnly | command.Blocking,
	} {
		if _, ok := c.Read(t.Context(), []command.Call{get(flags)}, false, true); ok {
			t.Errorf("command with flags %x was served locally", flags)
		}
	}
	w.groupPerKey = true
	two := []command.Call{get(command.ReadOnly), get(command.ReadOnly)}
	two[1].Args = [][]byte{[]byte("get"), []byte("elsewhere")}
	if _, ok := c.Read(t.Context(), two, true, true); ok {
		t.Error("transaction across two groups was served locally")
	}
	if replies, ok := c.Read(t.Context(), two, false, true); !ok || len(replies) != 2 {
		t.Errorf("pipeline across two groups = %v, want two replies", replies)
	}
}

// A replica that has not seen a migration would report incoming keys as missing.
func TestReplicaUnawareOfMigrationIsNotRead(t *testing.T) {
	w := newHarness()
	c := w.reads.Begin()
	w.read(t, c)
	look := func(when string, want bool) {
		t.Helper()
		w.read(t, c) // fetches a position that the replica has reached
		if _, local := w.read(t, c); local != want {
			t.Errorf("%s: served locally = %t, want the opposite", when, local)
		}
	}
	w.move, w.moving = 1, true
	look("the replica does not know of the move", false)
	w.heardOf = 1
	look("it knows of the move", true)
	w.heardOf, w.moving = 0, false
	look("the move has just ended, and the replica has a state from before it", false)
	w.now += w.reads.MaxAge / 2
	look("such a state is not too old yet", false)
	w.now += w.reads.MaxAge
	look("a group that was made after the last move", true)
}

// The neighbor has not learned that a migration has brought the keys of a pattern to the group, so its replica may
// lack them.
func TestNeighborServesNoCallThatItTakesToSpanGroups(t *testing.T) {
	w := newHarness()
	w.read(t, w.reads.Begin()) // fetches a position that the replica has reached
	request := readRequest{group: "g", batch: batch{calls: []command.Call{get(command.ReadOnly)}}}.append(nil)
	for _, w.patternElsewhere = range []bool{false, true} {
		if reply, err := w.reads.serve(request); err != nil || (reply == nil) != w.patternElsewhere {
			t.Errorf("pattern in another group = %t: reply %q, error %v", w.patternElsewhere, reply, err)
		}
	}
}

// The replica may have deleted keys that the node still expects in its group, and that KEYS or SORT would then miss.
func TestReplicaIsNotReadByNodeThatMissedItsMigration(t *testing.T) {
	w := newHarness()
	c := w.reads.Begin()
	w.read(t, c) // fetches a position that the replica has reached
	for _, w.heardOf = range []uint64{0, 1} {
		if _, local := w.read(t, c); local != (w.heardOf == w.move) {
			t.Errorf("the replica knows of migration %d, and its node of %d: served locally = %t", w.heardOf, w.move, local)
		}
	}
}
