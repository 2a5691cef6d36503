package fsm

import (
	"phonond/fsm/errtext"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/datatype"
	"phonond/fsm/internal/hyperloglog"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/stream"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

var objectCommands = cmddef.Group("generic",
	cmddef.Container("object", "Inspects the internal representation of a value.",
		read("object|encoding", 3, 2, objectEncodingCmd, "key",
			"Returns the encoding that Redis would use for the value.").
			Since("2.2.3").Access("RO").Complexity("O(1)"),
		read("object|refcount", 3, 2, objectRefcountCmd, "key", "Always returns 1.").
			Since("2.2.3").Access("RO").Complexity("O(1)"),
		read("object|idletime", 3, 2, objectIdletimeCmd, "key",
			"Fails for an existing key, because accesses are not tracked.").
			Since("2.2.3").Access("RO").Complexity("O(1)"),
		read("object|freq", 3, 2, objectFreqCmd, "key",
			"Always returns an error, because access frequency is not tracked.").
			Since("4.0.0").Access("RO").Complexity("O(1)"),
		read("object|help", 2, 0, objectHelpCmd, "", "Lists the subcommands.").
			Flags(command.Loading|command.Stale|command.HideAccess).Since("6.2.0").Complexity("O(1)"),
	).Since("2.2.3"),
)

// objectEncodingCmd implements OBJECT ENCODING key.
func objectEncodingCmd(v *view, args [][]byte) resp.Value {
	e := v.find(args[2])
	if e == nil {
		return resp.Null
	}
	p := v.encodingLimits()
	how := e.revision & revisionForm
	if v.tx != nil && v.untracked.applyingIndex != 0 { // inside a log entry, the reply must be the same on all replicas
		p, how = &DefaultEncodingLimits, storedWhole
	}
	if !e.IsString() {
		return resp.Str(datatype.EncodingOf(e.Object(), p))
	}
	return resp.Str(stringEncoding(e.Substr(0, min(e.StrLen(), embeddedBytes+1)), how)) // any longer string is raw
}

// objectRefcountCmd implements OBJECT REFCOUNT key.
func objectRefcountCmd(v *view, args [][]byte) resp.Value { return v.objectNumber(args[2], 1) }

// objectIdletimeCmd fails, as in Redis under an LFU policy: a program that removes idle keys would find none.
//
// Usage:
//
//	OBJECT IDLETIME key
func objectIdletimeCmd(v *view, args [][]byte) resp.Value {
	if v.find(args[2]) != nil && !v.legacyIdleTime() {
		return errtext.IdleTime
	}
	return v.objectNumber(args[2], 0)
}

func (v *view) objectNumber(key []byte, n int) resp.Value {
	if v.find(key) == nil {
		return resp.Null
	}
	return resp.Int(n)
}

// objectFreqCmd implements OBJECT FREQ key.
func objectFreqCmd(v *view, args [][]byte) resp.Value {
	if v.find(args[2]) == nil {
		return resp.Null
	}
	return resp.Err("ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust.")
}

func objectHelpCmd(v *view, _ [][]byte) resp.Value {
	idletime := "    Return an error: accesses are not recorded."
	if v.legacyIdleTime() {
		idletime = legacyIdleTimeHelp
	}
	return helpReply("OBJECT",
		"ENCODING <key>",
		"    Return the encoding that Redis would use for the value.",
		"FREQ <key>",
		"    Return an error: accesses are not counted.",
		"IDLETIME <key>",
		idletime,
		"REFCOUNT <key>",
		"    Return 1.",
	)
}

// helpReply returns the reply to the HELP subcommand of a command such as OBJECT.
func helpReply(name string, lines ...string) resp.Value {
	elems := []resp.Value{resp.Status(name + " <subcommand> [<arg> [value] [opt] ...]. Subcommands are:")}
	for _, l := range append(lines, "HELP", "    Prints this help.") {
		elems = append(elems, resp.Status(l))
	}
	return resp.List(elems...)
}

// EncodingLimits holds Redis's size thresholds for storing collections in a compact encoding.
type EncodingLimits = datatype.EncodingLimits

// DefaultEncodingLimits holds Redis's defaults.
var DefaultEncodingLimits = datatype.DefaultEncodingLimits

// FixedEncodingLimits are the thresholds that cannot be configured, because replies depend on them and all
// replicas must agree.
var FixedEncodingLimits = []struct {
	Name  string
	Value int
}{
	{"stream-node-max-entries", stream.BlockEntries},
	{"stream-node-max-bytes", stream.BlockBytes},
	{"hll-sparse-max-bytes", hyperloglog.MaxSparse},
}

// encodingLimits returns the thresholds that OBJECT ENCODING uses.
func (v *view) encodingLimits() *EncodingLimits {
	if v.untracked.cfg.EncodingLimits == nil {
		return &DefaultEncodingLimits
	}
	return v.untracked.cfg.EncodingLimits()
}

// revision is the version of a key. Its top two bits record how a string was written, because OBJECT ENCODING
// in Redis distinguishes a string modified in place from one stored whole.
//
// These two bits are not replicated state: digests and snapshots omit them, and a restart loses them. So no
// logged reply may depend on them.
type revision uint64

const (
	storedWhole   revision = 0       // written by SET: encoded as an integer if it looks like one
	storedAsText  revision = 1 << 62 // written by INCRBYFLOAT: never encoded as an integer
	editedInPlace revision = 2 << 62 // written by APPEND or a similar command: never encoded compactly

	revisionForm revision = 3 << 62 // the mask of those two bits
)

func (m revision) version() uint64 { return uint64(m &^ revisionForm) }

// at returns a copy of the revision with the given version.
func (m revision) at(version uint64) revision {
	return m&revisionForm | revision(version)&^revisionForm
}

// embeddedBytes is the longest string that Redis stores in one allocation with its header.
const embeddedBytes = 44

func stringEncoding(s string, how revision) string {
	if _, ok := numeric.ParseInt(s); ok && how == storedWhole {
		return "int"
	}
	if len(s) <= embeddedBytes && how != editedInPlace {
		return "embstr"
	}
	return "raw"
}
