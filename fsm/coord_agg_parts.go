package fsm

import (
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/internal/aggregate"
	"phonond/fsm/internal/object"
	"phonond/redisproto/resp"
)

// An aggregator's state is in ordinary keys, its parts, which a client can delete one by one. What is left would count
// wrongly: positions without their rows skip events, and rows without their positions repeat them. So the head lists
// the parts that exist, and an aggregator that lacks one is unusable until it is declared again.

// The parts of an aggregator, besides the hash of each generation's rows.
const (
	headPart    = "head"    // a string: see [aggregator.encode]
	sourcesPart = "sources" // a hash from each source to its position
	writersPart = "writers" // a hash from each writer to its position and its expiry
	deadPart    = "dead"    // a hash from a row's key to the generation of its newest dead letter
	// storedPart is a string with the positions at the end of the last stored generation, as a URL query. It stands in
	// for the guard of an aggregator that has none.
	storedPart = "stored"

	destinationPart  = "destination"  // a string: see [destinationRecord]
	refusalPart      = "refusal"      // a string with a TTL: see [refusal]
	fingerprintsPart = "fingerprints" // a hash from each source to its [aggregate.Fingerprint]
	ledgerPart       = "ledger"       // a hash of the deferred rows: see [txn.recordDeferrals]
	provisionalPart  = "provisional"  // likewise, while the aggregator is unconfirmed: see [txn.learnDeferred]
	rejectedPart     = "rejected"     // a hash of rows: see [txn.noteRejected]
	splitsPart       = "splits"       // a hash from a path to its generation: see [aggSplitCmd]
)

const partInfix = ".aggregator."

// part returns the name of one of an aggregator's keys. It begins with R, so that a restore of a prefix covers it, and
// has R as its hash tag unless R has one.
func (r resource) part(name string) []byte {
	if r.hasTag() {
		return []byte(string(r) + partInfix + name)
	}
	return []byte(string(r) + partInfix + name + "{" + string(r) + "}")
}

func rowsPart(generation uint64) string { return "rows." + strconv.FormatUint(generation, 10) }

func (r resource) rows(generation uint64) []byte { return r.part(rowsPart(generation)) }

func (r resource) hasTag() bool {
	_, rest, found := strings.Cut(string(r), "{")
	return found && strings.IndexByte(rest, '}') > 0
}

var partName = regexp.MustCompile(`^(head|sources|writers|dead|older|moved|stored|destination|refusal|fingerprints|ledger|` +
	`provisional|rejected|splits|fold|index\.dead|(index\.)?rows\.\d+)`)

// AggregatorOf returns the aggregator that a key is a part of. ok is false for any other key, and for the keys that
// [ResourceOf] knows.
func AggregatorOf(key string) (name string, ok bool) {
	// The aggregator's name may itself contain partInfix, so try each occurrence.
	for from := 0; ; from++ {
		i := strings.Index(key[from:], partInfix)
		if i < 0 {
			return "", false
		}
		from += i
		r := resource(key[:from])
		if part := partName.FindString(key[from+len(partInfix):]); part != "" && string(r.part(part)) == key {
			return string(r), true
		}
	}
}

// hash returns one of an aggregator's hashes. A key of another type counts as empty.
func (v *view) hash(key []byte) object.Hash {
	h, _ := get[object.Hash](v, key)
	return h
}

// listPart returns the n items of a part that is a string with a list. They are empty if it has another content.
func (v *view) listPart(r resource, part string, n int) []string {
	if e := v.plainString(r.part(part)); e != nil {
		if items := aggregate.List(e.Str()).Items(); len(items) == n {
			return items
		}
	}
	return make([]string, n)
}

// editHash changes one of an aggregator's hashes.
func (t *txn) editHash(key []byte, change func(object.Hash)) {
	h := edit(t, t.hash(key))
	change(h)
	t.setObject(key, h, "hset")
}

func (t *txn) deleteParts(r resource) {
	for _, part := range [...]string{headPart, sourcesPart, writersPart, deadPart} {
		t.delete(r.part(part))
	}
	t.deleteLookups(r)
	if !t.legacyNoGuardRecord() {
		t.delete(r.part(storedPart))
	}
	t.deleteBoundParts(r, destinationPart, refusalPart, fingerprintsPart, ledgerPart, provisionalPart, rejectedPart, splitsPart)
}

// deleteBoundParts deletes parts that exist only from feature.Bindings on.
func (t *txn) deleteBoundParts(r resource, parts ...string) {
	if t.legacyUnbound() {
		return
	}
	for _, part := range parts {
		t.delete(r.part(part))
	}
}

// queuePart stands for the key phonon_R.completions in the head's list of parts.
const queuePart = "completions"

func (v *view) hasPart(r resource, name string) bool {
	if name == queuePart {
		return v.hash(r.completions()).Len() > 0
	}
	return v.hash(r.part(name)).Len() > 0
}

// lacksPart reports whether a part that the head lists is missing.
func (v *view) lacksPart(a *aggregator) bool {
	for parts := a.parts; parts != ""; {
		var name string
		if name, parts = parts.Next(); !v.hasPart(a.resource, name) {
			return true
		}
	}
	return false
}

// isRemnant reports whether a resource without a node list has what is left of an aggregator.
func (v *view) isRemnant(r resource) bool {
	if v.legacyUncheckedParts() || v.find(r.nodelist()) != nil {
		return false
	}
	c, queued := v.oldestCompletion(r)
	return v.hasPart(r, sourcesPart) || v.hasPart(r, deadPart) || v.storedPositions(r) != nil ||
		queued && c.recordType == aggregatorType
}

// listParts records in the head which of the parts that the sources' totals depend on exist. It must follow each change
// of an aggregator that lacked none before.
func (t *txn) listParts(r resource) {
	if t.legacyUncheckedParts() {
		return
	}
	a := t.head(r)
	names := []string{sourcesPart, queuePart, rowsPart(a.generation)}
	if !t.legacyUnbound() {
		names = append(names, ledgerPart, provisionalPart, fingerprintsPart)
	}
	t.eachGeneration(t.hash(r.completions()), func(generation uint64, _ string) bool {
		names = append(names, rowsPart(generation))
		return true
	})
	var parts aggregate.List
	for _, name := range names {
		if t.hasPart(r, name) {
			parts += aggregate.Join(name)
		}
	}
	if parts != a.parts && len(a.fields) > 0 {
		a.parts = parts
		t.putHead(a)
	}
}

// listingParts wraps a command that may change an aggregator. If a part is missing, it must fail or repair that.
func listingParts(cmd func(*txn, [][]byte) resp.Value) func(*txn, [][]byte) resp.Value {
	return func(t *txn, args [][]byte) resp.Value {
		reply := cmd(t, args)
		if r := resource(args[1]); !reply.IsError() && t.isAggregator(r) {
			t.listParts(r)
		}
		return reply
	}
}

// dropUnstored deletes all generations that are not stored, even a claimed one.
func (t *txn) dropUnstored(a *aggregator) {
	for _, c := range t.completions(a.resource) {
		t.deleteKeyed(a.resource, rowsPart(c.generation))
		t.dropCompletion(a.resource, c.prefix, lock{mode: completions})
	}
	t.deleteKeyed(a.resource, rowsPart(a.generation))
	t.deleteBoundParts(a.resource, ledgerPart, provisionalPart, rejectedPart)
	a.offered = 0
	t.openGeneration(a)
}

// restartSources makes the sources go on from the guard's positions or, if there is no guard, from the given ones. No
// generation may be queued.
//
// A worker may be about to commit a dropped generation. It then holds the guard's lock, so the next one finds its
// positions.
func (t *txn) restartSources(a *aggregator, positions url.Values) {
	t.delete(a.part(sourcesPart))
	t.deleteBoundParts(a.resource, fingerprintsPart)
	t.setPositions(a, positions)
	t.reincarnate(a)
	t.endRows(a, false)
}

func (t *txn) setPositions(a *aggregator, positions url.Values) {
	t.editHash(a.part(sourcesPart), func(h object.Hash) {
		for _, source := range slices.Sorted(maps.Keys(positions)) {
			h.Set(source, positions.Get(source))
		}
	})
}

// positions returns those of all sources, as a URL query.
func (v *view) positions(r resource) string {
	positions := url.Values{}
	for source, position := range v.hash(r.part(sourcesPart)).Each {
		positions.Set(source, position)
	}
	return positions.Encode()
}

// storedPositions returns the content of the [storedPart], or nil.
func (v *view) storedPositions(r resource) (positions url.Values) {
	if e := v.plainString(r.part(storedPart)); e != nil {
		positions, _ = url.ParseQuery(e.Str())
	}
	return positions
}
