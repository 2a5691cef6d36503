package groupapi

import (
	"errors"
	"fmt"

	"phonond/cluster/status"
)

// Request errors. Where a comment says that the request was not applied, that is guaranteed.
var (
	// ErrNotLeader is returned when the replica is not the leader, or lost the leadership before the request
	// reached the log. The request was not applied, except that an entry in flight may still serve a blocking
	// call.
	ErrNotLeader = errors.New("not the leader")
	// ErrUncertain is returned when the leadership was lost after the request reached the log. The next leader
	// may or may not apply it. Retrying with the same request ID is safe and reveals the outcome.
	ErrUncertain = errors.New("leadership lost; outcome unknown")
	// ErrBusy is returned when the leader holds too many requests, or the request's proposer has too many
	// unacknowledged ones. The request was not applied.
	ErrBusy = errors.New("too many pending requests")
	// ErrUnknownProposer is returned when the request's proposer ID is not registered with the group: see
	// [oplog.Request]. This attempt was not applied.
	ErrUnknownProposer = errors.New("proposer is not registered with the group")
	// ErrConflict is returned when a key that the request read has changed since. The request was not applied.
	ErrConflict = errors.New("a key in the read set has changed")
	// ErrCancelled is returned for a blocking call that ended without being served. The call has not consumed
	// anything and never will.
	ErrCancelled = errors.New("wait cancelled")
	// ErrNoMemory is returned for a request that may grow the state while the leader or another replica is at its
	// memory limit. The request was not applied.
	ErrNoMemory = errors.New("the memory is full")
	// ErrNoSpace is wrapped by [NoSpaceError]. The request was not applied.
	ErrNoSpace = errors.New("no space on disk")
	// ErrStopped is returned when the group is stopped. Whether the request was applied is unknown.
	ErrStopped = errors.New("group is stopped")
)

// NoSpaceError is returned for a request that was rejected because disks are low on space or full.
type NoSpaceError struct {
	Level status.SpaceLevel
	Where string // the nodes whose disks are low or full, each with its free space
}

func (e *NoSpaceError) Error() string {
	return fmt.Sprintf("%v: %s on %s", ErrNoSpace, e.Level, e.Where)
}

func (e *NoSpaceError) Unwrap() error { return ErrNoSpace }
