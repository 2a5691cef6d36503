package lockquery

import "phonond/redisproto/feature"

// legacyRanksAllLocks reports whether a leader may be unable to rank only some locks.
//
// Up to 0.7.0: nodes lack FOREMOST.AMONG.
func (c *Commands) legacyRanksAllLocks() bool { return !c.State.Supports(feature.OwnLocks) }
