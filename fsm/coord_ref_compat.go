package fsm

import (
	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/feature"
)

// How stored entries replay on references. "Up to" names the last release whose entries need each piece.

// Up to 0.3.0: the fields of jobs have no meaning, and a client may have written fields with their names.
func (v *view) legacyNoJobs() bool { return !v.hasLevel(oldlevel.Jobs) }

// Up to 0.4.0: hash commands may change the fields of jobs.
func (v *view) legacyWritableJobFields() bool { return !v.hasLevel(oldlevel.Attempts) }

// Up to 0.4.0: an executor's SESSION.CLOSE does not count as a failed attempt.
func (v *view) legacyCloseIsNoAttempt() bool { return !v.hasLevel(oldlevel.Attempts) }

// Up to 0.4.0: a merge adds no timer to a node list that was full before it released its reference.
func (v *view) legacySkipsTimer() bool { return !v.hasLevel(oldlevel.Attempts) }

// Up to 0.4.0: [coalescingField] has no meaning.
func (v *view) legacyNoCoalescing() bool { return !v.hasLevel(oldlevel.Attempts) }

// Up to 0.5.0: REF.RETRY of an open generation panics if the node list is missing, and the digest covers that reply.
func (v *view) legacyRetryPanics(r resource) bool { return v.find(r.nodelist()) == nil }

// Up to 0.7.0: a job records neither when its last attempt failed, nor in which session.
func (v *view) legacyUndatedErrors() bool { return !v.hasLevel(feature.Bindings) }
