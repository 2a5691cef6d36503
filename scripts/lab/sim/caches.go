package sim

import (
	"math/rand/v2"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/harness/clustertest"
)

const (
	// cachers is how many clients keep what they have read, with CLIENT TRACKING.
	cachers = 2
	// The numbers of these clients begin at cacherNumbers. changerNumber is that of the client that changes their keys.
	cacherNumbers, changerNumber = 500, 600
	// keeping is the longest pause of these clients. It is short, so that some leaders crash just after a change.
	keeping = 400 * time.Millisecond
	// keepingTurns is how often a client reads before it may go to another node. That takes longer than an old value may be kept.
	keepingTurns = 60
)

// caching reports whether clients cache keys in this run. While a region that is cut off goes on, and its groups are recovered
// elsewhere, its clients hear only of the changes there.
func (r *run) caching() bool {
	return !r.has("recover")
}

// changer runs a client that changes what others read.
func (r *run) changer(number int, pause time.Duration, change func(do func(args ...string) (resp.Value, error)) error) {
	r.queueClient(number, func(_ string, conn *clustertest.Client, rng *rand.Rand) error {
		conn.SetDeadline(time.Now().Add(patience))
		err := change(conn.Try)
		time.Sleep(between(rng, 0, pause))
		return err
	})
}

// reader runs a client that reads keepingTurns times through one node, and then through another one.
func (r *run) reader(number int, pause time.Duration, read func(name string, conn *clustertest.Client, rng *rand.Rand) error) {
	r.queueClient(number, func(name string, conn *clustertest.Client, rng *rand.Rand) error {
		for range keepingTurns {
			conn.SetDeadline(time.Now().Add(patience))
			if err := read(name, conn, rng); err != nil || r.over() {
				return err
			}
			time.Sleep(between(rng, 0, pause))
		}
		return nil
	})
}

// cacher runs a client that caches keys.
func (r *run) cacher(number int) {
	var last *clustertest.Client
	cache := r.caches.Cache()
	r.reader(number, keeping, func(name string, conn *clustertest.Client, _ *rand.Rand) error {
		if conn != last {
			last, cache = conn, r.caches.Cache()
		}
		return cache.Turn(name, conn.Try, conn.Next)
	})
}
