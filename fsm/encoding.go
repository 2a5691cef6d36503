package fsm

import "phonond/fsm/hyperloglog"

// EncodingLimits holds Redis's size thresholds for storing collections in a compact encoding.
type Packing struct {
	HashEntries, HashValue int64 // hash-max-listpack-entries, and hash-max-listpack-value in bytes
	SetEntries             int64 // set-max-intset-entries
	ZSetEntries, ZSetValue int64 // zset-max-listpack-entries, and zset-max-listpack-value in bytes
}

// DefaultEncodingLimits holds Redis's defaults. The order of elements in replies always follows these, whatever
// is configured, so that all replicas agree.
var DefaultPacking = Packing{HashEntries: 512, HashValue: 64, SetEntries: 512, ZSetEntries: 128, ZSetValue: 64}

// FixedEncodingLimits are the thresholds that cannot be configured, because replies depend on them and all
// replicas must agree.
var FixedSizes = []struct {
	Name  string
	Value int
}{
	{"stream-node-max-entries", blockEntries},
	{"stream-node-max-bytes", blockBytes},
	{"hll-sparse-max-bytes", hyperloglog.MaxSparse},
}

// encodingLimits returns the thresholds that OBJECT ENCODING uses.
func (v *View) packing() *Packing {
	if v.m.cfg.Packing == nil {
		return &DefaultPacking
	}
	return v.m.cfg.Packing()
}

// revision is the version of a key. Its top two bits record how a string was written, because OBJECT ENCODING
// in Redis distinguishes a string modified in place from one stored whole.
//
// These two bits are not replicated state: digests and snapshots omit them, and a restart loses them. So no
// logged reply may depend on them.
type revision uint64

const (
	storedWhole   revision = 0       // by SET: encoded as an integer if it looks like one
	storedAsText  revision = 1 << 62 // by INCRBYFLOAT: never encoded as an integer
	editedInPlace revision = 2 << 62 // by APPEND and similar commands: never encoded compactly

	revisionForm revision = 3 << 62
)

func (m revision) version() uint64 { return uint64(m &^ revisionForm) }

// at returns m with another version.
func (m revision) at(version uint64) revision {
	return m&revisionForm | revision(version)&^revisionForm
}

// embeddedBytes is the longest string that Redis stores in one allocation with its header.
const embeddedBytes = 44

func stringEncoding(s string, how revision) string {
	if _, ok := parseInt(s); ok && how == storedWhole {
		return "int"
	}
	if len(s) <= embeddedBytes && how != editedInPlace {
		return "embstr"
	}
	return "raw"
}
