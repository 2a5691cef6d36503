package redisproto

import (
	"cmp"
	"fmt"
	"maps"
	"math/bits"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// maxErrorKinds limits the error prefixes that are counted separately, since scripts can return any prefix.
const maxErrorKinds = 128

// maxErrorPrefix is the length above which the first word of an error is taken for text. As in Redis, such an error
// counts as ERR.
const maxErrorPrefix = 32

// meter counts and times the commands of this node's clients. Times include forwarding to other nodes.
type meter struct {
	commands map[*command.Spec]*commandStats // counters for every command; the map is read-only after init
	hits     atomic.Int64                    // keyspace hits
	misses   atomic.Int64

	mu         sync.Mutex
	errors     map[string]int64 // number of error replies by prefix
	errorCount atomic.Int64     // total number of error replies

	slow    slowlog
	latency latencies
}

// commandStats holds the counters of one command.
type commandStats struct {
	calls, nanos, rejected, failed atomic.Int64

	buckets [latencyBuckets]atomic.Int64 // latency histogram: number of calls per bucket
}

// latencyBuckets is the number of histogram buckets. The first bound is 1024 ns, each further one doubles, and
// the last bucket is unbounded.
const latencyBuckets = 36

func bucketOf(took time.Duration) int {
	if took <= 0 {
		return 0
	}
	return min(bits.Len64(uint64(took-1)>>10), latencyBuckets-1)
}

// LatencyBucketBound returns the upper bound of bucket i of [Server.LatencyHistogram].
func LatencyBucketBound(i int) time.Duration { return 1024 << i }

func (m *meter) init(t *table) {
	m.commands, m.errors = map[*command.Spec]*commandStats{}, map[string]int64{}
	for _, e := range t.entries {
		for _, e := range append(e.sorted(), e) {
			m.commands[e.spec] = &commandStats{}
		}
	}
	m.slow.init()
	m.latency.init()
}

// record counts an executed command. For a batched command, took is an equal share of the batch's duration.
func (c *Client) record(spec *command.Spec, args [][]byte, reply resp.Value, took time.Duration) {
	m := &c.srv.meter
	s := m.commands[spec]
	switch {
	case s == nil: // the command is not in the table
		return
	case isRejection(reply):
		s.rejected.Add(1)
		m.countError(reply)
		return
	case reply.IsError():
		s.failed.Add(1)
		m.countError(reply)
		if strings.HasPrefix(reply.Str, resp.ErrStringTooLong.Str) { // match by prefix, since script errors append the position
			c.srv.stats.ValueLimit.Add(1)
		}
	case spec.Has(command.ReadOnly) && spec.HasKeys():
		m.lookup(spec, args, reply)
	}
	s.calls.Add(1)
	s.nanos.Add(int64(took))
	s.buckets[bucketOf(took)].Add(1)
	m.slow.note(c, spec, args, took)
	m.latency.note(spec, took)
}

// reject counts a command that was rejected before execution. e is nil for an unknown command.
func (m *meter) reject(e *entry, why resp.Value) {
	if e != nil {
		m.commands[e.spec].rejected.Add(1)
	}
	m.countError(why)
}

// rejectionPrefixes are the error prefixes that mean that a command was not executed.
var rejectionPrefixes = []string{"NOAUTH ", "OOM ", "MISCONF ", "LOADING ", "CLUSTERDOWN ", "CROSSSLOT "}

func isRejection(reply resp.Value) bool {
	return reply.IsError() &&
		slices.ContainsFunc(rejectionPrefixes, func(prefix string) bool { return strings.HasPrefix(reply.Str, prefix) })
}

// separators escapes INFO's field separators, as Redis does.
var separators = strings.NewReplacer("#", "_", ":", "_")

// countError counts an error reply by its prefix.
func (m *meter) countError(reply resp.Value) {
	m.errorCount.Add(1)
	kind, _, _ := strings.Cut(reply.Str, " ")
	if kind == "" || len(kind) > maxErrorPrefix || !plain([]byte(kind)) {
		kind = "ERR"
	}
	kind = separators.Replace(kind) // sanitized for use as a metric label and INFO field name
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, known := m.errors[kind]; known || len(m.errors) < maxErrorKinds {
		m.errors[strings.Clone(kind)]++ // a substring would keep the whole reply alive
	}
}

// lookup counts keyspace hits and misses. It infers them from the reply, so unlike in Redis a missing hash
// field is a miss, too.
func (m *meter) lookup(spec *command.Spec, args [][]byte, reply resp.Value) {
	found, asked := int64(1), int64(1)
	switch {
	case spec.Name == "mget":
		asked, found = int64(len(reply.Elems)), 0
		for _, v := range reply.Elems {
			if v.Kind != resp.Nil {
				found++
			}
		}
	case spec.Name == "exists":
		asked, found = int64(len(args)-1), reply.Int
	case nothingFound(reply):
		found = 0
	}
	m.hits.Add(found)
	m.misses.Add(asked - found)
}

func nothingFound(reply resp.Value) bool {
	switch reply.Kind {
	case resp.Nil, resp.NilArray:
		return true
	case resp.Array, resp.Set, resp.Map, resp.Tuples, resp.Entries:
		return len(reply.Elems) == 0
	case resp.Integer:
		return reply.Int == 0 || reply.Int == -2 // TTL of a key that does not exist
	case resp.Simple:
		return reply.Str == "none" // TYPE of a key that does not exist
	}
	return false
}

// reset sets the counters to 0 for CONFIG RESETSTAT. It keeps the slow log and the latency
// events, which SLOWLOG RESET and LATENCY RESET delete.
func (m *meter) reset() {
	for _, s := range m.commands {
		for _, n := range []*atomic.Int64{&s.calls, &s.nanos, &s.rejected, &s.failed} {
			n.Store(0)
		}
		for i := range s.buckets {
			s.buckets[i].Store(0)
		}
	}
	m.hits.Store(0)
	m.misses.Store(0)
	m.errorCount.Store(0)
	m.mu.Lock()
	clear(m.errors)
	m.mu.Unlock()
}

// KeyCommands returns how many commands on keys this node's clients have run. CONFIG RESETSTAT resets it.
func (s *Server) KeyCommands() (n int64) {
	for spec, stats := range s.meter.commands {
		if spec.HasKeys() {
			n += stats.calls.Load()
		}
	}
	return n
}

// namedCommandStats is the name of a command with its counters.
type namedCommandStats struct {
	name string
	*commandStats
}

// used returns the commands that were executed or rejected, sorted by name.
func (m *meter) used() []namedCommandStats {
	var list []namedCommandStats
	for spec, s := range m.commands {
		if s.calls.Load()+s.rejected.Load() > 0 {
			list = append(list, namedCommandStats{spec.Name, s})
		}
	}
	slices.SortFunc(list, func(a, b namedCommandStats) int { return cmp.Compare(a.name, b.name) })
	return list
}

// CommandCounts has the counters of a command since the start, or since CONFIG RESETSTAT.
type CommandCounts struct {
	Name                    string
	Calls, Rejected, Failed int64 // Calls include those that failed, but not those that were rejected
	Took                    time.Duration
	// Counts[i] is the number of calls that took longer than CommandBounds()[i-1], and at most CommandBounds()[i]. The last
	// count is the number of longer calls.
	Counts []int64
}

// [CommandBounds] uses every other histogram bucket bound from firstBound (33 µs) to lastBound (34 s).
const (
	firstBound = 5
	lastBound  = 25
)

// CommandBounds returns the upper bounds of the latency buckets in [CommandCounts].
func CommandBounds() []time.Duration {
	var list []time.Duration
	for i := firstBound; i <= lastBound; i += 2 {
		list = append(list, LatencyBucketBound(i))
	}
	return list
}

// LatencyHistogram returns the number of calls in each latency bucket; see [LatencyBucketBound]. It excludes
// operator commands that fan out to all nodes or groups, whose latency is that of the farthest region.
func (s *Server) LatencyHistogram() []int64 {
	counts := make([]int64, latencyBuckets)
	for spec, c := range s.meter.commands {
		if spec.Group == "cluster" || spec.Scatter == command.AllGroups || spec.Has(command.NeedsEveryKey) {
			continue
		}
		for i := range c.buckets {
			counts[i] += c.buckets[i].Load()
		}
	}
	return counts
}

// CommandCounts returns the counters of all commands that this node's clients have sent, sorted by name.
func (s *Server) CommandCounts() []CommandCounts {
	var list []CommandCounts
	for _, m := range s.meter.used() {
		c := CommandCounts{
			Name: m.name, Calls: m.calls.Load(), Rejected: m.rejected.Load(), Failed: m.failed.Load(), Took: time.Duration(m.nanos.Load()),
			Counts: make([]int64, (lastBound-firstBound)/2+2),
		}
		for i := range m.buckets {
			c.Counts[min((max(i-firstBound, 0)+1)/2, len(c.Counts)-1)] += m.buckets[i].Load()
		}
		list = append(list, c)
	}
	return list
}

// ErrorCounts returns the number of error replies by prefix.
func (s *Server) ErrorCounts() map[string]int64 {
	s.meter.mu.Lock()
	defer s.meter.mu.Unlock()
	return maps.Clone(s.meter.errors)
}

// KeyspaceLookups returns the keyspace hits and misses of read commands.
func (s *Server) KeyspaceLookups() (hits, misses int64) {
	return s.meter.hits.Load(), s.meter.misses.Load()
}

// InfoCommandStats returns the fields of the section "commandstats" of INFO.
func (s *Server) InfoCommandStats() []Field {
	var list []Field
	for _, c := range s.meter.used() {
		calls, usec := c.calls.Load(), c.nanos.Load()/1000
		list = append(list, Field{"cmdstat_" + c.name, fmt.Sprintf("calls=%d,usec=%d,usec_per_call=%.2f,rejected_calls=%d,failed_calls=%d",
			calls, usec, float64(usec)/float64(max(calls, 1)), c.rejected.Load(), c.failed.Load())})
	}
	return list
}

// InfoErrorStats returns the fields of the section "errorstats" of INFO.
func (s *Server) InfoErrorStats() []Field {
	m := &s.meter
	m.mu.Lock()
	defer m.mu.Unlock()
	var list []Field
	for _, kind := range slices.Sorted(maps.Keys(m.errors)) {
		list = append(list, Field{"errorstat_" + kind, fmt.Sprintf("count=%d", m.errors[kind])})
	}
	return list
}

// InfoLatencyStats returns the fields of INFO latencystats. Percentiles are rounded up to bucket bounds, so
// they may be nearly twice too high.
func (s *Server) InfoLatencyStats() []Field {
	var list []Field
	for _, c := range s.meter.used() {
		if c.calls.Load() > 0 {
			list = append(list, Field{"latency_percentiles_usec_" + c.name,
				fmt.Sprintf("p50=%.3f,p99=%.3f,p99.9=%.3f", c.percentile(0.5), c.percentile(0.99), c.percentile(0.999))})
		}
	}
	return list
}

// percentile returns the latency in microseconds at a quantile such as 0.99.
func (s *commandStats) percentile(part float64) float64 {
	total := int64(0)
	for i := range s.buckets {
		total += s.buckets[i].Load()
	}
	seen := int64(0)
	for i := range s.buckets {
		if seen += s.buckets[i].Load(); float64(seen) >= part*float64(total) {
			return float64(LatencyBucketBound(i)) / 1000
		}
	}
	return float64(LatencyBucketBound(latencyBuckets-1)) / 1000
}
