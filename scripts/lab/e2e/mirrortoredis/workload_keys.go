package mirrortoredis

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
)

// The numbers of keys in the workload. The keys of a family share a hash tag, so that multi-key commands work
// on them.
const (
	singles    = 400
	families   = 40
	familySize = 6
	larges     = 4
)

// kinds are the data types of the workload. Each key usually keeps its type.
var kinds = []string{"string", "list", "set", "hash", "zset"}

func single(n int) string         { return fmt.Sprintf("phonon_Update.user.%d", n) }
func member(family, n int) string { return fmt.Sprintf("User.{family%d}.%d", family, n) }

// bookkeeping has a command for each kind of key that the mirror must not copy.
var bookkeeping = [][]string{
	{"SET", "phonon_User.7.nodelist", "a"},
	{"HSET", "phonon_User.7.refcount", "n", "1"},
	{"INCR", "phonon_User.7.times_modified"},
	{"SADD", "phonon_User.7.reflist", "a"},
	{"RPUSH", "phonon_User.7.completions", "a"},
	{"HSET", "phonon_User.7.registry", "a", "1"},
	{"HSET", "phonon_0123abcd-0000-4000-8000-0123456789ab", "User.7", "1"},
	{"SET", "phonon_heartbeat", "1"},
	{"SET", "phonon.heartbeat", "1"},
	{"SET", "User.7.lock", "token"},
	{"SET", "Held.1", "token", "NX", "PX", "3600000"},
	{"LOCK.ACQUIRE", "Held.2", "me", "3600000"},
	{"SEM.ACQUIRE", "Held.3", "me", "3600000", "LIMIT", "3"},
}

// isPayload reports whether a key is user data, which the mirror must copy, rather than phonon's bookkeeping.
func isPayload(key string) bool {
	return !slices.ContainsFunc(bookkeeping, func(args []string) bool { return args[1] == key })
}

// blob returns size random bytes.
func blob(r *rand.Rand, size int) string {
	var b strings.Builder
	for range size {
		b.WriteByte(byte(r.Uint32()))
	}
	return b.String()
}
