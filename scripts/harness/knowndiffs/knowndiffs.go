// Package knowndiffs lists every known difference between phonond and Redis 7.0, with its reason. The comparison
// in scripts/lab/compat/commands accepts these differences and no others, and docs/reference/commands.md is generated
// from the list. The package imports only redisproto/resp.
package knowndiffs

import (
	"slices"

	"phonond/redisproto/resp"
)

// Case is one command with its two replies.
type Case struct {
	Args      []string
	Want, Got resp.Value // the replies of Redis and of phonond
}

// Difference is one kind of difference.
type Difference struct {
	Commands []string // command names as in the command specs, such as "client|list"
	What     string   // the difference, as a sentence for the docs
	Why      string   // the reason, as a sentence for the docs
	// Is reports whether this known difference fully explains why the two replies in c are unequal. It is nil
	// for differences that the differential test never triggers.
	Is func(c Case) bool
}

// Find returns the listed difference that explains a case of a command, or nil.
func Find(name string, c Case) *Difference {
	for i := range Table {
		d := &Table[i]
		if d.Is != nil && slices.Contains(d.Commands, name) && d.Is(c) {
			return d
		}
	}
	return nil
}
