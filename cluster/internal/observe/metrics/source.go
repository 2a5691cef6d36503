package metrics

import (
	"context"
	"time"

	"phonond/cluster/internal/control/clocksync"
	"phonond/cluster/internal/control/health"
	"phonond/cluster/internal/control/metadata"
	"phonond/cluster/internal/group"
	"phonond/cluster/internal/late"
	"phonond/cluster/internal/mirrortoredis"
	"phonond/cluster/internal/peer/transport"
	"phonond/cluster/status"
	"phonond/redisproto"
)

// Source holds the parts of a node that a scrape reads, which may happen before the node is running. Only Probes and
// Locks may block on other nodes, and only briefly.
type Source struct {
	Node, Region, Version string

	Ctx          context.Context // canceled when the node stops
	Server       *late.Value[*redisproto.Server]
	State        *metadata.State
	Groups       group.Local
	Gate         health.Gate
	Fencing      *FencingRejects
	Probes       Probes
	Links        Links
	Mirror       Mirror
	Disk         Disk
	Memory       Memory
	Certificates Certificates
	Clocks       Clocks
	Locks        Locks
	LocalReads   LocalReads
	Broker       Broker
	DroppedLogs  func() int64 // may be nil
}

func (s Source) restoring() bool {
	state := s.State.Load()
	return state != nil && metadata.Restoring(state.Settings)
}

// Mirror reports the progress of the mirror to Redis, by group. The list is empty without a mirror.
type Mirror interface {
	MirrorStatus() []mirrortoredis.Status
}

// Probes are the serving and readiness probes of [health.Probes].
type Probes interface {
	Serving(ctx context.Context, group string) error
	Ready(ctx context.Context, group string) error
}

// Links reports the direct connections to other nodes that have failed.
type Links interface {
	FailedLinks() []transport.FailedLink
}

// Disk monitors the data directory. Its free space is known only if it is enabled.
type Disk interface {
	Space() status.Space
	Enabled() bool
}

// Memory compares the heap with max_memory.
type Memory interface {
	Usage() (used, limit int64)
	Full() bool
}

// Certificates reports when the node's certificates expire, by use.
type Certificates interface {
	Expiry() map[string]time.Time
}

// Clocks compares the nodes' wall clocks.
type Clocks interface {
	Comparison() *clocksync.Comparison
}

// Locks finds deadlocks. ok is false if another node reports them, or a group does not respond.
type Locks interface {
	CountDeadlocks(ctx context.Context) (count int, ok bool)
}

// LocalReads counts the reads that local replicas have served: with bounded staleness, and linearizably.
type LocalReads interface {
	Answered() (calls int64, ages time.Duration)
	AnsweredLatest() int64
}

// Broker counts the Pub/Sub messages and keyspace events that were not delivered.
type Broker interface {
	MessagesLost() int64
	EventsDropped() int64
}
