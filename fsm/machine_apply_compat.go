package fsm

import (
	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/feature"
)

// How the requests of stored entries are executed. "Up to" names the last release whose entries need each piece. Those
// of 0.7.0 include the entries that any release logs at level 9, beside its replicas.

// Up to 0.3.0: the digest and the limits on replies cover the whole text of an error, in the words of that release.
func (m *machine) legacyHashesErrorTexts() bool { return m.level < oldlevel.Jobs }

// Up to 0.3.0: the replies to writes have no limit.
func (m *machine) legacyUnlimitedReplies() bool { return m.level < oldlevel.Jobs }

// Up to 0.4.0: a transaction goes on to its first write although the reply to a read was dropped.
func (m *machine) legacyWritesAfterDroppedReply() bool { return m.level < oldlevel.Attempts }

// Up to 0.7.0: no call is postponed or aborted for its memory.
func (m *machine) legacyPostponesNothing() bool { return m.level < feature.Allowances }

// Up to 0.7.0: a group does not remember the state from which it was recovered.
func (m *machine) legacyForgetsRecoveryPoint() bool { return m.level < feature.RecoveryPoints }

// Up to 0.7.0: a snapshot does not say whether the entries before it had events.
func (m *machine) legacyForgetsEvents() bool { return m.level < feature.EventIndexes }

// Up to 0.7.0: the digest covers all of a long string, after every change to its key.
func (m *machine) legacyHashesWholeStrings() bool { return m.level < feature.Allowances }

// Up to 0.7.0: a command may make any number of lookups.
func (v *view) legacyUnlimitedLookups() bool { return !v.hasLevel(feature.Allowances) }

// Up to 0.7.0: an in-place restore rejects a SORT only for the keys that it names, and not for those of its patterns.
func (m *machine) legacyUnfencedPatterns() bool { return m.level < feature.Patterns }
