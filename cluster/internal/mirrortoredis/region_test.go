package mirrortoredis

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/redis/go-redis/v9"

	"phonond/fsm"
	"phonond/scripts/harness/proctest"
)

// testPlan is a migration plan that moves the keys "moves.N", where N is the slot. All other keys stay in east.
type testPlan struct{ from, to string }

func parseTestPlan(text string) (fsm.MigrationPlan, error) {
	from, to, _ := strings.Cut(text, ">")
	return testPlan{from, to}, nil
}

func (p testPlan) Of(key []byte) (from, to string, slot int) {
	n, ok := strings.CutPrefix(string(key), "moves.")
	if !ok {
		return "east", "east", 0
	}
	slot, _ = strconv.Atoi(n)
	return p.from, p.to, slot
}

// layout is a fake Layout with the groups east and west.
type layout struct {
	moving, moved atomic.Bool
	only          string // if set, the only group instead
	restored      atomic.Pointer[Restore]
	restoredIndex uint64
}

func (l *layout) Groups() []string { return strings.Fields(cmp.Or(l.only, "east west")) }

func (l *layout) Migrated() bool { return l.moved.Load() }

func (l *layout) Restored() Restore { return *cmp.Or(l.restored.Load(), &Restore{}) }

func (l *layout) RestoredAt(string) (epoch, index uint64) { return 1, l.restoredIndex }

func (l *layout) Moving() bool { return l.moving.Load() }

func (l *layout) Owner(key []byte) string {
	if l.moved.Load() && strings.HasPrefix(string(key), "moves.") {
		return "west"
	}
	return cmp.Or(l.only, "east")
}

// region is a node that copies the groups east and west to one target.
type region struct {
	t          *testing.T
	addr       string
	target     *redis.Client
	mirror     *mirror
	layout     *layout
	east, west *replica
}

// newRegion returns a region whose target has the keys "moves.0" to "moves.19" and "stays.1" of group east.
func newRegion(t *testing.T) *region {
	r := &region{t: t, addr: proctest.RunRedis(t)}
	r.target = connect(t, r.addr)
	east, west := newCluster(t), newCluster(t)
	west.name = "west"
	for i := range 20 {
		east.do(0, "SET", fmt.Sprint("moves.", i), "1")
	}
	east.do(0, "SET", "stays.1", "1")
	west.do(0, "SET", "nodot", "1")
	r.mirror, r.east = east.start("a", Target{Addresses: []string{r.addr}})
	r.layout = r.mirror.cfg.Layout.(*layout)
	r.west = west.newReplica(r.mirror)
	r.west.follow(0)
	r.mirror.Add(r.west, r.west.changes)
	r.expectEqual()
	return r
}

// fork returns a new replica that starts from the current log, as after a disaster recovery. The node does not
// copy from it yet.
func (r *region) fork(from *replica, generation uint64) *replica {
	c := *from.c
	c.entries = slices.Clone(c.entries)
	next := c.newReplica(r.mirror)
	next.follow(0)
	next.machine.BeginEpoch(fsm.Recovery{})
	next.changes.Restart(next.machine)
	c.epoch, next.generation, next.outdated = next.machine.Epoch(), generation, []uint64{from.generation}
	return next
}

// replaceEast makes the node copy from another replica of group east.
func (r *region) replaceEast(next *replica) {
	r.mirror.Remove("east")
	r.east = next
	r.mirror.Add(next, next.changes)
}

// awaitRefusal waits until a copier refuses to replace the target's newer values.
func (r *region) awaitRefusal() {
	r.t.Helper()
	await(r.t, "the state refused", func() bool {
		return slices.ContainsFunc(r.mirror.Status(), func(s Status) bool {
			return s.State == Refused && strings.Contains(s.Error, "newer values")
		})
	})
}

// confirmRefusal gives up the target's newer values, as an operator would.
func (r *region) confirmRefusal() {
	r.t.Helper()
	r.awaitRefusal()
	r.mirror.Resync(true)
}

// migrate appends a migration of the slots below end to the logs. Only the source replica applies it.
func migrate(number string, from, to *replica, end int) {
	text, slot := from.Name()+">"+to.Name(), strconv.Itoa(end)
	from.c.do(0, "move.begin", number, text)
	to.c.do(0, "move.begin", number, text)
	from.c.do(0, "move.close", number, slot)
	from.follow(0)
	var state fsm.Backup
	from.View(func(m fsm.State) { state = m.Backup() })
	var keys []fsm.KeyName
	remove := []string{"move.clear", number, slot, "0"}
	state.EachOutgoing(func(k fsm.KeyName, _ string, slot int, _ int64) bool {
		if slot < end {
			keys, remove = append(keys, k), append(remove, k.Key)
		}
		return true
	})
	for block := range state.MigrationBlocks(fsm.BackupBlock/4, keys) {
		to.c.do(0, fsm.MoveLoad, number, string(block))
	}
	to.c.do(0, "move.open", number, from.Name(), slot)
	from.c.do(0, remove...)
	from.follow(0)
}

// write executes a command on a replica.
func write(r *replica, args ...string) {
	r.c.do(0, args...)
	r.follow(0)
}

// awaitValue waits until a key has a value in the target, "" for none.
func (r *region) awaitValue(key, value string) {
	r.t.Helper()
	await(r.t, fmt.Sprintf("%s to be %q", key, value), func() bool { return r.target.Get(r.t.Context(), key).Val() == value })
}

// awaitWrongWrite is like awaitValue for a change that east makes to a key of west. The audit of west may undo a deletion
// before the test sees it, so only east's cursor shows that.
func (r *region) awaitWrongWrite(key, value string) {
	r.t.Helper()
	if value == "" {
		awaitCursor(r.t, r.target, r.east)
	} else {
		r.awaitValue(key, value)
	}
}

// awaitResyncOfWest waits until group west has finished the resync triggered by its side of the first
// migration.
func (r *region) awaitResyncOfWest() {
	r.t.Helper()
	await(r.t, "the resync of west", func() bool {
		at := r.target.HGetAll(r.t.Context(), cursorKey+"west").Val()
		return at["basis"] != "" && at["version"] != "0"
	})
}

// awaitIdle waits until the node is the writer for both groups and is idle.
func (r *region) awaitIdle() {
	r.t.Helper()
	await(r.t, "two idle writers", func() bool {
		return !slices.ContainsFunc(r.mirror.Status(), func(s Status) bool {
			return s.Role != Writer || s.State != OK || s.Waiting > 0 || s.Resyncs == 0
		})
	})
}

// expectEqual waits until the target has the keys of both groups, and no others.
func (r *region) expectEqual() {
	r.t.Helper()
	want := contents(r.east, "")
	maps.Copy(want, contents(r.west, ""))
	var got map[string]content
	defer func() {
		if r.t.Failed() {
			r.t.Logf("the target has %v, want %v; status %+v", got, want, r.mirror.Status())
		}
	}()
	r.awaitIdle()
	await(r.t, "the target to equal both groups", func() bool {
		got = targetContents(r.t, r.addr)
		return maps.Equal(want, got)
	})
}
