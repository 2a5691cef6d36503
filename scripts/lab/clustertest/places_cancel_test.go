package clustertest

import (
	"flag"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"phonond/cluster/config"
	"phonond/fsm/system"
	"phonond/redisproto/resp"
)

var allCancels = flag.Bool("all-cancels", false, "interrupt moves and their rollbacks at many more points")

// moveRig is a cluster of 2+2 nodes whose keys with the prefix eu: take a few pieces to move from east to west.
type moveRig struct {
	*Cluster
	admin *Client
	free  sync.Map // the free bytes of disks by node, unless there is plenty
}

const (
	moveKeys = 24 // of each kind
	lowDisk  = 512 << 20
	moveRTT  = 40 * time.Millisecond
)

var movePayload = strings.Repeat("x", 24<<10)

func withMoveRig(t *testing.T, via string, test func(t *testing.T, r *moveRig)) {
	t.Helper()
	r := &moveRig{}
	bubbleOf(t, func(c *Cluster) {
		r.Cluster = c
		c.Configure = func(conf *config.Config) { conf.MaxMemory, conf.Disk.Low = memoryLimit, 2*lowDisk }
		c.Net.Latency("east", "west", moveRTT)
		c.Space = func(node string) (free, total uint64, err error) {
			if free, ok := r.free.Load(node); ok {
				return free.(uint64), 100 << 30, nil
			}
			return 50 << 30, 100 << 30, nil
		}
	}, func(t *testing.T, c *Cluster) {
		r.admin = c.Client(via)
		defer r.admin.Close()
		c.waitLevel(r.admin)
		r.each(func(key string) []string { return []string{"SET", key + ":payload", movePayload} })
		test(t, r)
	}, twoByTwo...)
}

// must sends a command until it succeeds.
func (r *moveRig) must(args ...string) (v resp.Value) {
	r.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(100 * time.Millisecond) {
		if v = r.admin.Do(args...); !v.IsError() {
			return v
		} else if time.Now().After(deadline) {
			r.t.Fatalf("%.60q: %s", args, v.Str)
		}
	}
}

// each sends a command for each of the keys, which are in different slots.
func (r *moveRig) each(command func(key string) []string) []resp.Value {
	r.t.Helper()
	var commands [][]string
	for i := range moveKeys {
		commands = append(commands, command(fmt.Sprint("eu:", i)))
	}
	replies := r.admin.Pipeline(commands...)
	for i, v := range replies {
		if v.IsError() {
			r.t.Fatalf("%.60q: %s", commands[i], v.Str)
		}
	}
	return replies
}

func (r *moveRig) list() resp.Value { return r.admin.Do("PHONON.PLACE", "LIST") }

// begin begins the move, and returns when some of the keys have moved.
func (r *moveRig) begin() {
	r.must("PHONON.PLACE", "PREFIX", "eu:", "west")
	r.Wait("some keys have moved", func() bool { return r.list().Field("moved_percent").Int > 0 })
}

// limit makes the disks of nodes low, or their memory full.
func (r *moveRig) limit(resource string, nodes ...string) (undo func()) {
	for _, node := range nodes {
		if resource == "disk" {
			r.free.Store(node, uint64(lowDisk))
		} else {
			r.SetMemory(node, memoryLimit+1)
		}
	}
	return func() {
		for _, node := range nodes {
			r.free.Delete(node)
			r.SetMemory(node, 0)
		}
	}
}

// warned waits for a warning of PHONON.STATUS with a text, and returns it.
func (r *moveRig) warned(text string) string {
	r.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(time.Second) {
		warnings := r.admin.Do("PHONON.STATUS").Field("warnings").Elems
		for _, w := range warnings {
			if strings.Contains(w.Str, text) {
				return w.Str
			}
		}
		if time.Now().After(deadline) {
			r.t.Fatalf("no warning says %q: %+v", text, warnings)
		}
	}
}

// rolledBack waits for the end of a rollback, and checks that all keys are whole, and in the east only.
func (r *moveRig) rolledBack() {
	r.t.Helper()
	r.keysMoved(r.admin)
	if rules := r.list().Field("rules").Elems; len(rules) != 1 || rules[0].Field("region").Str != "east" {
		r.t.Fatalf("the rules are %+v", rules)
	}
	if n := r.keysIn(r.admin, "west"); n != 0 {
		r.t.Errorf("%d keys are left in the west", n)
	}
	for i, v := range r.each(func(key string) []string { return []string{"GET", key + ":payload"} }) {
		if v.Str != movePayload {
			r.t.Errorf("payload %d has %d bytes", i, len(v.Str))
		}
	}
}

// holdings are locks and references of sessions, and clients that wait.
type holdings struct {
	*moveRig
	open, closing string // sessions; the second one is closed during the rollback
	locks, refs   []resp.Value
	first, second <-chan resp.Value // wait for a lock
	pop           <-chan resp.Value
}

func (r *moveRig) hold(via string) *holdings {
	h := &holdings{moveRig: r, open: r.must("SESSION.OPEN", "3600000").Str, closing: r.must("SESSION.OPEN", "3600000").Str}
	h.locks = r.each(func(key string) []string {
		return []string{"LOCK.ACQUIRE", key + ":held", "me", "0", "SESSION", h.open}
	})
	h.refs = r.each(func(key string) []string { return []string{"REF.ACQUIRE", key, "me", "SESSION", h.open} })
	r.each(func(key string) []string {
		return []string{"LOCK.ACQUIRE", key + ":freed", "me", "0", "SESSION", h.closing}
	})
	r.each(func(key string) []string { return []string{"SET", key + ":deleted", "x"} })
	h.first = r.waiting(via, "LOCK.ACQUIRE", "eu:0:held", "first", "60000", "WAIT", "0")
	h.second = r.waiting(via, "LOCK.ACQUIRE", "eu:0:held", "second", "60000", "WAIT", "0")
	h.pop = r.waiting(via, "BLPOP", "eu:queue", "0")
	return h
}

// check checks the holdings after a rollback, and releases them.
func (h *holdings) check(t *testing.T) {
	t.Helper()
	for i := range moveKeys {
		key := fmt.Sprint("eu:", i)
		got := h.admin.Pipeline([]string{"LOCK.CHECK", key + ":held", fmt.Sprint(h.locks[i].Elems[0].Int)}, []string{"REF.TOUCH", key, "me"},
			[]string{"EXISTS", key + ":freed"}, []string{"EXISTS", key + ":deleted"})
		if got[0].Int != 1 || len(got[1].Elems) != 3 || got[1].Elems[2].Int != h.refs[i].Elems[1].Int || got[2].Int+got[3].Int != 0 {
			t.Errorf("%s: the lock, the reference, the lock of the closed session and the deleted key: %+v", key, got)
		}
	}
	h.must("RPUSH", "eu:queue", "job")
	if v := soon(t, "BLPOP", h.pop); len(v.Elems) != 2 {
		t.Errorf("BLPOP: %+v", v)
	}
	token := h.locks[0].Elems[0].Int
	for _, waiter := range []<-chan resp.Value{h.first, h.second} {
		h.must("LOCK.RELEASE", "eu:0:held", fmt.Sprint(token))
		v := soon(t, "the next waiter", waiter)
		if len(v.Elems) != 3 || v.Elems[0].Int <= token {
			t.Fatalf("a waiter gets %+v after the token %d", v, token)
		}
		token = v.Elems[0].Int
	}
	h.must("LOCK.RELEASE", "eu:0:held", fmt.Sprint(token))
	h.must("SESSION.CLOSE", h.open)
}

// count increments counters until check is called, which compares them with the replies.
func (r *moveRig) count(via string) (check func()) {
	r.each(func(key string) []string { return []string{"SET", key + ":count", "0"} })
	var acked, unknown [moveKeys]int
	var stop atomic.Bool
	var working sync.WaitGroup
	working.Go(func() {
		client := r.Client(via)
		defer client.Close()
		for n := 0; !stop.Load(); n = (n + 1) % moveKeys {
			if v := client.Do("INCR", fmt.Sprint("eu:", n, ":count")); !v.IsError() {
				acked[n]++
			} else if strings.HasPrefix(v.Str, "TIMEOUT") {
				unknown[n]++
			}
			time.Sleep(50 * time.Millisecond)
		}
	})
	return func() {
		stop.Store(true)
		working.Wait()
		for i, v := range r.each(func(key string) []string { return []string{"GET", key + ":count"} }) {
			if n, _ := strconv.Atoi(v.Str); n < acked[i] || n > acked[i]+unknown[i] {
				r.t.Errorf("counter %d is %q after %d increments, and %d with unknown outcome", i, v.Str, acked[i], unknown[i])
			}
		}
	}
}

// TestCancelMoveAtEachStep cancels a move one round trip later each time, so that the halt meets each step of a piece. The rollback is
// paused before keys return: by then each key has to be served, and stored once.
func TestCancelMoveAtEachStep(t *testing.T) {
	withMoveRig(t, "east-2", func(t *testing.T, r *moveRig) {
		for delay := time.Duration(0); delay < 8*moveRTT; delay += moveRTT {
			h, checkCounters := r.hold("east-2"), r.count("west-2")
			keys := r.must("DBSIZE").Int
			number := r.list().Field("move").Int + 1
			r.must("PHONON.PLACE", "PREFIX", "eu:", "west")
			r.Wait("keys are being stored", func() bool { return r.keysIn(r.admin, "west") > 0 })
			time.Sleep(delay)
			r.must("PHONON.PLACE", "CANCEL")
			r.must("PHONON.PLACE", "PAUSE")
			r.Wait("the keys are about to return", func() bool { return r.list().Field("still").Int == 1 })
			if n := r.keysIn(r.admin, "east") + r.keysIn(r.admin, "west"); n != int(keys) {
				t.Errorf("after %v, move %d: %d keys are stored, want %d", delay, number, n, keys)
			}
			r.must("SESSION.CLOSE", h.closing)
			r.each(func(key string) []string { return []string{"DEL", key + ":deleted"} })
			if v := r.admin.Do("PHONON.PLACE", "CANCEL"); v.IsError() { // again, which ends the pause
				r.must("PHONON.PLACE", "RESUME")
			}
			r.rolledBack()
			checkCounters()
			h.check(t)
		}
		r.CheckDigests()
	})
}

// TestCancelMoveUnderFaults injects a fault at each step of a rollback. Only a partition has to end before the rollback does.
func TestCancelMoveUnderFaults(t *testing.T) {
	crash := func(node string) func(*moveRig) func() {
		return func(r *moveRig) func() {
			r.Crash(node)
			return func() { r.Start(node); r.WaitReady(node) }
		}
	}
	all := []string{"east-1", "east-2", "west-1", "west-2"}
	for name, tt := range map[string]struct {
		via    string
		inject func(*moveRig) (undo func())
		always bool
	}{
		"leader of source and system crashes": {"east-2", crash("east-1"), true},
		"leader of target crashes":            {"east-2", crash("west-1"), false},
		"copy of source crashes":              {"east-2", crash("west-2"), true},
		"all disks are low":                   {"east-2", func(r *moveRig) func() { return r.limit("disk", all...) }, false},
		"all memory is full":                  {"east-2", func(r *moveRig) func() { return r.limit("memory", all...) }, true},
		"partition": {"east-2", func(r *moveRig) func() {
			r.Net.Cut("east", "west")
			time.Sleep(10 * time.Second)
			r.Net.HealAll()
			return func() {}
		}, true},
	} {
		if !tt.always && !*allCancels {
			continue
		}
		delays := []time.Duration{0}
		if *allCancels {
			delays = []time.Duration{0, moveRTT, 2 * moveRTT, 4 * moveRTT, 6 * moveRTT, 9 * moveRTT}
		}
		t.Run(name, func(t *testing.T) {
			withMoveRig(t, tt.via, func(t *testing.T, r *moveRig) {
				for step := range 3 { // halt, settle, return
					for _, delay := range delays {
						t.Logf("step %d, after %v", step, delay)
						r.Transfer("system", "east-1")
						r.Transfer("east", "east-1")
						r.Transfer("west", "west-1")
						h, checkCounters := r.hold(tt.via), r.count(tt.via)
						r.begin()
						time.Sleep(delay)
						number := r.list().Field("move").Int
						r.must("PHONON.PLACE", "CANCEL")
						r.Wait("the step has begun", func() bool { return step == 0 || r.list().Field("move").Int > number+int64(step) })
						time.Sleep(delay)
						undo := tt.inject(r)
						r.must("SESSION.CLOSE", h.closing)
						r.each(func(key string) []string { r.must("DEL", key+":deleted"); return []string{"PING"} })
						r.rolledBack()
						undo()
						time.Sleep(2 * time.Second) // until the leaders have measured disks and memory again
						checkCounters()
						h.check(t)
					}
				}
				r.CheckDigests()
			})
		})
	}
}

// TestMoveWithoutRoom: a move is refused if the target has no room. If the room ends half-way, all keys are served, and status says
// what to do.
func TestMoveWithoutRoom(t *testing.T) {
	withMoveRig(t, "east-2", func(t *testing.T, r *moveRig) {
		for _, resource := range []string{"memory", "disk"} { // in this order: a low disk sends the lead of west to the east
			undo := r.limit(resource, "west-1", "west-2")
			time.Sleep(2 * time.Second) // until the nodes have measured
			number := r.list().Field("move").Int
			for _, args := range []string{"PREFIX eu: west DRYRUN", "PREFIX eu: west", "DEFAULT spread"} {
				if v := r.admin.Do(strings.Fields("PHONON.PLACE " + args)...); !v.IsError() || !strings.Contains(v.Str, resource) || r.list().Field("move").Int != number {
					t.Fatalf("%s without %s: %+v", args, resource, v)
				}
			}
			undo()
			h := r.hold("east-2")
			r.begin()
			undo = r.limit(resource, "west-1", "west-2")
			if w := r.warned("stalled"); !strings.Contains(w, "group west") || !strings.Contains(w, resource) || !strings.Contains(w, `"phononctl place --cancel"`) {
				t.Errorf("without %s: %s", resource, w)
			}
			r.must("SESSION.CLOSE", h.closing)
			r.each(func(key string) []string { return []string{"DEL", key + ":deleted"} })
			r.must("PHONON.PLACE", "CANCEL")
			r.rolledBack()
			undo()
			h.check(t)
		}
		if v := r.admin.Do("PHONON.PLACE", "CANCEL"); !strings.Contains(v.Str, "no keys are being moved") {
			t.Errorf("a cancel without a move: %+v", v)
		}
	})
}

// TestMoveWithUnreachableSource: every node serves the keys that have moved, also one that has just started, and none claims to know how
// far the move is.
func TestMoveWithUnreachableSource(t *testing.T) {
	withMoveRig(t, "west-1", func(t *testing.T, r *moveRig) {
		r.begin()
		r.must("PHONON.PLACE", "PAUSE")
		r.Wait("no key is in transit", func() bool { return r.list().Field("still").Int == 1 })
		moved := r.keysIn(r.admin, "west")
		if moved == 0 || moved == moveKeys {
			t.Fatalf("%d keys have moved", moved)
		}
		r.CheckDigests()
		r.Net.Cut("east", "west")
		served := func(node string) (n int) {
			replies := make([]<-chan resp.Value, moveKeys)
			for i := range replies {
				replies[i] = r.waiting(node, "STRLEN", fmt.Sprint("eu:", i, ":payload"))
			}
			for _, reply := range replies {
				if v := <-reply; v.Int == int64(len(movePayload)) {
					n++
				}
			}
			return n
		}
		time.Sleep(time.Second) // the time in which a node learns how far the move is
		for _, node := range []string{"west-1", "west-2"} {
			if n := served(node); n != moved {
				t.Errorf("%s serves %d keys, and %d have moved", node, n, moved)
			}
		}
		if v := r.list(); fmt.Sprint(v.Field("unreachable")) != fmt.Sprint(resp.Strs("east")) {
			t.Errorf("the list is %+v", v)
		}
		if w := r.warned("the move of keys waits"); !strings.Contains(w, "group east has no leader") || strings.Contains(w, `"phononctl`) {
			t.Error(w)
		}
		r.Net.HealAll()
		r.must("PHONON.PLACE", "CANCEL")
		r.rolledBack()
	})
}

// TestCancelMoveWithLostTarget: the cancel says what it waits for, and ends when the target is recovered.
func TestCancelMoveWithLostTarget(t *testing.T) {
	withMoveRig(t, "east-2", func(t *testing.T, r *moveRig) {
		r.begin()
		time.Sleep(4 * moveRTT)
		r.Crash("west-1")
		r.Crash("west-2")
		number := r.list().Field("move").Int
		for _, args := range []string{"PHONON.PLACE CANCEL DRYRUN", "PHONON.PLACE CANCEL"} {
			if r.list().Field("move").Int != number {
				t.Error("the dry run has cancelled the move")
			}
			if v := r.must(strings.Fields(args)...); !strings.Contains(fmt.Sprint(v), "only when all groups can be written, or were recovered: group west has no leader") {
				t.Errorf("%s: %+v", args, v)
			}
		}
		r.warned("the rollback of the cancelled move of keys waits")
		r.recover(r.admin, "west")
		r.rolledBack()
	})
}

// TestCancelMoveNeedsFeatureLevel: nodes of the last release would not understand a rollback.
func TestCancelMoveNeedsFeatureLevel(t *testing.T) {
	bubbleOf(t, func(c *Cluster) { c.Level = system.FeatureRepair }, func(t *testing.T, c *Cluster) {
		r := &moveRig{Cluster: c, admin: c.Client("east-1")}
		defer r.admin.Close()
		r.must("PHONON.UPGRADE", "HOLD")
		r.must("PHONON.PLACE", "PAUSE")
		r.must("PHONON.PLACE", "PREFIX", "eu:", "west")
		if v := r.admin.Do("PHONON.PLACE", "CANCEL"); !strings.Contains(v.Str, "phononctl upgrade finish") {
			t.Errorf("%+v", v)
		}
		if w := r.warned("is paused"); strings.Contains(w, "--cancel") {
			t.Error(w)
		}
		r.must("PHONON.UPGRADE", "FINISH")
		r.must("PHONON.PLACE", "CANCEL")
		c.keysMoved(r.admin)
	}, twoByTwo...)
}
