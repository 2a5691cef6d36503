package fsm

import "phonond/fsm/internal/oldlevel"

// How commands read the feature level, so that stored entries replay with the meaning that they had. A predicate that
// calls hasLevel may pin the command, so it matters where it stands in a condition.

// hasLevel reports whether the log has reached a feature level. The level never falls, but a later entry may find a
// higher one. The leader puts no writes of scripts into the entry that raises it.
func (v *view) hasLevel(level int) bool {
	if v.untracked.level < level {
		v.pin()
	}
	return v.untracked.level >= level
}

// Up to 0.3.0: a Unix time is converted to the cluster clock. Both forms give the same replies until the wall time is
// corrected, so this pins nothing.
func (v *view) legacyRelativeDeadlines() bool { return v.untracked.level < oldlevel.Jobs }
