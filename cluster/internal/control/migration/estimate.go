package migration

import (
	"context"
	"maps"
	"time"

	"phonond/cluster/internal/peer/rpc"
	"phonond/cluster/internal/tasks"
)

// estimate is how much a group's leader has left to migrate, and how fast that goes.
type estimate struct {
	Move  uint64
	Bytes int64
	Rate  int64 // bytes per second; 0 if unknown
}

// Remaining is the estimated rest of a migration. It is zero if unknown.
type Remaining struct {
	Bytes   int64
	Rate    int64 // bytes per second
	Seconds int64
}

// estimateTimeout is how long Remaining waits for a leader's estimate.
const estimateTimeout = 500 * time.Millisecond

// Remaining asks the leaders of the given source groups for their estimates.
func (m *Migrator) Remaining(move uint64, groups []string) (sum Remaining) {
	ctx, cancel := context.WithTimeout(m.Tasks.Ctx, estimateTimeout)
	defer cancel()
	nodes := m.Peers.Nodes()
	answers := tasks.Race(nodes, func(node string) nodeActivity {
		a, _ := rpc.CallJSON[nodeActivity](ctx, m.Peers, node, "move-activity", nil)
		return a
	})
	// Read only as many replies as it takes to cover all groups, so that a silent node that leads none causes no delay.
	found := map[string]estimate{}
	for waiting := len(nodes); len(groups) > 0; {
		e, ok := found[groups[0]]
		switch {
		case ok && e.Move == move && e.Rate > 0:
			sum.Bytes += e.Bytes
			sum.Rate += e.Rate
			sum.Seconds = max(sum.Seconds, e.Bytes/e.Rate+1)
			groups = groups[1:]
		case waiting == 0:
			return Remaining{}
		default:
			waiting--
			maps.Copy(found, (<-answers).Estimates)
		}
	}
	return sum
}

// ratePeriod is how long a migration's speed is averaged over, at least. The most is twice that.
const ratePeriod = 5 * time.Second

// rateMeter measures a migration's recent speed, between the ends of chunks. The speed is taken from the sample older
// to latest. Once per ratePeriod, newer replaces older, so that the interval moves on without becoming short.
type rateMeter struct {
	older, newer, latest rateSample
	limit                int64 // the rate limit under which the samples were taken
}

type rateSample struct {
	at    time.Time
	bytes int64 // migrated until then
}

func (r *rateMeter) add(bytes int64) {
	r.latest = rateSample{at: time.Now(), bytes: r.latest.bytes + bytes}
	if r.latest.at.Sub(r.newer.at) >= ratePeriod {
		r.older = r.newer
		r.newer = r.latest
	}
}

// rate returns the speed in bytes per second, or 0 if it is unknown. It starts over when the limit changes.
func (r *rateMeter) rate(limit int64) int64 {
	if limit != r.limit || r.older.at.IsZero() {
		start := rateSample{at: time.Now()}
		*r = rateMeter{older: start, newer: start, latest: start, limit: limit}
	}
	took := r.latest.at.Sub(r.older.at)
	if took <= 0 {
		return 0
	}
	rate := int64(float64(r.latest.bytes-r.older.bytes) / took.Seconds())
	if limit > 0 {
		return min(rate, limit)
	}
	return rate
}
