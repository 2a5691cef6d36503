package mirrortoredis

import (
	"regexp"
	"strings"

	"phonond/fsm"
	"phonond/fsm/changefeed"
	"phonond/redisproto/glob"
)

// filter selects the keys to copy by name.
type filter struct{ include, exclude glob.List }

func newFilter(include, exclude []string) filter {
	return filter{include: glob.CompileList(include), exclude: glob.CompileList(exclude)}
}

// copies reports whether keys with this name are copied.
func (f filter) copies(key string) bool {
	return f.include.Match(key) && !f.exclude.Match(key) && !bookkeeping(key)
}

// copiesValue reports whether a key that passes the name filter is copied.
//
// Locks and other held keys are skipped, and so are strings stored by SET NX with a TTL. The latter include the
// markers (receipts) with which clients deduplicate merges when REF.MERGE is unavailable. Their names do not
// identify them: phonon_Update.receipt.1 may be the data of a collection called "receipt".
func copiesValue(key string, i changefeed.Summary) bool {
	return !i.Held() && (i.Type() == "string" || !processKey.MatchString(key))
}

// bookkeeping reports whether key is one of phonon's internal locks, counters or lists. These are never copied,
// regardless of the patterns: a client that read a stale copy could believe that it holds a lock.
//
// The mirror's cursors count too. They exist only in the target, so a sweep would otherwise delete them.
func bookkeeping(key string) bool {
	isHeartbeat := key == "phonon_heartbeat" || key == "phonon.heartbeat"
	if isHeartbeat || strings.HasSuffix(key, ".lock") || strings.HasPrefix(key, cursorKey) {
		return true
	}
	if _, ok := fsm.AggregatorOf(key); ok {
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

// processKey matches the key under which a phonon process lists the resources that it uses. A string with such
// a name is application data instead, stored by a Go cache with the default prefix and UUID names.
var processKey = regexp.MustCompile(`^phonon_[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)

// mayMatchProcessKey reports whether pattern could match a name without a dot, as processKey's names are.
func mayMatchProcessKey(pattern string) bool {
	return !strings.Contains(pattern, ".") || strings.Contains(pattern, "[")
}
