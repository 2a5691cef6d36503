package route

import (
	"slices"

	"phonond/fsm"
	"phonond/redisproto/command"
)

// Kind classifies calls by how a group executes them.
type Kind byte

// The kinds of calls.
const (
	Unbatched  Kind = iota // never batched with the calls of other clients
	Reads                  // reads, which need no log entry
	ClockReads             // reads that depend on the time, and so wait for the next log entry
	Writes                 // writes, which go into a log entry
)

// BatchKey returns the group and kind of calls. Calls of different clients with the same group and kind may
// share a request. A batch is answered as a whole, so only fast calls with short replies qualify; for others
// BatchKey returns "" and [Unbatched].
func (r *Router) BatchKey(calls []command.Call) (group string, kind Kind) {
	if slices.ContainsFunc(calls, r.Sessions.NeedsSubsession) {
		return "", Unbatched
	}
	table := r.cfg.Table.Load()
	for i := range calls {
		c := &calls[i]
		name, whole := "", false // whole is true if the group name owns all keys of c
		if r.mayShareRequest(c) {
			name, whole = r.owner(table, c)
		}
		k := kindOf(c)
		differs := i > 0 && (name != group || k != kind)
		if !whole || k == Unbatched || differs {
			return "", Unbatched
		}
		group, kind = name, k
	}
	return group, kind
}

// mayShareRequest reports whether c needs neither all groups nor the script interpreter.
func (r *Router) mayShareRequest(c *command.Call) bool {
	if c.Spec.Scatter == command.AllGroups {
		return false
	}
	return c.Spec.Scripting == command.NoScripting || r.runsBuiltin(c)
}

// runsBuiltin reports whether c runs a built-in lock script, or will be replaced by one, that need not be loaded into
// other groups first.
func (r *Router) runsBuiltin(c *command.Call) bool {
	if !c.Spec.RunsScript() || r.builtinFor(c) == nil && fsm.IsSpeculative(*c) {
		return false
	}
	return c.Spec.Scripting == command.RunSHA || r.scriptLoaded(c.Args[1])
}

// kindOf returns the kind of c.
func kindOf(c *command.Call) Kind {
	switch {
	case c.Spec.Has(command.Write):
		return Writes
	case !c.Spec.Has(command.Fast) && !quickReads[c.Spec.Name]:
		return Unbatched
	case c.Spec.Has(command.Clock):
		return ClockReads
	}
	return Reads
}

// quickReads are reads whose cost is proportional to the size of the reply. They can be batched, because the
// server moves clients with large replies off the event loop.
var quickReads = map[string]bool{
	"hgetall":  true,
	"hkeys":    true,
	"hvals":    true,
	"hmget":    true,
	"mget":     true,
	"smembers": true,
}
