package route

import (
	"strings"

	"phonond/redisproto/command"
)

// Kind says how a group executes calls.
type Kind byte

// The kinds of calls.
const (
	Unbatched  Kind = iota // in a request without the calls of other clients
	Reads                  // without a log entry
	ClockReads             // with the next log entry: they depend on the time
	Writes                 // in a log entry
)

// BatchKey returns which calls of other clients may be executed in one request with these: those of the same group and
// kind. They all get their replies at the same time, so each has to be quick, and its reply short. For other calls, Together
// returns "" and [Unbatched].
func (r *Router) BatchKey(calls []command.Call) (group string, kind Kind) {
	if !r.Sessions.Ready(calls) {
		return "", Unbatched
	}
	if known := r.withBuiltins(calls); known != nil {
		calls = known
	}
	table := r.cfg.Table()
	for i := range calls {
		c := &calls[i]
		name, whole := "", false
		if c.Spec.Scatter != command.AllGroups && c.Spec.Scripting == command.NoScripting {
			name, whole = r.owner(table, c)
		}
		k := r.kindOf(c, name)
		if !whole || k == Unbatched || i > 0 && (name != group || k != kind) {
			return "", Unbatched
		}
		group, kind = name, k
	}
	return group, kind
}

// kindOf returns the kind of a call for a group.
func (r *Router) kindOf(c *command.Call, group string) Kind {
	switch {
	case c.Spec.Has(command.Write):
		// The replies of a request have to fit into an answer. If another node leads the group, a reply with what clients have
		// stored could be dropped after the data were deleted.
		if g := r.peers.Groups()[group]; returnsData(c) && (g == nil || !g.IsLeader()) {
			return Unbatched
		}
		return Writes
	case !c.Spec.Has(command.Fast) && !quickReads[c.Spec.Name]:
		return Unbatched
	case c.Spec.Has(command.Clock):
		return ClockReads
	}
	return Reads
}

// quickReads are reads whose time grows with the length of the reply. The server gives clients that get long replies
// goroutines of their own.
var quickReads = map[string]bool{"hgetall": true, "hkeys": true, "hvals": true, "hmget": true, "mget": true, "smembers": true}

// writesWithData are the other writes that return data.
var writesWithData = map[string]bool{"getset": true, "getex": true, "xclaim": true, "xautoclaim": true}

// returnsData reports whether the reply to a write has data that clients have stored, rather than a number.
func returnsData(c *command.Call) bool {
	access := c.Spec.Access
	if c.Spec.AccessBy != nil {
		access = c.Spec.AccessBy(c.Args)
	}
	return strings.Contains(access, "access") || writesWithData[c.Spec.Name]
}
