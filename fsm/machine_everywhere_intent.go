package fsm

import (
	"encoding/binary"
	"slices"

	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// An everywhere key is one that all replicas read locally. A log entry may write one only after declaring a
// write intent for the key's hash bucket. [txn.missingIntents] enforces this on each commit, so commands need
// not be aware of it. A request that fails the check changes nothing, and gets the status [NoIntent].

// DeclareIntents is the command with which a log entry announces which read-everywhere keys it may write.
const DeclareIntents = "everywhere.intents"

// declareIntentsCmd implements EVERYWHERE.INTENTS buckets.
func declareIntentsCmd(t *txn, args [][]byte) resp.Value {
	buckets, ok := ParseBuckets(args[1])
	if !ok {
		return resp.ErrSyntax
	}
	t.intents = buckets
	return resp.OK
}

// checksIntents reports whether writes of read-everywhere keys must have been declared. Speculative writes need
// no declaration, because no reader sees them.
func (m *machine) checksIntents() bool { return m.everywhere.guarded && !m.speculative }

// missingIntents returns the buckets of read-everywhere keys that the command writes without a declared intent.
func (t *txn) missingIntents() (missing Buckets) {
	m := t.untracked
	switch {
	case m.intents.Covers(AllKeys):
		return nil
	// These changes can affect any key without naming it: SWAPDB, a flush, new prefixes, and a step of a migration or
	// restore that changes which keys may be read.
	case t.swapped[0] != t.swapped[1],
		slices.Contains(t.flushed[:], true),
		t.everywhere != nil,
		t.migration != nil && t.migration.fences(m.migration),
		t.restoring != nil && t.restoring.fences(m.restoring):
		return Buckets{AllKeys}
	}
	c := m.EverywhereKeys()
	for i := range t.keys {
		key := []byte(t.keys[i].key)
		// No replica serves reads of a key in mid-migration, so writing it needs no declared intent.
		if b, covered := c.bucket(key); covered && !m.intents.Has(b) && m.migration.has(m.cfg.Group, key) {
			missing = missing.Add(b)
		}
	}
	return missing
}

// missingForRequest returns the write intents that a request with several calls lacks. The check at commit comes too
// late for such a request: it rolls back one call, and the earlier ones would stay applied. So this runs before the
// first call.
//
// A command with key arguments writes only keys with the same tags, as routing also assumes, so its arguments give its
// buckets. If any write has no keys, the request is tried on a copy of the state.
func (m *machine) missingForRequest(calls []command.Call) (missing Buckets) {
	if !m.checksIntents() || len(calls) < 2 || m.intents.Covers(AllKeys) {
		return nil
	}
	c, keyless := m.EverywhereKeys(), false
	var buf [8][]byte
	for _, call := range calls {
		cmd := m.table.lookup(call.Args)
		if cmd.Write == nil || !cmd.ArityOK(len(call.Args)) {
			continue
		}
		keys, _ := cmd.Keys(buf[:0], call.Args)
		keyless = keyless || len(keys) == 0
		missing = c.addKeys(missing, keys)
	}
	missing = slices.DeleteFunc(missing, m.intents.Has)
	if keyless {
		missing = missing.Union(m.dryRun(calls))
	}
	return missing
}

// dryRun executes the writes among calls on a copy of the state, and returns the intents that they lack.
func (m *machine) dryRun(calls []command.Call) (missing Buckets) {
	c := m.dryCopy()
	for i := range calls {
		if cmd := m.table.lookup(calls[i].Args); cmd.Write != nil {
			c.run(cmd, &calls[i])
			for _, b := range c.undeclared {
				missing = missing.Add(b)
			}
		}
	}
	return missing
}

func (c *EverywhereKeys) addKeys(s Buckets, keys [][]byte) Buckets {
	for _, key := range keys {
		if b, covered := c.bucket(key); covered {
			s = s.Add(b)
		}
	}
	return s
}

// Predict returns the buckets of read-everywhere keys that calls will likely write. A miss only costs a retry.
func (c *EverywhereKeys) Predict(calls []command.Call) (s Buckets) {
	var buf [8][]byte
	for _, call := range calls {
		switch {
		case !call.Spec.Has(command.Write), call.Spec.Name == Watch:
		case call.Spec.Has(command.EveryKey) && call.Spec.Scatter == command.AllGroups:
			return Buckets{AllKeys}
		default:
			keys, _ := call.Spec.Keys(buf[:0], call.Args)
			s = c.addKeys(s, keys)
		}
	}
	return s
}

func (m *machine) SessionBuckets(id string) (s Buckets) {
	if c := m.EverywhereKeys(); !c.Empty() {
		m.SessionKeys(id, DrainLimit, func(_ int, key string) { s = c.addKeys(s, [][]byte{[]byte(key)}) })
	}
	return s
}

// Bucket is a hash bucket of read-everywhere keys, chosen by their tag. Log entries declare their writes (write
// intents) by bucket rather than by key, which bounds the size of the declaration.
type Bucket uint16

// AllKeys is the pseudo-bucket that stands for all read-everywhere keys. Real buckets have lower numbers.
const AllKeys Bucket = 4096

// Buckets is a sorted set of buckets.
type Buckets []Bucket

// Add returns the set with b added. Like append, it may modify the underlying array of s.
func (s Buckets) Add(b Bucket) Buckets {
	if i, found := slices.BinarySearch(s, b); !found {
		return slices.Insert(s, i, b)
	}
	return s
}

// Union returns a new set with the buckets of both.
func (s Buckets) Union(o Buckets) Buckets {
	all := slices.Concat(s, o)
	slices.Sort(all)
	return slices.Compact(all)
}

// Has reports whether b is an element of the set.
func (s Buckets) Has(b Bucket) bool {
	_, found := slices.BinarySearch(s, b)
	return found
}

// Covers reports whether the set contains b or [AllKeys].
func (s Buckets) Covers(b Bucket) bool { return len(s) > 0 && (s[len(s)-1] == AllKeys || s.Has(b)) }

// Append appends the set to b, two bytes for each bucket.
func (s Buckets) Append(b []byte) []byte {
	for _, bucket := range s {
		b = binary.BigEndian.AppendUint16(b, uint16(bucket))
	}
	return b
}

// ParseBuckets decodes the bytes of [Buckets.Append].
func ParseBuckets(b []byte) (s Buckets, ok bool) {
	for ; len(b) >= 2; b = b[2:] {
		bucket := Bucket(binary.BigEndian.Uint16(b))
		if bucket > AllKeys || len(s) > 0 && bucket <= s[len(s)-1] {
			return nil, false
		}
		s = append(s, bucket)
	}
	return s, len(b) == 0
}
