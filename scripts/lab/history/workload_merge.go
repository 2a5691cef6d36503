package history

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"phonond/redisproto/resp"
)

// MergeWorkload generates clients that add numbered events to a few shared values (payloads) with REF.MERGE,
// and finish released ones with REF.DONE or REF.FAIL, and retry dead letters.
// A payload is a comma-separated list of events; see [mergeChecker].
type MergeWorkload struct {
	name    string
	seed    uint64
	updates atomic.Int64 // the number of updates started by all clients
}

// NewMergeWorkload returns a workload whose keys and sessions contain name. The name consists of letters,
// digits and "-", and must be unique in a history.
func NewMergeWorkload(rng *rand.Rand, name string) *MergeWorkload {
	return &MergeWorkload{name: name, seed: rng.Uint64()}
}

const (
	// Clients share mergeResources keys at a time, and replace one every resourceUpdates updates to bound its
	// size.
	mergeResources, resourceUpdates = 3, 40
	// A client has about maxUpdates updates in progress, and delays retries only while it has at most
	// maxRetrying.
	maxUpdates, maxRetrying = 8, 6
	// maxRetryDelay is long enough for a session to expire, a snapshot to be installed and a key to migrate
	// between a merge and its retry.
	maxRetryDelay = 30 * time.Second
)

// Merger is one client of a [MergeWorkload]. Only one goroutine may use it.
type Merger struct {
	w         *MergeWorkload
	number    int
	rng       *rand.Rand
	named     int
	session   string // the id of the client's session; "" if it has none
	ttl       time.Duration
	keepAlive time.Time // when the next SESSION.KEEPALIVE is due
	updates   []*update
	done      []string // the REF.DONE, REF.FAIL or REF.RETRY to send next, or nil
	failing   int64    // the generation that the last REF.FAIL was for
}

// update is an event that has not been merged yet.
type update struct {
	resource, event, owner string
	acquired               bool      // true once the reference is acquired, so that the next command is REF.MERGE
	coalesces              bool      // its merges have the option COALESCE
	stored                 string    // the current value that the next REF.MERGE expects, as in compare-and-swap
	uncertain              time.Time // when the first merge with an unknown outcome was sent, or zero
	due                    time.Time // when to send the next command
}

// Merger returns a client. number must be unique in the history.
func (w *MergeWorkload) Merger(number int) *Merger {
	return &Merger{w: w, number: number, rng: rand.New(rand.NewPCG(w.seed, uint64(number)))}
}

// Step sends and records one command, as [Consumer.Step] does.
func (c *Merger) Step(r *Recorder, node string, do SendFunc, hangUp func(), leave <-chan struct{}) error {
	args, u := c.next()
	var stay time.Duration
	if isMerge(args) && c.rng.IntN(12) == 0 {
		stay = time.Microsecond << c.rng.IntN(18)
	}
	began := time.Now()
	v, err := r.doBlocking(c.number, node, args, stay, do, hangUp, leave)
	outcome := Classify(v, err)
	switch {
	case isMerge(args):
		if outcome == Answered && c.rng.IntN(6) == 0 {
			outcome = Unknown // the client acts as if the reply was lost; the history still has it
		}
		c.observeMerge(u, v, outcome, began)
	case outcome == Answered:
		c.observe(args, u, v)
	}
	return err
}

func (c *Merger) name() string {
	c.named++
	return fmt.Sprintf("m%d-%d", c.number, c.named)
}

func (c *Merger) resource() string {
	return fmt.Sprint(c.w.name, ":", c.w.updates.Load()/resourceUpdates+c.rng.Int64N(mergeResources))
}

// next returns the next command and the update that it belongs to, if any.
func (c *Merger) next() ([]string, *update) {
	n := c.rng.IntN(60)
	if n == 0 { // simulate a crash and restart of the client
		c.session = ""
		c.updates = nil
		c.done = nil
	}
	switch {
	case c.session == "":
		c.ttl = minSessionTTL + time.Duration(c.rng.Int64N((maxSessionTTL-minSessionTTL).Milliseconds()))*time.Millisecond
		c.keepAlive = time.Now().Add(c.ttl / 3)
		return cmd("SESSION.OPEN", strconv.FormatInt(c.ttl.Milliseconds(), 10), "ID", c.w.name+"-"+c.name()), nil
	case n < 3:
		return cmd("SESSION.CLOSE", c.session), nil
	case time.Now().After(c.keepAlive):
		c.keepAlive = time.Now().Add(c.ttl / 3)
		return cmd("SESSION.KEEPALIVE", c.session), nil
	case c.done != nil:
		return c.done, nil
	case n < 8:
		return cmd("REF.CLAIM", c.resource(), c.name(), "SESSION", c.session), nil
	case n < 10:
		return cmd("REF.WAITLAST", c.resource(), c.name(), "SESSION", c.session), nil
	}
	u := c.pick()
	switch {
	case !u.acquired:
		return cmd("REF.ACQUIRE", u.resource, u.owner, "SESSION", c.session), u
	case n < 16 && u.uncertain.IsZero():
		c.remove(u)
		return cmd("REF.RELEASE", u.resource, u.owner, "DEFER"), nil
	}
	digest, payload := "", u.event
	if u.stored != "" {
		sum := sha256.Sum256([]byte(u.stored))
		digest = hex.EncodeToString(sum[:])
		payload = u.stored + "," + u.event
	}
	args := cmd("REF.MERGE", u.resource, u.owner, digest, payload, "TYPE", "events")
	switch option := c.rng.IntN(8); {
	case option == 0:
		args[4] = u.event
		args = append(args, "SPLIT")
		if n%2 == 0 {
			args[3] = "*"
		}
	case option == 1:
		args = append(args, "NOCLAIM")
	case option < 5:
		args = append(args, "MAXAGE", strconv.Itoa(1<<c.rng.IntN(13)))
	}
	if u.coalesces {
		args = append(args, "COALESCE")
	}
	if n%8 == 0 {
		args = append(args, "COMPLETE")
	}
	return args, u
}

// pick returns an update that is due, or a new one.
func (c *Merger) pick() *update {
	due := slices.DeleteFunc(slices.Clone(c.updates), func(u *update) bool { return time.Now().Before(u.due) })
	if len(due) > 0 && (len(c.updates) >= maxUpdates || c.rng.IntN(6) > 0) {
		return due[c.rng.IntN(len(due))]
	}
	c.w.updates.Add(1)
	u := &update{
		resource:  c.resource(),
		event:     fmt.Sprintf("e%d-%d", c.number, c.named+1),
		owner:     c.name(),
		coalesces: c.rng.IntN(4) > 0,
	}
	c.updates = append(c.updates, u)
	return u
}

func (c *Merger) remove(u *update) {
	c.updates = slices.DeleteFunc(c.updates, func(other *update) bool { return other == u })
}

// observe handles the reply to a command other than REF.MERGE.
func (c *Merger) observe(args []string, u *update, v resp.Value) {
	switch {
	case strings.HasPrefix(v.Str, "NOSESSION "), args[0] == "SESSION.CLOSE" && !v.IsError():
		c.session = "" // pending updates keep their owner names; their next REF.MERGE shows whether the reference is lost
	case args[0] == "SESSION.OPEN" && !v.IsError():
		c.session = v.Str
	case args[0] == "REF.ACQUIRE":
		u.acquired = !v.IsError() || strings.HasPrefix(v.Str, "MERGED ")
	case args[0] == "REF.WAITLAST" && len(v.Elems) > 2:
		c.execute(args[1], v.Elems[1], v.Elems[2])
	case args[0] == "REF.CLAIM" && claimed(v):
		c.execute(args[1], v.Elems[1], v.Elems[2])
	case args[0] == "REF.FAIL" && len(v.Elems) > 0 && v.Elems[0].Str == "dead" && c.rng.IntN(4) > 0:
		c.done = cmd("REF.RETRY", args[1], strconv.FormatInt(c.failing, 10))
	case args[0] == "REF.DONE", args[0] == "REF.FAIL", args[0] == "REF.RETRY":
		c.done = nil
	}
}

func claimed(v resp.Value) bool { return len(v.Elems) == 8 && v.Elems[0].Str == "claimed" }

// execute schedules REF.DONE or REF.FAIL if a reply gave the client a token. The final value is already recorded.
func (c *Merger) execute(resource string, generation, token resp.Value) {
	switch text := strconv.FormatInt(token.Int, 10); {
	case isNil(token):
	case c.rng.IntN(4) > 0:
		c.done = cmd("REF.DONE", resource, text)
	default:
		c.done = cmd("REF.FAIL", resource, text, "rejected", "MAXATTEMPTS", strconv.Itoa(1+c.rng.IntN(2)))
		c.failing = generation.Int
	}
}

// observeMerge follows the rules for clients of REF.MERGE in docs/reference/commands.md.
func (c *Merger) observeMerge(u *update, v resp.Value, outcome Outcome, began time.Time) {
	if outcome == Unknown {
		if u.uncertain.IsZero() {
			u.uncertain = began
		}
		if len(c.updates) <= maxRetrying {
			u.due = time.Now().Add(maxRetryDelay >> c.rng.IntN(8))
		}
		return
	}
	switch mergeStatus(v) { // error replies match no case: they say nothing about earlier attempts
	case "merged":
		c.remove(u)
		c.execute(u.resource, v.Elems[4], v.Elems[5])
	case "changed":
		u.stored = v.Elems[1].Str
	case "noref":
		u.acquired = false
		switch n := c.rng.IntN(4); {
		case n == 0, !u.uncertain.IsZero() && !receiptsCover(v, time.Since(u.uncertain)):
			c.remove(u) // give up: the update is not merged, or unknown if the server's record of it may have expired
		case n == 1: // the application gets the update back and resubmits it
			u.owner = c.name()
			u.uncertain = time.Time{}
		}
	}
}

func isMerge(args []string) bool { return len(args) > 4 && strings.EqualFold(args[0], "REF.MERGE") }

// mergeStatus returns the first word of a reply to REF.MERGE, "" for an error or a malformed reply.
func mergeStatus(v resp.Value) string {
	if len(v.Elems) == 4 && v.Elems[3].Str == "queued" { // "changed", about a completion
		v.Elems = v.Elems[:3]
	}
	if len(v.Elems) == 0 || len(v.Elems) != mergeReplyLengths[v.Elems[0].Str] {
		return ""
	}
	return v.Elems[0].Str
}

var mergeReplyLengths = map[string]int{"merged": 7, "changed": 3, "noref": 2}

// receiptsCover reports whether the server remembers merges long enough for a "noref" reply to prove that a
// REF.MERGE of the given age was not applied. The margin allows for clock drift.
func receiptsCover(noref resp.Value, age time.Duration) bool {
	return age < time.Duration(noref.Elems[1].Int)*time.Millisecond*98/100
}
