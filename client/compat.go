// Up to 0.6.0, clients: programs find the administration API under these names.

package client

import (
	"context"

	"phonond/client/admin"
)

// Deprecated: Use the constants of the same names in package [admin].
const (
	AllRecords           = admin.AllRecords
	Databases            = admin.Databases
	DefaultRecordCount   = admin.DefaultRecordCount
	LongestHeld          = admin.LongestHeld
	LongestWaited        = admin.LongestWaited
	MostWanted           = admin.MostWanted
	RecordBackoff        = admin.RecordBackoff
	RecordDead           = admin.RecordDead
	RecordExecuting      = admin.RecordExecuting
	RecordOpen           = admin.RecordOpen
	RecordQueued         = admin.RecordQueued
	RecordReady          = admin.RecordReady
	RecordTypeAggregator = admin.RecordTypeAggregator
)

// Deprecated: Use the errors of the same names in package [admin].
var (
	ErrNoRecordSupport = admin.ErrNoRecordSupport
	ErrSelectDenied    = admin.ErrSelectDenied
)

// Deprecated: Use [admin.CompareRecords].
func CompareRecords(x, y admin.RecordInfo) int { return admin.CompareRecords(x, y) }

// Deprecated: Use [admin.InAllDatabases].
func InAllDatabases[T any](ctx context.Context, a admin.Admin, list func(admin.Admin) ([]T, error)) ([]T, error) {
	return admin.InAllDatabases(ctx, a, list)
}

// Deprecated: Use the type of the same name in package [admin].
type (
	Admin            = admin.Admin
	AggregatorInfo   = admin.AggregatorInfo
	Audit            = admin.Audit
	BlockedWait      = admin.BlockedWait
	Clocks           = admin.Clocks
	CompletionInfo   = admin.CompletionInfo
	DatabaseStats    = admin.DatabaseStats
	Deadlock         = admin.Deadlock
	Digest           = admin.Digest
	Event            = admin.Event
	FailedLink       = admin.FailedLink
	Group            = admin.Group
	GroupHealth      = admin.GroupHealth
	GroupTime        = admin.GroupTime
	HeldReference    = admin.HeldReference
	Holder           = admin.Holder
	InLine           = admin.InLine
	LockFilter       = admin.LockFilter
	LockInfo         = admin.LockInfo
	Measure          = admin.Measure
	Member           = admin.Member
	MirrorComparison = admin.MirrorComparison
	MirrorStatus     = admin.MirrorStatus
	NeededNode       = admin.NeededNode
	NodeClock        = admin.NodeClock
	NodeHistory      = admin.NodeHistory
	NodeState        = admin.NodeState
	Place            = admin.Place
	Places           = admin.Places
	RecordFilter     = admin.RecordFilter
	RecordInfo       = admin.RecordInfo
	ReferenceHolder  = admin.ReferenceHolder
	ReferenceInfo    = admin.ReferenceInfo
	Region           = admin.Region
	Remains          = admin.Remains
	Remnant          = admin.Remnant
	Replica          = admin.Replica
	ReplicaHealth    = admin.ReplicaHealth
	Resource         = admin.Resource
	SessionInfo      = admin.SessionInfo
	Stats            = admin.Stats
	Status           = admin.Status
	TimeChange       = admin.TimeChange
	TopQuery         = admin.TopQuery
	UnreadyNode      = admin.UnreadyNode
	Upgrade          = admin.Upgrade
)
