package mirrortoredis

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"

	"phonond/fsm"
	"phonond/scripts/harness/proctest"
)

var (
	stressDuration = flag.Duration("torture", 4*time.Second, "how long the torture test keeps trying new seeds")
	stressSeed     = flag.Uint64("seed", 1, "the first seed of the torture test")
)

// Three nodes with differently lagging replicas copy to one Redis while nodes and Redis fail at random. No key
// in the target may ever revert to an older value, and the target must converge in the end.
//
//test:long
func TestMirroredValuesNeverGoBackInTimeUnderRandomFaults(t *testing.T) {
	if testing.Short() {
		t.Skip("takes several seconds")
	}
	t.Parallel()
	began := time.Now()
	for seed := *stressSeed; seed == *stressSeed || time.Since(began) < *stressDuration; seed++ {
		if !t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { newStressTest(t, seed).run() }) {
			return
		}
	}
}

// stressTest is one stress test run with one seed.
type stressTest struct {
	*rand.Rand
	t       *testing.T
	ctx     context.Context
	server  *proctest.Redis
	dir     string
	target  *redis.Client
	cluster *cluster
	nodes   []*stressNode
	lead    *replica // the replica that has applied all entries
	watcher *watcher
	load    int // maximum commands per iteration
}

// stressNode is a node under test.
type stressNode struct {
	name    string
	gate    *gate
	mirror  *mirror
	replica *replica
	speed   int // maximum entries applied per iteration
}

func newStressTest(t *testing.T, seed uint64) *stressTest {
	proctest.NeedRedis(t)
	ctx, cancel := context.WithTimeout(t.Context(), 10*testTimeout)
	t.Cleanup(cancel)
	dir := t.TempDir()
	server, err := proctest.StartRedis(ctx, dir)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { server.Kill() })
	r := &stressTest{
		Rand:    rand.New(rand.NewPCG(seed, 0)),
		t:       t,
		ctx:     ctx,
		server:  server,
		dir:     dir,
		target:  connect(t, server.Addr),
		cluster: newCluster(t),
		load:    20,
	}
	for _, list := range []string{"RPUSH", "SADD"} {
		args := []string{list, "large." + list}
		for i := range 600 {
			args = append(args, fmt.Sprint("element ", i))
		}
		r.cluster.do(countersDB, args...)
	}
	r.cluster.do(countersDB, "PEXPIRE", "large.RPUSH", "100000000")
	for i := range many {
		r.cluster.do(3+i%2, "SET", fmt.Sprint("many.", i), strings.Repeat("x", 1000))
	}
	m, err := New(Config{Cluster: "c1", Node: "none", Target: Target{Addresses: []string{"none"}, Include: dotted},
		Layout: new(layout)})
	if err != nil {
		t.Fatal(err)
	}
	r.lead = r.cluster.newReplica(m.(*mirror))
	for _, name := range []string{"a", "b", "c"} {
		n := &stressNode{name: name, gate: newGate(t, server.Addr), speed: 1000}
		n.mirror, n.replica = r.cluster.start(name, n.target())
		r.nodes = append(r.nodes, n)
	}
	r.watcher = watch(t, server.Addr)
	return r
}

func (n *stressNode) target() Target { return Target{Addresses: []string{n.gate.addr()}} }

func (r *stressTest) run() {
	for began, length := time.Now(), 2*time.Second+r.duration(6*time.Second); time.Since(began) < length; time.Sleep(r.duration(10 * time.Millisecond)) {
		for range r.IntN(1 + r.load) {
			r.write()
		}
		r.lead.follow(0)
		for _, n := range r.nodes {
			if n.speed > 0 {
				n.replica.follow(min(len(r.cluster.entries), int(n.replica.index())+1+r.IntN(n.speed)))
			}
		}
		for r.IntN(5) == 0 { // sometimes inject several faults in a row
			r.fail()
		}
	}
	r.heal()
	expectEqual(r.t, r.nodes[r.IntN(len(r.nodes))].replica, r.server.Addr, "")
}

func (r *stressTest) duration(most time.Duration) time.Duration {
	return time.Duration(r.Int64N(int64(most)))
}

// countersDB is the database of the counters that the test checks. No command moves or empties it.
const countersDB = 5

// many is the number of rarely changing keys, enough for a database scan to take several pages.
const many = 1500

// write adds a command to the log.
func (r *stressTest) write() {
	n := fmt.Sprint(len(r.cluster.entries))
	switch r.IntN(8) {
	case 4:
		r.cluster.do(3+r.IntN(2), "DEL", fmt.Sprint("many.", r.IntN(many)))
	case 5:
		r.cluster.do(3+r.IntN(2), "APPEND", fmt.Sprint("many.", r.IntN(many)), n)
	case 0:
		r.cluster.do(countersDB, "SET", fmt.Sprint("grows.", r.IntN(watched)), n)
	case 1:
		r.cluster.do(countersDB, "DEL", fmt.Sprint("grows.", r.IntN(watched)))
	case 2:
		r.cluster.do(countersDB, "RPUSH", "large.RPUSH", n)
	case 3:
		r.cluster.do(countersDB, "SADD", "large.SADD", n)
	default:
		r.cluster.random(r.Rand)
	}
}

// fail injects or heals a random fault.
func (r *stressTest) fail() {
	n := r.nodes[r.IntN(len(r.nodes))]
	what := ""
	switch r.IntN(18) {
	case 16, 17:
		r.load = r.IntN(2) * 20
		what = fmt.Sprint("up to ", r.load, " commands per iteration")
	case 0, 1:
		what = n.name + " is partitioned, its packets are delayed"
		n.gate.set(true)
	case 2, 3, 4:
		what = n.name + " is connected"
		n.gate.set(false)
	case 5:
		what = "all connections are closed"
		r.target.ClientKillByFilter(r.ctx, "TYPE", "normal")
	case 6:
		n.speed = r.IntN(3) * r.IntN(200)
		what = fmt.Sprint(n.name, " applies ", n.speed, " entries per iteration")
	case 7:
		what = n.name + " gets a snapshot"
		n.replica.install(r.lead)
	case 8:
		what = n.name + " is killed and restarted"
		n.gate.set(true)
		n.mirror.Close()
		n.gate.set(false)
		n.mirror, n.replica = r.cluster.startAt(n.name, n.target(), 1+r.IntN(len(r.cluster.entries)))
	case 9:
		what = "the target is emptied"
		r.watcher.replaced(func() { r.target.FlushAll(r.ctx) })
	case 10:
		what = "the target saves"
		r.target.Save(r.ctx)
	case 11:
		what = "the target is killed, and starts with what it has saved"
		r.watcher.replaced(r.restart)
	case 12:
		what = "the target is killed, and starts empty"
		r.watcher.replaced(func() {
			_ = os.Remove(filepath.Join(r.dir, "dump.rdb"))
			r.restart()
		})
	case 13:
		what = "the target has little memory"
		r.target.ConfigSet(r.ctx, "maxmemory", fmt.Sprint(1_500_000+r.IntN(2_000_000)))
	case 14:
		what = "the target has memory"
		r.target.ConfigSet(r.ctx, "maxmemory", "0")
	case 15:
		what = "another node leads, whose clock is ahead"
		r.cluster.term++
		r.cluster.ahead += int64(r.IntN(800))
	}
	r.t.Log(time.Now().Format("05.000"), what)
}

func (r *stressTest) restart() {
	if err := r.server.Kill(); err != nil {
		r.t.Fatal(err)
	}
	if err := r.server.Start(r.ctx); err != nil {
		r.t.Fatal(err)
	}
}

// heal heals all faults.
func (r *stressTest) heal() {
	r.t.Log(time.Now().Format("05.000"), "quiet")
	r.target.ConfigSet(r.ctx, "maxmemory", "0")
	r.cluster.do(0, "DEL", "no.key") // append an entry with the last leader's clock
	for _, n := range r.nodes {
		n.gate.set(false)
		n.replica.follow(0)
	}
}

func (r *replica) index() (index uint64) {
	r.View(func(m fsm.State) { index = m.Index() })
	return index
}

// watched is the number of counter keys that the test checks; their values only grow.
const watched = 8

// watcher reads the watched keys of the target. A key may disappear, but then it must come back
// with a greater value.
type watcher struct {
	t      *testing.T
	client *redis.Client
	mu     sync.Mutex
	seen   [watched + 2]growing
}

type growing struct {
	n    int64
	gone bool // the key has been seen missing since value n was read
}

func watch(t *testing.T, addr string) *watcher {
	w := &watcher{t: t, client: redis.NewClient(&redis.Options{Addr: addr, DB: countersDB, Protocol: 2})}
	ctx, cancel := context.WithCancel(t.Context())
	var done sync.WaitGroup
	done.Go(func() {
		for ctx.Err() == nil {
			w.poll(ctx)
		}
	})
	t.Cleanup(func() {
		cancel()
		done.Wait()
		w.client.Close()
	})
	return w
}

// replaced calls f, which rolls the target back, and forgets the values seen so far.
func (w *watcher) replaced(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
	w.seen = [watched + 2]growing{}
}

func (w *watcher) poll(ctx context.Context) {
	w.mu.Lock()
	defer w.mu.Unlock()
	p := w.client.Pipeline()
	var now [watched + 2]func() (int64, error)
	for i := range watched {
		now[i] = p.Get(ctx, fmt.Sprint("grows.", i)).Int64
	}
	now[watched], now[watched+1] = p.LLen(ctx, "large.RPUSH").Result, p.SCard(ctx, "large.SADD").Result
	_, _ = p.Exec(ctx)
	for i, f := range now {
		n, err := f()
		s := &w.seen[i]
		switch {
		case err == redis.Nil:
			s.gone = true
		case err != nil:
		case n < s.n || n == s.n && s.gone:
			w.t.Errorf("%s key %d was %+v and is %d", time.Now().Format("05.000"), i, *s, n)
			*s = growing{n, false}
		default:
			*s = growing{n, false}
		}
	}
}
