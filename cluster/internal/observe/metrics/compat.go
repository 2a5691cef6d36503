package metrics

import "phonond/redisproto/feature"

// Up to 0.3.0: old nodes do not track the ages and failures of records.

// legacyUntrackedRecords reports whether those figures are unknown, and so must not be shown as zero.
func (s Source) legacyUntrackedRecords() bool { return !s.State.Supports(feature.Jobs) }
