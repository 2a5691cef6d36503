package fsm

import "phonond/fsm/internal/oldlevel"

// How Redis's commands replay in stored entries. "Up to" names the last release whose entries need each piece.

// Up to 0.4.0: the option IFNE is a syntax error.
func (o *setOptions) legacyUnknown(v *view) bool { return o.ifne && !v.hasLevel(oldlevel.Attempts) }

// Up to 0.4.0: OBJECT IDLETIME replies 0.
func (v *view) legacyIdleTime() bool { return !v.hasLevel(oldlevel.Attempts) }

const legacyIdleTimeHelp = "    Return 0: accesses are not recorded."

// Up to 0.4.0: AGGREGATE SUM does not override an earlier MIN or MAX.
func (s typeView) LegacyIgnoresSum() bool { return !s.v.hasLevel(oldlevel.Attempts) }
