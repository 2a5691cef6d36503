package fsm

import "slices"

// Stored snapshots have any of these versions. A snapshot is written in the lowest one that can represent the state,
// because releases up to 0.7.0 reject any other.

// The snapshot formats, and what each adds to the one before.
const (
	snapshotBase      = 1
	snapshotMigration = 2 // the migration, and streams
	snapshotChunks    = 3 // partial requests and read-everywhere prefixes
	snapshotReceipts  = 4 // receipts, draining sessions, the guard flag and the in-place restore
	snapshotLevel     = 5 // the feature level
	snapshotAttempts  = 6 // migration attempts and watched keys
	snapshotOwners    = 7 // the users of sessions
	snapshotGuarded   = 8 // the types of records that sqlguard has stored, and the progress of its tables
	snapshotRecovered = 9 // the point of the last recovery, and the last entry with events
)

// legacyOmits reports whether a version lacks the fields that the version since has added.
func legacyOmits(version, since byte) bool { return version < since }

// legacySnapshotVersion returns the lowest format version that can represent the state.
func (m *machine) legacySnapshotVersion() byte {
	if m.recoveredFrom != (RecoveryPoint{}) || m.lastEventIndex != 0 {
		return snapshotRecovered
	}
	if len(m.guardedTypes)+len(m.seenTables) > 0 {
		return snapshotGuarded
	}
	if m.hasSessionUsers() {
		return snapshotOwners
	}
	s := m.migration
	hasAttempts := s != nil && (s.recovered() || len(s.attempts) > 0)
	if hasAttempts || !m.watches.empty() {
		return snapshotAttempts
	}
	if m.level != 0 {
		return snapshotLevel
	}
	if !m.receipts.empty() || m.draining.Len() > 0 || m.everywhere.guarded || m.restoring != nil {
		return snapshotReceipts
	}
	if len(m.partialRequests)+len(m.everywhere.prefixes) > 0 {
		return snapshotChunks
	}
	if m.migration != nil || slices.ContainsFunc(m.ks[:], func(d database) bool { return d.streams > 0 }) {
		return snapshotMigration
	}
	return snapshotBase
}

// hasSessionUsers reports whether any session records its user.
func (m *machine) hasSessionUsers() (found bool) {
	m.sessions.Each(func(_ string, s sessionState) bool {
		found = s.user != ""
		return !found
	})
	return found
}
