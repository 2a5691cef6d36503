package fsm

import (
	"phonond/fsm/internal/object"
	"phonond/redisproto/feature"
)

// What old nodes and stored data (their logs) need of Redis's commands.

// Up to 0.1.0: nodes cannot RESTORE a stream.
func restoreLevel(args [][]byte) int {
	if len(args) >= 4 && object.IsStreamDump(args[3]) {
		return feature.Members
	}
	return 0
}

// Up to 0.4.0: the option IFNE is a syntax error.
func (o *setOptions) legacyUnknown(v *view) bool { return o.ifne && !v.hasLevel(feature.Attempts) }

// Up to 0.4.0: OBJECT IDLETIME replies 0.
func (v *view) legacyIdleTime() bool { return !v.hasLevel(feature.Attempts) }

const legacyIdleTimeHelp = "    Return 0: accesses are not recorded."

// Up to 0.4.0: AGGREGATE SUM does not override an earlier MIN or MAX.
func (s typeView) LegacyIgnoresSum() bool { return !s.v.hasLevel(feature.Attempts) }
