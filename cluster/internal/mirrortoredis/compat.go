package mirrortoredis

import "slices"

// Up to 0.2.1: stored cursors stand for copies that lack the string keys named phonon_<UUID>.

// legacySuffix changes the checksum of settings that select such keys, which causes a resync.
func (t *Target) legacySuffix() string {
	if slices.ContainsFunc(t.Include, mayMatchProcessKey) {
		return " uuid"
	}
	return ""
}

// legacySelection is [Target.selection] as such a cursor has it.
func (t *Target) legacySelection(missingDBs []int) string { return t.checksum(missingDBs, "") }
