package status

import "fmt"

// SpaceLevel classifies a disk's free space, which determines the requests that a group accepts.
type SpaceLevel uint8

// The levels, from best to worst.
const (
	SpaceOK SpaceLevel = iota
	// SpaceLow: requests that may grow the state are rejected. Deletions, lock renewals, expiry and reads still
	// work.
	SpaceLow
	// SpaceFull: all writes are rejected and the cluster clock stops, but reads still work. The node writes
	// only votes, and entries that start a term or change the membership.
	SpaceFull
)

func (l SpaceLevel) String() string {
	switch l {
	case SpaceOK:
		return "ok"
	case SpaceLow:
		return "low"
	}
	return "full"
}

// Space is the free space of the disk that a node's replicas are on.
type Space struct {
	Level SpaceLevel
	Free  uint64 // bytes that any process may still write
	Room  uint64 // bytes that may be written before the level is SpaceFull
	Slow  bool   // writes are so slow that no group should depend on this disk

	Headroom uint64 `json:",omitempty"` // bytes that may be written before the level is SpaceLow; 0 if unknown
}

// Describe formats the space for operators.
func (s Space) Describe() string { return fmt.Sprintf("%s, %d MiB free", s.Level, s.Free>>20) }
