package mirrortoredis

import (
	"encoding/json"
	"slices"
	"strings"

	"phonond/redisproto/command"
	"phonond/redisproto/glob"
)

// scope is the part of a target that a mirror owns: the keys under its prefix that match its patterns, in some
// databases. Cursors hold it as JSON. The zero value covers nothing.
type scope struct {
	Databases []int    `json:"databases"` // numbers in the target, sorted
	Include   []string `json:"include"`
	Exclude   []string `json:"exclude,omitempty"`
}

// scope returns the scope that the settings ask for, in a target that lacks the given databases.
func (t *Target) scope(missingDBs []int) scope {
	s := scope{Include: t.Include, Exclude: t.Exclude}
	for db := range command.Databases {
		if to, ok := t.database(db); ok && !slices.Contains(missingDBs, to) {
			s.Databases = append(s.Databases, to)
		}
	}
	slices.Sort(s.Databases)
	return s
}

// parseScope parses [scope.String]. Any other text is the zero scope.
func parseScope(text string) (s scope) {
	if json.Unmarshal([]byte(text), &s) != nil {
		return scope{}
	}
	return s
}

func (s scope) String() string {
	text, _ := json.Marshal(s) // this type always encodes
	return string(text)
}

// covers reports whether a key of the target is in the scope. The key is given without the prefix.
func (s scope) covers(db int, key string) bool {
	return slices.Contains(s.Databases, db) && glob.CompileList(s.Include).Match(key) &&
		!glob.CompileList(s.Exclude).Match(key)
}

// mayOverlap reports whether some key may be in both scopes. It errs towards true.
func (s scope) mayOverlap(o scope) bool {
	if !slices.ContainsFunc(s.Databases, func(db int) bool { return slices.Contains(o.Databases, db) }) {
		return false
	}
	for _, a := range s.Include {
		for _, b := range o.Include {
			if !slices.Contains(o.Exclude, a) && !slices.Contains(s.Exclude, b) && mayMatchSameKey(a, b) {
				return true
			}
		}
	}
	return false
}

// mayMatchSameKey compares two patterns by the literal text at their starts and ends.
func mayMatchSameKey(a, b string) bool {
	const special = `*?[]\`
	head := func(pattern string) string {
		if i := strings.IndexAny(pattern, special); i >= 0 {
			return pattern[:i]
		}
		return pattern
	}
	tail := func(pattern string) string { return pattern[strings.LastIndexAny(pattern, special)+1:] }
	return (strings.HasPrefix(head(a), head(b)) || strings.HasPrefix(head(b), head(a))) &&
		(strings.HasSuffix(tail(a), tail(b)) || strings.HasSuffix(tail(b), tail(a)))
}
