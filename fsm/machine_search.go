package fsm

import (
	"slices"

	"phonond/redisproto/command"
)

// A search is a command such as KEYS or HSCAN, which may examine millions of names for a short reply. Searches run
// outside the log, except in a transaction. There they delay all writes on every replica, so they have a limit.

const (
	// maxExamined is how much the searches of a transaction may examine before its later ones are dropped, and those of
	// an entry before its later transactions with searches are postponed. It is about 800,000 short names.
	maxExamined = 64 << 20
	// nameCost is what a name counts in addition to its length.
	nameCost = 64
)

// examine accounts for a name that a search looks at.
func (v *view) examine(name string) {
	if m, cost := v.meter, nameCost+int64(len(name)); m != nil {
		m.examined += cost
		if !m.reading.spend(cost) {
			panic(overLimit{})
		}
	}
}

// searchedEnough reports whether the entry's searches have exceeded their limit since they had examined start.
func (a *applying) searchedEnough(start int64) bool {
	return !a.legacyPostponesNothing() && a.examined-start > maxExamined
}

func (m *machine) hasSearch(calls []command.Call) bool {
	return slices.ContainsFunc(calls, func(c command.Call) bool { return m.table.lookup(c.Args).Globs })
}
