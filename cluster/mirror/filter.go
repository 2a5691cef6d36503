package mirror

import (
	"regexp"
	"slices"
	"strings"

	"phonond/fsm"
	"phonond/redisproto/glob"
)

// DefaultInclude has the patterns of the keys that are copied unless the configuration has others.
// It fits the payloads of phonon, such as phonon_Update.user.1, User.123 and Session.1.imps, which
// all have a dot.
var DefaultInclude = []string{"*.*"}

// filter decides by the name of a key whether it is copied.
type filter struct{ include, exclude []string }

// copies reports whether keys with this name are copied.
func (f filter) copies(key string) bool {
	return matchesAny(f.include, key) && !matchesAny(f.exclude, key) && !bookkeeping(key)
}

func matchesAny(patterns []string, key string) bool {
	return slices.ContainsFunc(patterns, func(pattern string) bool { return glob.Match(pattern, key) })
}

// copiesValue reports whether a key is copied, given that the filter accepts its name.
//
// Keys with holders are not, nor are strings stored by SET NX with a time to live. The latter include
// the receipts that clients write where REF.MERGE is not available. A name cannot identify those:
// phonon_Update.receipt.1 is the payload of a collection called "receipt".
func copiesValue(key string, i fsm.Image) bool {
	return !i.Held() && (i.Type() == "string" || !processKey.MatchString(key))
}

// bookkeeping reports whether phonon uses a key for its locks, counters and lists. Such keys are
// never copied, whatever the patterns are: a client that reads an outdated copy could believe that
// it holds a lock.
//
// The cursors of the mirror count as such keys, too. They exist only in the target, so a sweep
// would delete them if they were compared with the cluster's keys.
func bookkeeping(key string) bool {
	if strings.HasSuffix(key, ".lock") || key == "phonon_heartbeat" || key == "phonon.heartbeat" || strings.HasPrefix(key, cursorKey) {
		return true
	}
	dot := strings.LastIndexByte(key, '.')
	if dot < 0 || !strings.HasPrefix(key, "phonon_") {
		return false
	}
	switch key[dot:] {
	case ".nodelist", ".refcount", ".times_modified", ".reflist", ".completions", ".registry":
		return true
	}
	return false
}

// processKey matches the collection in which a phonon process lists its references. A string with
// such a name is a payload: that of a Go cache with the default prefix, whose names are UUIDs.
var processKey = regexp.MustCompile(`^phonon_[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// mayMatchProcessKey is false for a pattern that matches only names with a dot.
func mayMatchProcessKey(pattern string) bool {
	return !strings.Contains(pattern, ".") || strings.Contains(pattern, "[")
}
