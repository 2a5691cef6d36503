// Package command describes Redis commands: name, arity, key positions and flags. A [Spec] is the single source
// for arity errors, routing, COMMAND and the generated reference. The package executes nothing.
package command

import (
	"cmp"
	"strconv"
	"strings"
)

// RedisVersion is the Redis version whose commands the specs describe.
const RedisVersion = "7.0.15"

// Flags are the properties of a command, named as in COMMAND INFO.
type Flags uint32

const (
	Write          Flags = 1 << iota // may change the data set
	ReadOnly                         // reads the data set and changes nothing
	DenyOOM                          // may grow the data set: rejected when memory is full
	Admin                            // is an administrative command
	Fast                             // takes constant or logarithmic time
	NoScript                         // not callable from scripts
	NoAuth                           // allowed before AUTH
	Loading                          // allowed while the node is starting
	Stale                            // allowed while the group has no leader
	Local                            // answered by the node that received it, without involving a Raft group
	Internal                         // sent by nodes only; no client may send it
	Clock                            // the reply depends on the current time
	Blocking                         // may block until it can be served
	SessionAware                     // an argument may name the session that will own the lock, permit or reference
	KeepAlive                        // extends the lease of the session in its first argument
	Tail                             // a read behind EVENTS that may block until new events arrive
	EveryKey                         // reads or changes keys that it does not name
	HideAccess                       // COMMAND INFO hides the Write and ReadOnly flags, which then only control execution
	ReadOnlyScript                   // runs a script that changes nothing
	AllowBusy                        // allowed while a slow script is running
	NoSlowlog                        // omitted from the slow log, which lists the commands that it runs instead
	PubSub                           // is a Pub/Sub command
	LostIsZero                       // replies 0 if the client has lost its lock, permits or reference
	LostIsNil                        // replies nil if the client has lost its lock, permits or reference
	NoMulti                          // not allowed in a transaction
	NeedsEveryKey                    // requires permission for all keys, since it uses keys that it does not name
	Random                           // chooses elements at random
	Lineage                          // the client's node appends the cluster's identity to the arguments
)

// Scatter is the strategy for a command whose keys span groups.
type Scatter byte

const (
	// OneGroup rejects the command with CROSSSLOT.
	OneGroup Scatter = iota
	// SplitKeys sends each group its own keys and joins the replies.
	SplitKeys
	// AllGroups sends the whole command to every region group.
	AllGroups
)

// Join says how the replies of several groups are merged.
type Join byte

const (
	// Total sums integer replies and concatenates array replies.
	Total Join = iota
	// Pages sends the command to one group at a time. The cursor in the first argument says
	// which group is next.
	Pages
	// AnyOne returns one of the replies that are not nil, chosen at random.
	AnyOne
	// InAll returns the element-wise AND of the groups' lists of 0 and 1.
	InAll
)

// Wakes selects which blocked commands a write may unblock, besides those waiting on the keys that it names.
type Wakes byte

const (
	// NamedKeys wakes only the waiters of the keys that the write names.
	NamedKeys Wakes = iota
	// EveryDatabase also wakes the waiters of the write's last key in all databases.
	EveryDatabase
	// QueuedCalls also wakes all calls waiting for a lock, a semaphore, or a resource's last reference.
	QueuedCalls
	// AllWaiters also wakes all blocked pops, such as BLPOP, and all the calls that QueuedCalls wakes.
	AllWaiters
	// SessionWaiters also wakes the calls waiting for any key held by the session in the first argument.
	SessionWaiters
)

// Scripting says what a command does with Lua scripts.
type Scripting byte

const (
	NoScripting   Scripting = iota
	RunText                 // runs the script in the first argument
	RunSHA                  // runs the script whose SHA1 is the first argument
	RunFunction             // runs the function that the first argument names
	LoadScript              // adds the script in the second argument to the cache
	ForgetScripts           // removes all scripts from the cache
	KillScripts             // stops slow scripts
)

// Spec describes a command.
type Spec struct {
	Name     string // lower case; a subcommand is "client|list"
	Arity    int    // number of arguments, including the name; -n means at least n
	Flags    Flags
	FirstKey int // position of the first key, 0 for none
	LastKey  int // position of the last key; -1 is the last argument
	KeyStep  int // distance between keys
	// NumKeys is the position of the numkeys argument, as in EVAL, or 0. A FirstKey before it is also a key.
	NumKeys int
	// Keyword is the word after which keys fill half of the remaining arguments, like STREAMS in XREAD.
	// KeywordFrom is its earliest position, and KeywordKeys extracts the keys.
	Keyword     string
	KeywordFrom int
	KeywordKeys func(args [][]byte) [][]byte
	// MoreKeys returns the keys that options name, such as the destination of SORT. It may be
	// nil.
	MoreKeys func(args [][]byte) [][]byte
	// KeyOptions are options that are followed by a key, such as STORE. They serve only COMMAND INFO; MoreKeys
	// extracts the keys.
	KeyOptions []string
	// ReadOnlyVariant names the read-only command, such as SORT_RO, that is equivalent for calls with a single
	// key. Most commands have none.
	ReadOnlyVariant string
	// Redact implements [Spec.Redacted] for a command whose arguments may contain secrets.
	Redact func(args [][]byte, i int) []byte
	// CallLevel returns the feature level that a call needs, 0 for none. It may be nil: see [Spec.Level].
	CallLevel func(args [][]byte) int
	// Rewrite, if not nil, returns the call to execute and log in place of the client's. It must access the
	// same keys.
	Rewrite func(args [][]byte) [][]byte
	// Strict, if not nil, names an internal command to run with the same arguments in place of the client's, or
	// returns "". mayRead is whether the client may GET the first key.
	Strict func(mayRead bool) string
	// TooLong, if not nil, returns the error text for a call with an oversized name, pattern or metadata, or "". The
	// client's node checks this, because the state machine must still apply longer ones from old logs.
	TooLong func(args [][]byte) string
	// Globs is set if the command matches stored names against a glob pattern, which can take long.
	Globs bool
	// ShowsOwners is set if the reply contains lock owners, which are key values and so subject to ACLs.
	ShowsOwners bool
	// LastChannel is the position of the last shard channel, -1 for the last argument, 0 for
	// none. The first shard channel is the first argument. COMMAND INFO needs the positions,
	// because in a Redis Cluster shard channels belong to slots, as keys do.
	LastChannel int
	// Signed reports whether a call must identify its client in [Call.Client]. It may be nil.
	Signed func(args [][]byte) bool
	// Calls, if not nil, returns the commands that a call is known to execute on its keys, such as those of a
	// built-in script.
	Calls func(args [][]byte) []string
	// Patterns returns the patterns by which a call finds keys that it does not name. It may be
	// nil.
	Patterns  func(args [][]byte) [][]byte
	Scatter   Scatter
	Join      Join
	Wakes     Wakes
	Scripting Scripting
	Audit     Audit

	// Access holds the COMMAND INFO key flags. "" means "RO access" for a read and "RW access update" for a
	// write.
	Access string
	// OtherAccess holds the key flags of all keys but the first; "" means the same as Access.
	OtherAccess string
	// AccessBy returns the key flags of a call, if they depend on its options. It may be nil.
	AccessBy func(args [][]byte) string
	// UnknownKeys holds the key flags of keys whose positions COMMAND INFO cannot describe.
	UnknownKeys []string
	// Categories are the ACL categories that do not follow from the flags. nil means the group's category.
	Categories []string

	Complexity  string // time complexity, as shown in docs/reference/commands.md
	Group       string // "string", "generic", "connection", ... as in COMMAND DOCS
	Since       string // the first Redis version that has the command, or "" if no Redis has it
	Syntax      string // arguments after the name, in the notation of redis.io
	Summary     string // one-sentence description for COMMAND DOCS and the manual
	Subcommands []*Spec
}

// Has reports whether all of the given flags are set.
func (s *Spec) Has(f Flags) bool { return s.Flags&f == f }

// RunsScript reports whether the command runs a script or function, whose effects are unknown until it has run.
func (s *Spec) RunsScript() bool {
	return s.Scripting == RunText || s.Scripting == RunSHA || s.Scripting == RunFunction
}

// HasKeys reports whether the positions of keys are known.
func (s *Spec) HasKeys() bool { return s.FirstKey > 0 || s.NumKeys > 0 || s.KeywordKeys != nil }

// ArityOK reports whether the command accepts n arguments, including its name. Those of a [Lineage] command may include
// the one that the node appends.
func (s *Spec) ArityOK(n int) bool {
	return s.ClientArityOK(n) || s.Has(Lineage) && s.ClientArityOK(n-1)
}

// ClientArityOK reports whether a client may send the command with n arguments, including its name.
func (s *Spec) ClientArityOK(n int) bool {
	if s.Arity >= 0 {
		return n == s.Arity
	}
	return n >= -s.Arity
}

// Keys appends the keys among args to dst. args[0] is the command's name. ok is false if the
// arguments do not fit the spec, for example if the number of keys is not a number. The command
// itself then replies with the right error.
func (s *Spec) Keys(dst [][]byte, args [][]byte) (keys [][]byte, ok bool) {
	if s.NumKeys > 0 {
		if s.NumKeys >= len(args) {
			return dst, false
		}
		n, ok := smallInt(args[s.NumKeys])
		if !ok || n > len(args)-s.NumKeys-1 {
			return dst, false
		}
		if s.FirstKey > 0 && s.FirstKey < s.NumKeys { // a destination key precedes numkeys, as in ZUNIONSTORE
			dst = append(dst, args[s.FirstKey])
		}
		return append(dst, args[s.NumKeys+1:s.NumKeys+1+n]...), true
	}
	if s.KeywordKeys != nil {
		keys = s.KeywordKeys(args)
		return append(dst, keys...), len(keys) > 0
	}
	if s.FirstKey == 0 {
		return dst, true
	}
	last := s.LastKey
	if last < 0 {
		last += len(args)
	}
	for i := s.FirstKey; i <= last && i < len(args); i += max(s.KeyStep, 1) {
		dst = append(dst, args[i])
	}
	if s.MoreKeys != nil && s.ArityOK(len(args)) {
		dst = append(dst, s.MoreKeys(args)...)
	}
	return dst, true
}

// smallInt parses a non-negative decimal of at most six digits.
func smallInt(b []byte) (int, bool) {
	if len(b) == 0 || len(b) > 6 {
		return 0, false
	}
	n := 0
	for _, c := range b {
		if c < '0' || c > '9' {
			return 0, false
		}
		n = n*10 + int(c-'0')
	}
	return n, true
}

// Databases is the number of databases that clients can choose from with SELECT.
const Databases = 16

// Call is one command with its arguments, as a client sent it, and the database that the client
// had selected.
type Call struct {
	Spec *Spec
	DB   int
	Args [][]byte // Args[0] is the name as it was sent
	// Client is the [Signature] of the client, or nil if the call is not [Spec.Signed]. It is not one of the arguments,
	// so that no client can forge it.
	Client *string
}

// maxSender bounds the address and the name in a signature, in bytes.
const maxSender = 512

// Signature encodes who sent a call: the client's address and name, its ACL user if a script must run with
// restricted permissions (otherwise ""), and its [Call.TrackingID].
//
// A signature has up to five fields, separated by zero bytes. Missing fields at the end count as empty:
//
//	0  the address, then a space and the name if the client has one
//	1  the restricted user
//	2  the tracking id
//	3  the unrestricted user, added by WithAccount
//	4  the number of a migration, added by Call.RoutedAfter
func Signature(addr, name, user, trackingID string) string {
	if name != "" {
		addr += " " + name
	}
	addr = addr[:min(len(addr), maxSender)]
	if user != "" || trackingID != "" {
		addr += "\x00" + user
	}
	if trackingID != "" {
		addr += "\x00" + trackingID
	}
	return addr
}

// signed returns field i of the client's [Signature], or "".
func (c *Call) signed(i int) (field string) {
	if c.Client == nil {
		return ""
	}
	for rest := *c.Client; i >= 0; i-- {
		field, rest, _ = strings.Cut(rest, "\x00")
	}
	return field
}

// Sender returns the address and the name of the client, or "" if the call does not contain them.
func (c *Call) Sender() string { return c.signed(0) }

// User returns the user whose permissions restrict the call's script, or the user to whom a [SessionAware] call's
// session must belong. It is "" if the call is unrestricted.
func (c *Call) User() string { return c.signed(1) }

// TrustedUser is the built-in user of the trusted port. Its permissions are fixed, and include all keys. No ACL user
// can have this name, because it contains a space.
const TrustedUser = "trusted network"

// MayRunLockScripts reports whether the call's user is known to be allowed all that the well-known lock scripts do, so
// that a built-in equivalent, which checks no permissions, may run instead.
func (c *Call) MayRunLockScripts() bool {
	user := c.User()
	return user == "" || user == TrustedUser
}

// TrackingID returns the cluster-wide id of a client that tracks keys with NOLOOP, or "". See [KeyChange].
func (c *Call) TrackingID() string { return c.signed(2) }

// WithAccount adds the name of an unrestricted ACL user to a client [Signature], for auditing.
func WithAccount(signature, user string) string {
	// Pad the signature to three separators, so that the user becomes field 3.
	return signature + "\x00\x00\x00"[strings.Count(signature, "\x00"):] + user
}

// Account returns the user who sent a script, restricted or not, or "" if the call does not name one.
func (c *Call) Account() string {
	return cmp.Or(c.User(), c.signed(3))
}

// RoutedAfter returns c with the number of the latest migration that its sender knows of. A call that uses keys without
// naming them needs that, because only its sender has checked which groups own them.
func (c Call) RoutedAfter(migration uint64) Call {
	fields := []string{c.Sender(), c.User(), c.TrackingID(), c.signed(3), strconv.FormatUint(migration, 10)}
	c.Client = new(strings.Join(fields, "\x00"))
	return c
}

// Migration returns the argument of [Call.RoutedAfter]. ok is false if the call has none.
func (c *Call) Migration() (number uint64, ok bool) {
	number, err := strconv.ParseUint(c.signed(4), 10, 64)
	return number, err == nil
}

// KeyChange is a key that was stored or deleted, in any database.
type KeyChange struct {
	Key string
	By  string // the [Call.TrackingID] of the client that made the change, "" if it has none
}

// KeyVersion is a key with its version at the time when it was read. The version changes with
// every change of the key, and is 0 while the key does not exist.
type KeyVersion struct {
	DB      int
	Key     []byte
	Version uint64
	// Group identifies the Raft group that reported the version, or is "" if unknown. It changes when the group
	// is recovered from quorum loss. Versions are comparable only if Group is equal, unless they follow their key.
	Group string
	// Recovery is the number of the cluster's latest recovery at that time.
	Recovery uint64
}

// BulkClientName is the client name of the connections of imports and exports. Bulk work does not yield to them.
const BulkClientName = "phononctl-bulk"
