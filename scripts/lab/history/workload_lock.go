package history

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"phonond/redisproto/resp"
)

// LockWorkload generates clients that open sessions and acquire locks, permits and references on a few keys
// with one hash tag. [lockModel], [refModel] and [sessionBounds] state the guarantees.
type LockWorkload struct {
	name string
	seed uint64

	mu     sync.Mutex
	number int // the index of the current set of keys
	left   int // operations left before the current set of keys is replaced
}

// NewLockWorkload returns a workload whose keys and sessions contain name. The name consists of letters, digits
// and "-", and must be unique in a history.
func NewLockWorkload(rng *rand.Rand, name string) *LockWorkload {
	return &LockWorkload{name: name, seed: rng.Uint64()}
}

const (
	// opsPerKeySet is the number of operations on one set of keys. An operation with an unknown outcome counts
	// as unknownCost operations.
	opsPerKeySet = 80
	unknownCost  = 15
	// permits is the limit of a semaphore.
	permits = 3
)

// tag returns the hash tag of the current keys.
func (w *LockWorkload) tag() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.left--
	if w.left < 0 {
		w.number++
		w.left = opsPerKeySet
	}
	return fmt.Sprintf("{%s:%d}", w.name, w.number)
}

// LockClient is one client of a [LockWorkload]. Only one goroutine may use it.
type LockClient struct {
	w             *LockWorkload
	number        int
	rng           *rand.Rand
	named         int           // the number of unique names generated so far
	session       string        // the id of the client's session; "" if it has none
	ttl           time.Duration // the session's TTL
	lastKeepAlive time.Time     // when the client last sent SESSION.KEEPALIVE or SESSION.OPEN
	held          []heldGrant   // the grants that the client believes it holds; some may have expired
	retryAcquire  []string      // an acquire command with an unknown outcome, to be retried
	planned       [][]string    // commands to send next
	refers        referrer
}

// heldGrant is a grant that a client believes it holds.
type heldGrant struct {
	claim []string // the command that acquired the grant
	token string
}

// isPlainReader reports whether the grant is shared, and its owner's name is enough to follow it in the model: it has no
// session, and no node undoes it for a waiter that has left.
func (h heldGrant) isPlainReader() bool {
	has := func(option string) bool { return slices.Contains(h.claim, option) }
	return has("SHARED") && !has("SESSION") && !has("WAIT")
}

// Client returns a client. number must be unique in the history.
func (w *LockWorkload) Client(number int) *LockClient {
	return &LockClient{w: w, number: number, rng: rand.New(rand.NewPCG(w.seed, uint64(number)))}
}

// Step sends and records one command, as [Consumer.Step] does.
func (c *LockClient) Step(r *Recorder, node string, do SendFunc, hangUp func(), leave <-chan struct{}) error {
	if c.rng.IntN(12) == 0 {
		tag := c.w.tag()
		_, err := r.Exec(c.number, node, nil, [][]string{cmd("GET", tag+"a"), cmd("GET", tag+"b")}, do)
		return err
	}
	args := c.next()
	var stay time.Duration
	if slices.Contains(args, "WAIT") && c.rng.IntN(4) == 0 {
		stay = c.between(minLockWait, maxLockWait)
	}
	v, err := r.doBlocking(c.number, node, args, stay, do, hangUp, leave)
	c.observe(args, v, Classify(v, err))
	return err
}

// The ranges of the TTLs and wait times that clients request.
const (
	minLockTTL  = 50 * time.Millisecond
	maxLockTTL  = 3 * time.Second
	minLockWait = time.Millisecond
	maxLockWait = 4 * time.Second
	// Session TTLs start at the server's minimum of one second.
	minSessionTTL = time.Second
	maxSessionTTL = 3 * time.Second
)

// next returns the command that the lock client sends next.
func (c *LockClient) next() []string {
	n := c.rng.IntN(40)
	switch {
	case c.session != "" && n == 0: // simulate a crash and restart of the client
		c.session = ""
		c.held = nil
		c.refers = referrer{}
	case c.session != "" && n == 1:
		return cmd("SESSION.CLOSE", c.session)
	case c.session != "" && time.Since(c.lastKeepAlive) > c.ttl/4:
		c.lastKeepAlive = time.Now()
		return cmd("SESSION.KEEPALIVE", c.session)
	}
	if c.session == "" && n%2 == 0 {
		c.ttl = c.between(minSessionTTL, maxSessionTTL).Truncate(time.Millisecond)
		c.lastKeepAlive = time.Now()
		return cmd("SESSION.OPEN", strconv.FormatInt(c.ttl.Milliseconds(), 10), "ID", c.w.name+"-"+c.name())
	}
	if len(c.planned) > 0 {
		args := c.planned[0]
		c.planned = c.planned[1:]
		return args
	}
	if again := c.retryAcquire; again != nil {
		c.retryAcquire = nil
		if n%4 != 0 {
			return again
		}
	}
	if len(c.held) > 0 && n%2 == 0 {
		return c.use(c.held[c.rng.IntN(len(c.held))])
	}
	tag := c.w.tag()
	if n%8 < 3 {
		return c.refer(tag + "r")
	}
	return c.acquireCommand(tag)
}

func (c *LockClient) name() string {
	c.named++
	return fmt.Sprintf("c%d-%d", c.number, c.named)
}

func (c *LockClient) between(low, high time.Duration) time.Duration {
	span := math.Log(float64(high) / float64(low))
	return time.Duration(float64(low) * math.Exp(c.rng.Float64()*span))
}

func (c *LockClient) millis(low, high time.Duration) string {
	return strconv.FormatInt(max(1, c.between(low, high).Milliseconds()), 10)
}

// use returns a command that renews, checks, reacquires or releases a grant.
func (c *LockClient) use(h heldGrant) []string {
	dialect := h.claim[0][:len(h.claim[0])-len("ACQUIRE")]
	key := h.claim[1]
	if h.isPlainReader() && c.rng.IntN(2) == 0 {
		return c.renewWithSet(h)
	}
	switch c.rng.IntN(8) {
	case 0, 1:
		return cmd(dialect+"RENEW", key, h.token, c.millis(minLockTTL, maxLockTTL))
	case 2:
		return cmd(dialect+"CHECK", key, h.token)
	case 3:
		return h.claim
	}
	return cmd(dialect+"RELEASE", key, h.token)
}

// renewWithSet returns a SET that renews a reader's grant, if that reader is the oldest.
func (c *LockClient) renewWithSet(h heldGrant) []string {
	key, owner := h.claim[1], h.claim[2]
	return cmd("SET", key, owner, "IFEQ", owner, "PX", c.millis(minLockTTL, maxLockTTL))
}

// planSecondReader may make the client join a new reader with a long TTL, and then renew the first. Chance alone rarely
// brings a renewal and two readers together.
func (c *LockClient) planSecondReader(first heldGrant) {
	if first.isPlainReader() && len(c.planned) == 0 && c.rng.IntN(2) == 0 {
		ttl := strconv.FormatInt(maxLockTTL.Milliseconds(), 10)
		c.planned = [][]string{cmd("LOCK.ACQUIRE", first.claim[1], c.name(), ttl, "SHARED"), c.renewWithSet(first)}
	}
}

// acquireCommand returns a command that acquires a lock or permits, or reads the key.
func (c *LockClient) acquireCommand(tag string) []string {
	key := tag + string("ab"[c.rng.IntN(2)])
	ttl := c.millis(minLockTTL, maxLockTTL)
	switch c.rng.IntN(10) {
	case 0:
		return cmd("GET", key)
	case 1:
		return cmd("PTTL", key)
	case 2:
		return cmd("SET", key, c.name(), "NX", "PX", ttl)
	case 3, 4:
		count := strconv.Itoa(1 + c.rng.IntN(2))
		return c.withOptions(cmd("SEM.ACQUIRE", tag+"s", c.name(), ttl, "LIMIT", strconv.Itoa(permits), "PERMITS", count))
	}
	if c.rng.IntN(8) == 0 {
		return cmd("LOCK.MULTI", "2", tag+"a", tag+"b", c.name(), ttl)
	}
	args := cmd("LOCK.ACQUIRE", key, c.name(), ttl)
	switch c.rng.IntN(6) {
	case 0, 1, 2:
		args = append(args, "SHARED")
	case 3:
		args = append(args, "REENTRANT")
	}
	return c.withOptions(args)
}

// withOptions randomly adds SESSION and WAIT to an acquire command.
func (c *LockClient) withOptions(args []string) []string {
	if c.session != "" && c.rng.IntN(3) > 0 {
		args = append(args, "SESSION", c.session)
		if c.rng.IntN(3) > 0 {
			args[3] = "0"
		}
	}
	if c.rng.IntN(2) == 0 {
		args = append(args, "WAIT", c.millis(minLockWait, maxLockWait))
	}
	return args
}

// observe updates the client's state from the result of a command.
func (c *LockClient) observe(args []string, v resp.Value, outcome Outcome) {
	if outcome == Unknown {
		c.w.mu.Lock()
		c.w.left -= unknownCost
		c.w.mu.Unlock()
	}
	if isReference(args) {
		c.observeReference(args, v, outcome)
		return
	}
	reentrant := slices.Contains(args, "REENTRANT")
	switch args[0] {
	case "SESSION.OPEN":
		if outcome == Answered {
			c.session = v.Str
		}
	case "SESSION.KEEPALIVE", "SESSION.CLOSE":
		if outcome == Answered && (args[0] == "SESSION.CLOSE" || v.IsError()) {
			c.session = ""
		}
	case "LOCK.ACQUIRE", "SEM.ACQUIRE":
		if outcome == Answered || reentrant {
			c.held = slices.DeleteFunc(c.held, func(h heldGrant) bool {
				return h.claim[1] == args[1] && h.claim[2] == args[2]
			})
		}
		switch {
		case outcome == Answered && len(v.Elems) == 3:
			c.held = append(c.held, heldGrant{claim: args, token: strconv.FormatInt(v.Elems[0].Int, 10)})
			c.planSecondReader(c.held[len(c.held)-1])
		case outcome == Unknown && !reentrant: // a retry of a reentrant acquire would leave the hold count unknown
			c.retryAcquire = args
		}
	case "LOCK.MULTI": // track one grant per key, because the client releases them one by one
		for _, claim := range splitMulti(args) {
			if outcome == Answered && len(v.Elems) == 3 {
				c.held = append(c.held, heldGrant{claim: claim, token: strconv.FormatInt(v.Elems[0].Int, 10)})
			}
		}
	case "LOCK.RELEASE", "SEM.RELEASE", "LOCK.RENEW", "SEM.RENEW":
		if c.rng.IntN(4) > 0 && outcome == Answered && (isNil(v) || v.Int == 0) { // one time in four, keep using a grant that is gone
			c.held = slices.DeleteFunc(c.held, func(h heldGrant) bool {
				return h.claim[1] == args[1] && h.token == args[2]
			})
		}
	}
}
