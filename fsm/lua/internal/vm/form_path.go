package vm

import (
	"maps"
	"strings"
)

// step is a node of a normal form. A command continues at next. A condition continues at next if true and at no
// if false. A return has neither.
type step struct {
	what     string
	next, no *step
}

func (s *step) String() string {
	switch {
	case s.no != nil:
		return "if " + s.what + " {" + s.next.String() + "} else {" + s.no.String() + "}"
	case s.next != nil:
		return s.what + "; " + s.next.String()
	}
	return s.what
}

// path is the symbolic state at one point of one execution path. Clone it before modifying it.
type path struct {
	vars    map[*variable]string // symbolic value of each variable
	decided map[string]bool      // outcomes of conditions on this path
	from    map[string]string    // for each command result, the command and key that produced it
	there   map[string]bool      // keys that certainly exist
}

func (p *path) clone() *path {
	return &path{
		vars:    copied(p.vars),
		decided: copied(p.decided),
		from:    copied(p.from),
		there:   copied(p.there),
	}
}

func copied[K comparable, V any](m map[K]V) map[K]V {
	if m == nil {
		return map[K]V{}
	}
	return maps.Clone(m)
}

// Symbolic values are strings: a constant, KEYS[1], ARGV[1], a sum, or the result of a command. %1 is the
// result of the first command on the path.

func isResult(v string) bool { return v[0] == '%' }

// isText reports whether a symbolic value is a string. ARGV[n] and KEYS[n] count, although they may be nil.
func isText(v string) bool { return v[0] == '"' || v[0] == 'K' || v[0] == 'A' }

// truth returns the truth value of v, and whether it is known on this path.
func (p *path) truth(v string) (truth, known bool) {
	switch {
	case v == "nil", v == "false":
		return false, true
	case isResult(v):
		switch command, _, _ := strings.Cut(p.from[v], " "); command {
		case "del", "exists", "expire", "pexpire", "pttl", "setnx", "ttl": // integer replies are true in Lua
			return true, true
		}
	case !isText(v) || v[0] == '"':
		return true, true
	}
	truth, known = p.decided[v]
	return truth, known
}
