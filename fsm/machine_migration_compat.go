package fsm

import (
	"slices"

	"phonond/fsm/internal/oldlevel"
	"phonond/redisproto/command"
	"phonond/redisproto/feature"
)

// How stored entries replay on migrations. "Up to" names the last release whose entries need each piece. Those of 0.7.0
// include the entries that any release logs at level 9, beside its replicas.

// Up to 0.4.0: all attempts are [Attempt.unnamed], so [migration.receiving] cannot tell, and reports false.

// Up to 0.4.0: an expiring grant or timer changes the version of a key in transit.
func (m *machine) legacyVersionsInTransit() bool { return m.level < oldlevel.Attempts }

// Up to 0.7.0: replicas ignore the migration number of a SORT with patterns.

// legacyTrustPatterns returns logged calls as those replicas check them: as if each such SORT had the latest number.
// Reads and scripts do not need that, because only one replica executes them.
func (m *machine) legacyTrustPatterns(calls []command.Call) []command.Call {
	sorts := func(c command.Call) bool {
		cmd := m.table.lookup(c.Args)
		return cmd.Patterns != nil && cmd.Scatter != command.AllGroups
	}
	if m.level >= feature.Patterns || m.migration == nil || !slices.ContainsFunc(calls, sorts) {
		return calls
	}
	calls = slices.Clone(calls)
	for i, c := range calls {
		if sorts(c) {
			calls[i] = c.RoutedAfter(m.migration.number)
		}
	}
	return calls
}
