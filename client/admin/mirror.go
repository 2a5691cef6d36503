package admin

import (
	"context"

	"phonond/client/internal/wire"
)

// MirrorStatus is a node's report on mirroring a group to its region's Redis, the target.
type MirrorStatus struct {
	Region string `json:"region"`
	Node   string `json:"node"`
	Group  string `json:"group"`
	Target string `json:"target"` // host:port of the target Redis
	Role   string `json:"role"`   // this node's role in the mirror: writer or standby
	// State is ok, resync, takeover, stale, unreachable, incomplete, full, refused or error; off if the node has no
	// mirror configured; or unknown if the node is unreachable, in which case only Region, Node and Error are
	// set.
	State      string `json:"state"`
	Writer     string `json:"writer"` // the node that writes to the target, as recorded in the target
	LagEntries uint64 `json:"lag_entries"`
	LagMs      int64  `json:"lag_ms"`
	Waiting    int    `json:"waiting"` // number of changed keys that are not copied yet
	Copied     uint64 `json:"copied"`
	Deleted    uint64 `json:"deleted"`
	Commands   uint64 `json:"commands"`
	Resyncs    uint64 `json:"resyncs"`
	Error      string `json:"error"`    // the last error
	ErrorMs    int64  `json:"error_ms"` // age of the last error; -1 if there was none
}

// MirrorComparison is the progress and result of comparing a region's Redis with a group.
type MirrorComparison struct {
	Region    string   `json:"region"`
	Node      string   `json:"node"`
	Group     string   `json:"group"`
	Running   bool     `json:"running"`
	Compared  uint64   `json:"compared"`
	Keys      uint64   `json:"keys"`
	Missing   uint64   `json:"missing"`   // keys that only the cluster has
	Extra     uint64   `json:"extra"`     // keys that only the target has
	Different uint64   `json:"different"` // keys with different values
	TTL       uint64   `json:"ttl"`       // keys with different times to live
	Examples  []string `json:"examples"`
	Error     string   `json:"error"` // why the comparison ended early
	TookMs    int64    `json:"took_ms"`
	// Uncovered counts the resources in use (REF.ACQUIRE) whose payload key the mirror's settings miss, other
	// than those excluded on purpose.
	Uncovered         uint64   `json:"uncovered"`
	UncoveredExamples []string `json:"uncovered_examples"` // examples of the keys counted in Uncovered, with advice
}

// Mirror returns the status of the mirrors by region, node and group. An empty region stands for all regions.
func (a Admin) Mirror(ctx context.Context, region string) ([]MirrorStatus, error) {
	return readAs[[]MirrorStatus](ctx, a.conn, mirrorArgs("STATUS", region)...)
}

// ResyncMirror starts a resync of a region's Redis: it compares all keys and sends them again. An empty region stands
// for all regions. A mirror in the state refused gives up the keys that only its Redis has if its region is named.
func (a Admin) ResyncMirror(ctx context.Context, region string) error {
	_, err := a.conn.Read(ctx, mirrorArgs("RESYNC", region)...) // RESYNC is idempotent, so it is retried like a read
	return err
}

// VerifyMirror starts to compare a region's Redis with the cluster key by key, unless a comparison is running. An empty
// region stands for all regions. [Admin.MirrorComparisons] returns the progress and the result.
func (a Admin) VerifyMirror(ctx context.Context, region string) error {
	_, err := a.conn.Read(ctx, mirrorArgs("VERIFY", region)...)
	return err
}

// MirrorComparisons returns the last comparison of a region's Redis with each group. An empty region stands for all
// regions.
func (a Admin) MirrorComparisons(ctx context.Context, region string) ([]MirrorComparison, error) {
	return readAs[[]MirrorComparison](ctx, a.conn, mirrorArgs("VERIFIED", region)...)
}

func mirrorArgs(action, region string) []any {
	return wire.WithOptional([]any{"PHONON.MIRROR", action}, region)
}
