package stats

import (
	"cmp"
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

// Meter counts and times each command. Times include forwarding to other nodes.
type Meter struct {
	totals   *Counters
	commands map[*command.Spec]*commandStats // read-only after NewMeter

	mu     sync.Mutex
	errors map[string]int64 // number of error replies by prefix
}

// commandStats holds the counters of one command.
type commandStats struct {
	calls, nanos, rejected, failed atomic.Int64

	buckets [latencyBuckets]atomic.Int64 // latency histogram: number of calls per bucket
}

// NewMeter returns a meter for the given commands, which also adds to totals.
func NewMeter(totals *Counters, specs []*command.Spec) *Meter {
	m := &Meter{totals: totals, commands: map[*command.Spec]*commandStats{}, errors: map[string]int64{}}
	for _, spec := range specs {
		m.commands[spec] = &commandStats{}
	}
	return m
}

// Record counts a call, and reports whether its reply shows that it was executed.
func (m *Meter) Record(spec *command.Spec, args [][]byte, reply *resp.Value, took time.Duration) (executed bool) {
	s := m.commands[spec]
	switch {
	case s == nil: // the command is not in the table
		return false
	case reply.IsError() && isRejection(reply.Str):
		m.Reject(spec, reply.Str)
		return false
	case reply.IsError():
		s.failed.Add(1)
		m.countError(reply.Str)
		// Match by prefix, since script errors append the position.
		if strings.HasPrefix(reply.Str, resp.ErrStringTooLong.Str) {
			m.totals.ValueLimit.Add(1)
		}
	case spec.Has(command.ReadOnly) && spec.HasKeys():
		m.lookup(spec, args, reply)
	}
	s.calls.Add(1)
	s.nanos.Add(int64(took))
	s.buckets[bucketOf(took)].Add(1)
	return true
}

// Reject counts a call that got an error instead of being executed. spec is nil for an unknown command.
func (m *Meter) Reject(spec *command.Spec, errText string) {
	if spec != nil {
		m.commands[spec].rejected.Add(1)
	}
	m.countError(errText)
}

// rejectionPrefixes are the error prefixes that mean that a command was not executed.
var rejectionPrefixes = []string{"NOAUTH ", "OOM ", "MISCONF ", "LOADING ", "CLUSTERDOWN ", "CROSSSLOT "}

func isRejection(errText string) bool {
	return slices.ContainsFunc(rejectionPrefixes, func(prefix string) bool {
		return strings.HasPrefix(errText, prefix)
	})
}

// countError counts an error reply by its prefix. A script's error can start with any word, such as a key, and users
// without permission for it read the counts. So only a word in the form of an error code is a prefix.
func (m *Meter) countError(errText string) {
	m.totals.ErrorReplies.Add(1)
	kind, _, _ := strings.Cut(errText, " ")
	if kind == "" || len(kind) > maxErrorPrefix || strings.Trim(kind, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_") != "" {
		kind = "ERR"
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, known := m.errors[kind]; known || len(m.errors) < maxErrorKinds {
		m.errors[strings.Clone(kind)]++ // a substring would keep the whole reply alive
	}
}

// lookup counts keyspace hits and misses. It infers them from the reply, so unlike in Redis a missing hash
// field is a miss, too.
func (m *Meter) lookup(spec *command.Spec, args [][]byte, reply *resp.Value) {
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
	m.totals.KeyspaceHits.Add(found)
	m.totals.KeyspaceMisses.Add(asked - found)
}

func nothingFound(reply *resp.Value) bool {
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

// Reset sets all counters to 0, the totals too.
func (m *Meter) Reset() {
	for _, s := range m.commands {
		for _, n := range []*atomic.Int64{&s.calls, &s.nanos, &s.rejected, &s.failed} {
			n.Store(0)
		}
		for i := range s.buckets {
			s.buckets[i].Store(0)
		}
	}
	m.totals.reset()
	m.mu.Lock()
	clear(m.errors)
	m.mu.Unlock()
}

// KeyCommands returns how many commands on keys this node's clients have run.
func (m *Meter) KeyCommands() (n int64) {
	for spec, s := range m.commands {
		if spec.HasKeys() {
			n += s.calls.Load()
		}
	}
	return n
}

// CommandCounts has the counters of a command since the start, or since [Meter.Reset].
type CommandCounts struct {
	Name                    string
	Calls, Rejected, Failed int64 // Calls include those that failed, but not those that were rejected
	Took                    time.Duration
	Buckets                 [latencyBuckets]int64 // the number of calls by latency; see [BucketBound]
}

// LatencyHistogram returns the number of calls in each latency bucket; see [BucketBound]. It excludes
// operator commands that fan out to all nodes or groups, whose latency is that of the farthest region.
func (m *Meter) LatencyHistogram() []int64 {
	counts := make([]int64, latencyBuckets)
	for spec, c := range m.commands {
		if spec.Group == "cluster" || spec.Scatter == command.AllGroups || spec.Has(command.NeedsEveryKey) {
			continue
		}
		for i := range c.buckets {
			counts[i] += c.buckets[i].Load()
		}
	}
	return counts
}

// Commands returns the counters of all commands that were executed or rejected, sorted by name.
func (m *Meter) Commands() (list []CommandCounts) {
	for spec, s := range m.commands {
		c := CommandCounts{Name: spec.Name, Calls: s.calls.Load(), Rejected: s.rejected.Load(), Failed: s.failed.Load()}
		if c.Calls+c.Rejected == 0 {
			continue
		}
		c.Took = time.Duration(s.nanos.Load())
		for i := range s.buckets {
			c.Buckets[i] = s.buckets[i].Load()
		}
		list = append(list, c)
	}
	slices.SortFunc(list, func(a, b CommandCounts) int { return cmp.Compare(a.Name, b.Name) })
	return list
}

// Errors returns the number of error replies by prefix.
func (m *Meter) Errors() map[string]int64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.errors)
}

// latencyBuckets is the number of histogram buckets. The first bound is 1024 ns, each further one doubles, and
// the last bucket is unbounded.
const latencyBuckets = 36

// bucketOf returns the first bucket whose bound, 1024<<i ns, is at least took. Subtracting 1 makes the bound inclusive.
func bucketOf(took time.Duration) int {
	if took <= 0 {
		return 0
	}
	return min(bits.Len64(uint64(took-1)>>10), latencyBuckets-1)
}

// BucketBound returns the upper bound of bucket i of [Meter.LatencyHistogram].
func BucketBound(i int) time.Duration { return 1024 << i }

// [CoarseBounds] uses every other histogram bucket bound from firstBound (33 µs) to lastBound (34 s).
const (
	firstBound = 5
	lastBound  = 25
)

// CoarseBounds returns the upper bounds of the buckets of [CommandCounts.Coarse].
func CoarseBounds() []time.Duration {
	var list []time.Duration
	for i := firstBound; i <= lastBound; i += 2 {
		list = append(list, BucketBound(i))
	}
	return list
}

// Coarse returns the number of calls in each bucket of [CoarseBounds], followed by the number of longer calls.
func (c *CommandCounts) Coarse() []int64 {
	counts := make([]int64, (lastBound-firstBound)/2+2)
	for i, n := range c.Buckets {
		// The buckets up to firstBound form the first coarse one, and each further pair forms the next.
		counts[min((max(i-firstBound, 0)+1)/2, len(counts)-1)] += n
	}
	return counts
}

// Percentile returns the latency in microseconds at a quantile such as 0.99, rounded up to a bucket's bound.
func (c *CommandCounts) Percentile(part float64) float64 {
	var total, seen int64
	for _, n := range c.Buckets {
		total += n
	}
	i := slices.IndexFunc(c.Buckets[:], func(n int64) bool {
		seen += n
		return float64(seen) >= part*float64(total)
	})
	return float64(BucketBound(i)) / 1000
}
