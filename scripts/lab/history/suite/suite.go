// Package suite holds what the two fault-injection tests share: package sim, which runs a cluster
// in virtual time, and package chaos, which runs real processes. It combines the workloads and
// checkers of packages history and appendworkload, checks Raft's safety invariants, and implements the
// operator procedures that both tests perform. It never starts a node or injects a fault.
package suite

import (
	"cmp"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"phonond/redisproto/resp"
	"phonond/scripts/lab/history"
	"phonond/scripts/lab/history/appendworkload"
)

const (
	// MaxStaleness is the max_staleness that the nodes must be configured with. The checkers allow
	// stalenessBound, which adds a margin for clock drift and for the reply's time in transit.
	MaxStaleness   = time.Second
	stalenessBound = MaxStaleness + time.Second
)

// Conn is a client connection that never retries a command.
type Conn interface {
	appendworkload.Conn
	// HangUp closes the sending side. A reply that is already in flight can still be read.
	HangUp()
}

// Role identifies the workload of an [Actor], so that the caller can pace it.
type Role int

// The roles.
const (
	Producer Role = iota
	Consumer
	LockClient
	Merger
	StreamClient
	CacheWriter
	CacheReader
)

// Actor is one client of a workload. Only one goroutine may use it.
type Actor struct {
	Role Role
	// Step performs the client's next operation through node. After an error, conn must be closed.
	Step func(node string, conn Conn) error
}

// Options configure a [Suite].
type Options struct {
	Name  string // letters and digits that distinguish this suite's keys from other suites'; may be empty
	Seed  uint64
	Now   func() time.Duration // the monotonic time since the start of the history
	Nodes []string
	Dial  func(node string) (Conn, error)
	// DB is the database that Dial selects.
	DB   int
	Stop <-chan struct{} // closed when blocked clients must disconnect

	KV history.Options
	// The number of clients of each kind. Producers is per queue.
	KVClients, Producers, CacheReaders int
	// AppendInterval is the mean time between two scenarios of the list-append workload.
	AppendInterval time.Duration
}

// Suite is one instance of every workload, with its own keys and history. The caller runs
// KVClients, Actors and Appends while it injects faults, then calls FinalReads and Check.
type Suite struct {
	Recorder  *history.Recorder
	KVClients []*history.KVClient
	Actors    []Actor // the clients other than KVClients; their roles depend only on the client counts in Options
	Appends   *appendworkload.Workload

	o      Options
	caches *history.CacheWorkload
}

// The numbers of queues and clients that are not configurable. consumers is per queue.
const queues, consumers, lockClients, mergers = 2, 2, 4, 3

// New returns a suite whose clients have not started.
func New(o Options) *Suite {
	prefix := ""
	if o.Name != "" {
		prefix = o.Name + "-"
	}
	s := &Suite{
		o:        o,
		Recorder: history.NewRecorder(o.Now),
		Appends: appendworkload.New(appendworkload.Options{
			Name:      cmp.Or(o.Name, "all"),
			Seed:      o.Seed,
			Now:       o.Now,
			Nodes:     o.Nodes,
			DB:        o.DB,
			Interval:  o.AppendInterval,
			Staleness: stalenessBound,
			Dial:      func(node string) (appendworkload.Conn, error) { return o.Dial(node) },
		}),
		caches: history.NewCacheWorkload(prefix+"cached", o.Now),
	}
	o.KV.Name = prefix + "h"
	kv := history.NewKVWorkload(Rand(o.Seed, "work"), o.KV)
	for i := range o.KVClients {
		s.KVClients = append(s.KVClients, kv.Client(i))
	}
	s.addRecordedActors(prefix)
	s.addCacheActors()
	return s
}

// nextID returns the client id of the next actor.
func (s *Suite) nextID() int { return len(s.KVClients) + len(s.Actors) }

func (s *Suite) add(role Role, step func(node string, conn Conn) error) {
	s.Actors = append(s.Actors, Actor{Role: role, Step: step})
}

// addRecordedActors adds the actors whose operations go into the history.
func (s *Suite) addRecordedActors(prefix string) {
	blocking := func(role Role, step func(*history.Recorder, string, history.SendFunc, func(), <-chan struct{}) error) {
		s.add(role, func(node string, conn Conn) error {
			return step(s.Recorder, node, conn.Pipe, conn.HangUp, s.o.Stop)
		})
	}
	for i := range queues {
		q := history.NewQueueWorkload(Rand(s.o.Seed, "queues"), fmt.Sprint(prefix, "queue:", i))
		for range s.o.Producers {
			p := q.Producer(s.nextID())
			s.add(Producer, func(node string, conn Conn) error { return p.Step(s.Recorder, node, conn.Pipe) })
		}
		for range consumers {
			blocking(Consumer, q.Consumer(s.nextID()).Step)
		}
	}
	locks := history.NewLockWorkload(Rand(s.o.Seed, "claims"), prefix+"claims")
	for range lockClients {
		blocking(LockClient, locks.Client(s.nextID()).Step)
	}
	merges := history.NewMergeWorkload(Rand(s.o.Seed, "merges"), prefix+"merges")
	for range mergers {
		blocking(Merger, merges.Merger(s.nextID()).Step)
	}
	for _, c := range history.NewStreamWorkload(Rand(s.o.Seed, "streams"), prefix+"stream").Clients(s.nextID()) {
		blocking(StreamClient, c.Step)
	}
}

// addCacheActors adds the actors of the cache workload, which checks its own reads.
func (s *Suite) addCacheActors() {
	s.add(CacheWriter, func(node string, conn Conn) error { return s.caches.Write(node, do(conn)) })
	for range s.o.CacheReaders {
		var last Conn
		var cache *history.Cache
		s.add(CacheReader, func(node string, conn Conn) error {
			if conn != last {
				last, cache = conn, s.caches.Cache()
			}
			return cache.Step(node, do(conn), conn.Next)
		})
	}
}

// do returns a function that sends a single command over conn.
func do(conn Conn) func(args ...string) (resp.Value, error) {
	return func(args ...string) (resp.Value, error) {
		replies, err := conn.Pipe([][]string{args})
		if err != nil {
			return resp.Value{}, err
		}
		return replies[0], nil
	}
}

// FinalReads reads every key through every node, in pipelines of the given size, so that lost writes become
// visible. Call it after the faults have ended and the clients have stopped.
func (s *Suite) FinalReads(batch int) (err error) {
	reads := history.FinalReads(s.Recorder.Ops())
	for i, node := range s.o.Nodes {
		if e := cmp.Or(s.readThrough(s.nextID()+i, node, reads, batch), s.Appends.ReadAll(node)); e != nil {
			err = errors.Join(err, fmt.Errorf("final reads through %s: %w", node, e))
		}
	}
	return err
}

func (s *Suite) readThrough(client int, node string, reads [][]string, batch int) error {
	conn, err := s.o.Dial(node)
	if err != nil {
		return err
	}
	defer conn.Close()
	for commands := range slices.Chunk(reads, batch) {
		if _, err := s.Recorder.Pipeline(client, node, commands, conn.Pipe); err != nil {
			return err
		}
	}
	return nil
}

// locateBatch is the number of keys whose groups one command asks for.
const locateBatch = 1000

// SparedKeys returns the value of [history.Recovery.Spared] for a recovery of the given groups. Call it after
// the lost nodes have rejoined, and before keys can migrate.
func (s *Suite) SparedKeys(do Operator, recovered []string) (map[string]bool, error) {
	keys := slices.Concat(history.Keys(s.Recorder.Ops()), s.Appends.Keys(), s.caches.Keys())
	slices.Sort(keys)
	spared := map[string]bool{}
	for keys := range slices.Chunk(slices.Compact(keys), locateBatch) {
		groups, err := do(append([]string{"PHONON.RESTORE", "REGIONS"}, keys...)...)
		if err != nil {
			return nil, fmt.Errorf("look up the groups of keys: %w", err)
		}
		if len(groups.Elems) != len(keys) {
			return nil, fmt.Errorf("look up the groups of %d keys: unexpected reply %v", len(keys), groups)
		}
		for i, group := range groups.Elems {
			if !slices.Contains(recovered, group.Str) {
				spared[keys[i]] = true
			}
		}
	}
	return spared, nil
}

// Report is the result of [Suite.Check].
type Report struct {
	Totals     Totals
	History    history.Report
	Violations []string
}

// Check runs all checkers, allowing for the writes that recoveries may have lost. Call it once, and
// outside a synctest bubble, because porcupine limits its work by real time.
func (s *Suite) Check(o history.CheckOptions, recoveries []history.Recovery) (r Report) {
	stale := s.caches.Violations(recoveries...)
	r.Violations = stale[:min(len(stale), MaxViolations)]
	ops := s.Recorder.Ops()
	for _, recovery := range recoveries {
		ops = recovery.Adjust(ops)
		o.Recovered = append(o.Recovered, recovery.Partitioned)
	}
	h := history.Check(ops, o)
	a := s.Appends.Check(appendworkload.CheckOptions{Recoveries: recoveries})
	for _, v := range h.Violations {
		r.Violations = append(r.Violations, v.String())
	}
	r.History = h
	r.Violations = append(r.Violations, a.Violations...)
	r.Totals = Totals{
		Ops:              h.Ops,
		Unknown:          h.Unknowns,
		Rejected:         h.Rejections,
		Elements:         h.Elements,
		LostToDisconnect: h.LostToDisconnect,
		Events:           h.Events,
		Searches:         h.Searches,
		Transactions:     a.Transactions,
		Writes:           a.Writes,
		EverywhereReads:  a.EverywhereReads,
		Notices:          a.Notices,
	}
	return r
}

// Totals counts what the checkers have covered. See [history.Report] and [appendworkload.Report].
type Totals struct {
	Ops, Unknown, Rejected, Elements, LostToDisconnect, Events int
	Searches                                                   history.Searches
	Transactions, Writes, EverywhereReads                      int
	Notices                                                    map[string]int
}

// Add adds the counts of o to t.
func (t *Totals) Add(o Totals) {
	t.Ops += o.Ops
	t.Unknown += o.Unknown
	t.Rejected += o.Rejected
	t.Elements += o.Elements
	t.LostToDisconnect += o.LostToDisconnect
	t.Events += o.Events
	t.Transactions += o.Transactions
	t.Writes += o.Writes
	t.EverywhereReads += o.EverywhereReads
	t.Searches.Add(o.Searches)
	if t.Notices == nil {
		t.Notices = map[string]int{}
	}
	for channel, n := range o.Notices {
		t.Notices[channel] += n
	}
}

func (t Totals) String() string {
	return fmt.Sprintf("linearizability: %d operations (%d with unknown outcome, %d rejected), "+
		"%d queue elements (%d lost to disconnected clients), %d merged events, %v\n"+
		"strict serializability: %d transactions (%d writes, %d reads of everywhere keys); writes revealed by: %s",
		t.Ops, t.Unknown, t.Rejected, t.Elements, t.LostToDisconnect, t.Events, t.Searches, t.Transactions, t.Writes,
		t.EverywhereReads, FormatCounts(t.Notices))
}

// FormatCounts formats counts as "a 1, b 2", sorted by name.
func FormatCounts[N int | int64](counts map[string]N) string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprint(name, " ", counts[name]))
	}
	return strings.Join(parts, ", ")
}

// Rand returns a random source derived from seed and purpose. Sources for different purposes are
// independent, so a new random choice in one place does not change the others.
func Rand(seed uint64, purpose string) *rand.Rand {
	h := fnv.New64a()
	h.Write([]byte(purpose))
	return rand.New(rand.NewPCG(seed, h.Sum64()))
}
