package storage

import "fmt"

// Level says how much room a disk has, and so which requests a group accepts.
type Level uint8

// The levels, from best to worst.
const (
	SpaceOK Level = iota
	// SpaceLow: requests that may make the state grow are refused. Deletions, renewals of locks,
	// expiry and reads work.
	SpaceLow
	// SpaceFull: all writes are refused, reads work, and the cluster clock stands still. The node
	// writes only its votes, and entries that begin a term or change the group's members.
	SpaceFull
)

func (l Level) String() string {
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
	Level Level
	Free  uint64 // bytes that any process may still write
	Room  uint64 // bytes that may be written before the level is SpaceFull
	Slow  bool   // writes take so long that no group should depend on this disk

	Headroom uint64 `json:",omitempty"` // bytes that may be written before the level is SpaceLow; 0 if unknown
}

// Describe describes the space to people.
func (s Space) Describe() string { return fmt.Sprintf("%s, %d MiB free", s.Level, s.Free>>20) }

// UnlimitedSpace is the space of a replica without a Config.Space.
func UnlimitedSpace() Space { return Space{Free: 1 << 62, Room: 1 << 62} }
