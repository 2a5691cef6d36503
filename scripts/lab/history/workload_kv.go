package history

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"phonond/redisproto/resp"
)

// Options configure a [KVWorkload]. Zero values select the defaults.
type Options struct {
	// Name is the prefix of all keys. It must be unique in a history.
	Name string
	// Share is the number of clients that use the same keys, default 5. The cost of checking grows steeply with
	// it.
	Share int
	// KeyOps is the number of operations on a key before it is replaced, default 60. LongOps is the same for
	// the few long-lived keys, default 1000. Locks get four times KeyOps, so that some expire.
	KeyOps, LongOps int
	// MaxUnknown is the number of unknown outcomes after which a key is replaced, default 4. Each one doubles
	// the cost of checking.
	MaxUnknown int
	// MinTTL and MaxTTL bound the TTLs of locks, default 100 ms and 5 s. Short TTLs are more frequent.
	MinTTL, MaxTTL time.Duration
	// Pipeline is the fraction of steps that are pipelines, default 0.1; negative for none.
	Pipeline float64
	// Transactions is the fraction of steps that are transactions, default 0.06; negative for none.
	Transactions float64
	// Spin is the largest number of iterations of slowScript, default 1000.
	Spin int
	// Endless makes some clients run an infinite loop in a script. The servers need a low step limit for it.
	Endless bool
	// Kinds are the kinds of keys to use; the default is all kinds.
	Kinds []Kind
}

// maxPipeline is the maximum number of commands in a pipeline.
const maxPipeline = 5

// Kind selects a key's type and the operations on it.
type Kind string

// The kinds of keys. Pair is two strings with one hash tag that are mostly written and read together. Shared is
// several keys with one hash tag, for transactions and scripts.
const (
	Register  Kind = "register"
	Counter   Kind = "counter"
	Hash      Kind = "hash"
	List      Kind = "list"
	Set       Kind = "set"
	SortedSet Kind = "zset"
	Pair      Kind = "pair"
	Shared    Kind = "shared"
	Lock      Kind = "lock"
)

// Kinds returns all kinds of keys.
func Kinds() []Kind {
	return []Kind{Register, Counter, Hash, List, Set, SortedSet, Pair, Shared, Lock}
}

func (o Options) withDefaults() Options {
	set := func(n *int, value int) {
		if *n == 0 {
			*n = value
		}
	}
	set(&o.Share, 5)
	set(&o.KeyOps, 60)
	set(&o.LongOps, 1000)
	set(&o.MaxUnknown, 4)
	if o.Name == "" {
		o.Name = "h"
	}
	if o.MinTTL == 0 {
		o.MinTTL = 100 * time.Millisecond
	}
	if o.MaxTTL == 0 {
		o.MaxTTL = 5 * time.Second
	}
	if o.Pipeline == 0 {
		o.Pipeline = 0.1
	}
	if o.Transactions == 0 {
		o.Transactions = 0.06
	}
	set(&o.Spin, 1000)
	if o.Kinds == nil {
		o.Kinds = Kinds()
	}
	return o
}

// KVWorkload generates commands, pipelines, transactions and scripts on Redis's data types and on SET NX locks.
// It is safe for concurrent use; each client may be used by only one goroutine.
type KVWorkload struct {
	o    Options
	seed uint64

	mu           sync.Mutex
	clientGroups map[int]*clientGroup
	named        int // the number of keys created so far
}

// NewKVWorkload returns a workload. The same rng makes each client repeat its choices, but which clients meet
// on a key depends on timing.
func NewKVWorkload(rng *rand.Rand, o Options) *KVWorkload {
	return &KVWorkload{o: o.withDefaults(), seed: rng.Uint64(), clientGroups: map[int]*clientGroup{}}
}

// clientGroup is a set of clients that share keys: a few short-lived ones, a long-lived one of each kind, and
// those for transactions.
type clientGroup struct {
	short, long []*slot
	shared      *slot
}

// activeSlots is the number of short-lived keys that a client group uses at a time.
const activeSlots = 3

// One in longShare commands uses a long-lived key.
const longShare = 16

// One in sharedShare commands uses the keys of transactions.
const sharedShare = 8

// slot holds a key that is periodically replaced by a new one of the slot's data type, or of a random type if
// unset.
type slot struct {
	key  *key
	kind Kind
	long bool
}

// key is a key that the workload's clients currently use.
type key struct {
	name     string
	kind     Kind
	left     int // operations left before the key is replaced by a new one
	unknowns int
}

// KVClient is one client of a [KVWorkload].
type KVClient struct {
	w      *KVWorkload
	number int
	rng    *rand.Rand
	writes int               // the number of unique values generated so far
	tokens map[string]string // the owner values of the locks that the client may hold
	used   map[string]*key   // the keys of the last step, by their names in the commands
	last   map[string]string // the value last read from each shared key, for casScript
	// unknown holds the SHA1s that failed with NOSCRIPT. Their source is sent next time.
	unknown map[string]bool
}

// Client returns a client. number must be unique in the history.
func (w *KVWorkload) Client(number int) *KVClient {
	return &KVClient{
		w:       w,
		number:  number,
		rng:     rand.New(rand.NewPCG(w.seed, uint64(number))),
		tokens:  map[string]string{},
		used:    map[string]*key{},
		last:    map[string]string{},
		unknown: map[string]bool{},
	}
}

// nextBatch returns the next command or pipeline. The caller must pass each result to observe.
func (c *KVClient) nextBatch() [][]string {
	n := 1
	if c.rng.Float64() < c.w.o.Pipeline {
		n = 2 + c.rng.IntN(maxPipeline-1)
	}
	clear(c.used)
	commands := make([][]string, n)
	for i := range commands {
		commands[i] = c.next()
	}
	return commands
}

// Next returns the next command for clients without pipelines.
func (c *KVClient) Next() []string {
	clear(c.used)
	return c.next()
}

func (c *KVClient) next() []string {
	k := c.w.take(c)
	args := c.command(k)
	c.used[firstKey(args)] = k
	return args
}

// observe takes the result of a command of the last batch; v and err are as for [Classify]. The client tracks
// its locks, and retires keys with too many unknown outcomes.
func (c *KVClient) observe(args []string, v resp.Value, err error) {
	outcome := Classify(v, err)
	if v.IsError() && strings.HasPrefix(v.Str, "NOSCRIPT ") {
		c.unknown[shaIn(args)] = true
	}
	name := firstKey(args)
	k := c.used[name]
	if k == nil {
		return
	}
	if outcome == Unknown {
		c.w.observeUnknown(k)
	}
	switch {
	case k.kind == Lock:
		c.observeLock(name, args, v, outcome)
	case k.kind == Shared && args[0] == "GET" && v.Kind == resp.Bulk:
		c.last[name] = v.Str
	}
}

// firstKey returns the first key of a command of this workload.
func firstKey(args []string) string {
	if args[0] == "EVALSHA" || args[0] == "EVAL" {
		return args[3]
	}
	return args[1]
}

// Step executes and records one command, pipeline or transaction. do sends the commands as one pipeline; on
// error it returns the replies received so far.
func (c *KVClient) Step(r *Recorder, node string, do SendFunc) error {
	if c.rng.Float64() < c.w.o.Transactions {
		return c.transact(r, node, do)
	}
	commands := c.nextBatch()
	replies, err := r.Pipeline(c.number, node, commands, do)
	for i, args := range commands {
		if i < len(replies) {
			c.observe(args, replies[i], nil)
		} else {
			c.observe(args, resp.Value{}, err)
		}
	}
	return err
}

// transact executes a transaction: it watches keys and reads them, then sends the commands with
// EXEC.
func (c *KVClient) transact(r *Recorder, node string, do SendFunc) error {
	k := c.w.takeShared(c)
	names, calls := c.transaction(k.name)
	var watched []Read
	if names != nil {
		var err error
		if watched, err = c.watch(r, node, names, do); err != nil || watched == nil {
			return err
		}
	}
	v, err := r.Exec(c.number, node, watched, calls, do)
	if Classify(v, err) == Unknown {
		c.w.observeUnknown(k)
	}
	return err
}

// watch watches keys and reads them. If a command is rejected, it returns nil and leaves nothing watched.
func (c *KVClient) watch(r *Recorder, node string, names []string, do SendFunc) ([]Read, error) {
	// WATCH is not pipelined with the reads, because each may take a full request timeout.
	replies, err := r.Pipeline(c.number, node, [][]string{append(cmd("WATCH"), names...)}, do)
	if err != nil || replies[0].IsError() {
		return nil, err
	}
	var commands [][]string
	for _, name := range names {
		commands = append(commands, cmd("GET", name))
	}
	if replies, err = r.Pipeline(c.number, node, commands, do); err != nil {
		return nil, err
	}
	var watched []Read
	for i, v := range replies {
		if v.IsError() {
			_, err := do([][]string{{"UNWATCH"}})
			return nil, err
		}
		watched = append(watched, Read{Args: commands[i], Reply: v})
	}
	return watched, nil
}

// takeShared returns the keys for the client's next transaction.
func (w *KVWorkload) takeShared(c *KVClient) *key {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.use(w.clientGroup(c).shared, c)
}

// take returns a key for the client's next command.
func (w *KVWorkload) take(c *KVClient) *key {
	w.mu.Lock()
	defer w.mu.Unlock()
	group := w.clientGroup(c)
	s := group.short[c.rng.IntN(len(group.short))]
	switch {
	case c.rng.IntN(longShare) == 0:
		s = group.long[c.rng.IntN(len(group.long))]
	case c.rng.IntN(sharedShare) == 0 && slices.Contains(w.o.Kinds, Shared):
		s = group.shared
	}
	return w.use(s, c)
}

// clientGroup returns the group of c. w.mu must be held.
func (w *KVWorkload) clientGroup(c *KVClient) *clientGroup {
	number := c.number / w.o.Share
	group := w.clientGroups[number]
	if group == nil {
		group = &clientGroup{short: make([]*slot, activeSlots), shared: &slot{kind: Shared}}
		for i := range group.short {
			group.short[i] = &slot{}
		}
		for _, kind := range w.o.Kinds {
			group.long = append(group.long, &slot{key: w.newKey(number, kind, true), kind: kind, long: true})
		}
		w.clientGroups[number] = group
	}
	return group
}

// use returns the slot's key for one operation, after replacing it if it is used up. w.mu must be held.
func (w *KVWorkload) use(s *slot, c *KVClient) *key {
	if s.key == nil || s.key.left <= 0 || s.key.unknowns >= w.o.MaxUnknown {
		kind := s.kind
		if kind == "" {
			kind = w.o.Kinds[c.rng.IntN(len(w.o.Kinds))]
		}
		s.key = w.newKey(c.number/w.o.Share, kind, s.long)
	}
	s.key.left--
	return s.key
}

// newKey returns a new key. w.mu must be held.
func (w *KVWorkload) newKey(clientGroup int, kind Kind, long bool) *key {
	w.named++
	k := &key{kind: kind, left: w.o.KeyOps, name: fmt.Sprintf("%s:%s:%d:%d", w.o.Name, kind, clientGroup, w.named)}
	if long {
		k.left = w.o.LongOps
	} else if kind == Lock {
		k.left *= 4
	}
	if kind == Pair || kind == Shared {
		k.name = "{" + k.name + "}"
	}
	return k
}

func (w *KVWorkload) observeUnknown(k *key) {
	w.mu.Lock()
	defer w.mu.Unlock()
	k.unknowns++
}
