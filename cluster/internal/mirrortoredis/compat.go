package mirrortoredis

import "slices"

// Up to 0.2.1: nodes skip string keys named phonon_<UUID>, so the copies that they have stored are incomplete.

// legacySuffix changes the checksum of settings that select such keys, which causes a resync.
func (t *Target) legacySuffix() string {
	if slices.ContainsFunc(t.Include, mayMatchProcessKey) {
		return " uuid"
	}
	return ""
}

// legacySelection is [Target.selection] as those releases compute it.
func (t *Target) legacySelection(missingDBs []int) string { return t.checksum(missingDBs, "") }
