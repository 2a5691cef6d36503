package route

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"phonond/cluster/internal/placement"
	"phonond/redisproto/command"
)

// ErrTable is returned for invalid slot ranges or placement rules.
var ErrTable = errors.New("route: invalid slot table")

// Tag returns the part of a key that determines its placement. Keys with equal tags are in the same group. The
// tag is the first of these that applies:
//
//   - the non-empty text between the first '{' and the next '}', as in Redis Cluster;
//   - the resource name R, for the auxiliary keys of the phonon library: phonon_R.nodelist,
//     phonon_R.refcount, phonon_R.times_modified, phonon_R.reflist, phonon_R.completions and R.lock;
//   - the key itself. The payload of resource R is stored under the key R.
//
// The prefix phonon_ is stripped only once, and never from a lock key, because a resource name may itself start
// with it. If R would be empty, the tag is the key. The result aliases key.
func Tag(key []byte) []byte {
	if open := bytes.IndexByte(key, '{'); open >= 0 {
		if n := bytes.IndexByte(key[open+1:], '}'); n > 0 {
			return key[open+1 : open+1+n]
		}
	}
	if resource, ok := resource(key); ok && len(resource) > 0 {
		return resource
	}
	return key
}

// resource returns R if key is one that the phonon library keeps for the object R, such as R.lock.
func resource(key []byte) ([]byte, bool) {
	dot := bytes.LastIndexByte(key, '.')
	if dot < 0 {
		return nil, false
	}
	switch string(key[dot:]) { // this conversion does not allocate
	case ".lock":
		return key[:dot], true
	case ".nodelist", ".refcount", ".times_modified", ".reflist", ".completions":
		const prefix = "phonon_"
		if dot >= len(prefix) && string(key[:len(prefix)]) == prefix {
			return key[len(prefix):dot], true
		}
	}
	return nil, false
}

// Slot returns CRC16(Tag(key)) mod 16384. This matches Redis's CLUSTER KEYSLOT, except for phonon's auxiliary
// keys.
func Slot(key []byte) uint16 { return slotOf(Tag(key)) }

func slotOf(tag []byte) uint16 { return crc16(tag) % placement.SlotCount }

// crc16 is CRC-16/XMODEM: polynomial 0x1021, initial value 0, not reflected
// (https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/).
func crc16(b []byte) uint16 {
	var crc uint16
	for _, c := range b {
		crc = crc<<8 ^ crcTable[byte(crc>>8)^c]
	}
	return crc
}

var crcTable = func() (table [256]uint16) {
	for i := range table {
		crc := uint16(i) << 8
		for range 8 {
			carry := crc&0x8000 != 0
			crc <<= 1
			if carry {
				crc ^= 0x1021
			}
		}
		table[i] = crc
	}
	return table
}()

// Rules are placement rules, sorted by descending prefix length.
//
// Rules match the tag of a key, so all keys of a resource are placed together. The prefix "eu:" matches
// eu:User.1, phonon_eu:User.1.nodelist and eu:User.1.lock, but not eu:{x}, whose tag is x.
type Rules []placement.Rule

// region returns the region of the longest rule that matches tag, or false if none does. The region is "" if
// the rule spreads its keys.
func (rs Rules) region(tag []byte) (string, bool) {
	for _, r := range rs {
		if len(tag) >= len(r.Prefix) && string(tag[:len(r.Prefix)]) == r.Prefix {
			return r.Region, true
		}
	}
	return "", false
}

// Table maps keys to the regions that own them. It is immutable and safe for concurrent use. Each change
// creates a new table with a higher epoch.
type Table struct {
	epoch   uint64
	ranges  slotRanges // placement of the keys that match no rule
	spread  slotRanges // placement of the keys whose rule names no region; nil if there is no such rule
	rules   Rules
	regions map[string]bool // the regions that may own keys
	primary string          // the region that owns all keys that match no rule; "" if those are spread
	only    string          // the region that owns all keys; "" if several regions may own some

	// The tables before and after the running migration, if any; ranges, spread and rules are then empty.
	migration *Places
	progress  *Progress // progress of the running migration; nil if there is none
	latest    uint64    // the number of the latest migration, running or finished

	homes map[string]string // by group: the region where its leader should run, for error messages; defaults to its name
}

// slotRanges maps slots to regions. The ranges are sorted and contiguous.
type slotRanges []placement.Range

// newSlotRanges sorts list and checks that it covers every slot exactly once.
func newSlotRanges(list []placement.Range) (slotRanges, error) {
	rs := slotRanges(slices.Clone(list))
	slices.SortFunc(rs, func(a, b placement.Range) int { return cmp.Compare(a.First, b.First) })
	next := 0
	for _, r := range rs {
		switch {
		case r.Region == "":
			return nil, fmt.Errorf("%w: slots %d-%d have no region", ErrTable, r.First, r.Last)
		case int(r.First) != next || r.Last < r.First:
			return nil, fmt.Errorf("%w: slot %d is followed by range %d-%d", ErrTable, next-1, r.First, r.Last)
		}
		next = int(r.Last) + 1
	}
	if next != placement.SlotCount {
		return nil, fmt.Errorf("%w: the ranges end with slot %d, the last slot is %d",
			ErrTable, next-1, placement.SlotCount-1)
	}
	return rs, nil
}

// owner returns the region of a slot.
func (rs slotRanges) owner(slot uint16) string {
	i, _ := slices.BinarySearchFunc(rs, slot, func(r placement.Range, slot uint16) int {
		return cmp.Compare(r.Last, slot)
	})
	return rs[i].Region
}

// only returns the region that owns all slots, "" if there are several.
func (rs slotRanges) only() string {
	if slices.ContainsFunc(rs, func(r placement.Range) bool { return r.Region != rs[0].Region }) {
		return ""
	}
	return rs[0].Region
}

// NewTable returns a table. ranges places the keys that match no rule. spread places the keys whose rule has no
// region, and may be nil if there is no such rule. Each must cover every slot exactly once. Rule prefixes must
// be unique and non-empty. Errors wrap [ErrTable].
func NewTable(epoch uint64, ranges, spread []placement.Range, rules []placement.Rule) (_ *Table, err error) {
	t := &Table{epoch: epoch, rules: slices.Clone(rules), regions: map[string]bool{}}
	t.ranges, err = newSlotRanges(ranges)
	if err != nil {
		return nil, err
	}
	if spread != nil {
		t.spread, err = newSlotRanges(spread)
		if err != nil {
			return nil, err
		}
	}
	for _, r := range slices.Concat(t.ranges, t.spread) {
		t.regions[r.Region] = true
	}
	t.primary = t.ranges.only()

	if len(rules) > placement.MaxRules {
		return nil, fmt.Errorf("%w: %d rules, at most %d are supported", ErrTable, len(rules), placement.MaxRules)
	}
	slices.SortFunc(t.rules, func(a, b placement.Rule) int {
		return cmp.Or(cmp.Compare(len(b.Prefix), len(a.Prefix)), cmp.Compare(a.Prefix, b.Prefix))
	})
	for i, r := range t.rules {
		switch {
		case r.Prefix == "" || r.Region == "" && spread == nil:
			return nil, fmt.Errorf("%w: rule %q -> %q lacks a prefix or a region", ErrTable, r.Prefix, r.Region)
		case i > 0 && r.Prefix == t.rules[i-1].Prefix:
			return nil, fmt.Errorf("%w: two rules for %q", ErrTable, r.Prefix)
		case r.Region != "":
			t.regions[r.Region] = true
		}
	}

	if len(t.regions) == 1 {
		t.only = t.primary
	}
	return t, nil
}

// place returns the group that owns the keys with the given tag.
func (t *Table) place(tag []byte) string {
	switch region, ok := t.rules.region(tag); {
	case !ok && t.primary != "":
		return t.primary
	case !ok:
		return t.ranges.owner(slotOf(tag))
	case region == "":
		return t.spread.owner(slotOf(tag))
	default:
		return region
	}
}

// Owners filters regions to the ones that can own keys.
func (t *Table) Owners(regions []string) []string {
	return slices.DeleteFunc(slices.Clone(regions), func(r string) bool { return !t.regions[r] })
}

// Primary returns the region that owns all keys that match no rule, or "" if they are spread or migrating.
func (t *Table) Primary() string { return t.primary }

// Epoch returns the version of the table, which increases with each change.
func (t *Table) Epoch() uint64 { return t.epoch }

// Owner returns the group that owns all keys of c. ok is false if they span groups.
func (r *Router) Owner(c command.Call) (group string, ok bool) {
	return r.owner(r.cfg.Table.Load(), &c)
}

// owner is like [Router.Owner] with a given table. whole is true if the named group can execute all of c: it owns every
// key of c, and every key that a pattern in c, as in SORT BY, can match.
func (r *Router) owner(table *Table, c *command.Call) (name string, whole bool) {
	var buf [8][]byte
	// A command on the whole key space, such as KEYS, has a single owner only if one group owns all keys.
	if c.Spec.Scatter == command.AllGroups {
		if c.Spec.Join == command.Pages && table.latest > 0 {
			return "", false // a SCAN cursor may date from a time when the keys spanned groups
		}
		return table.only, table.only != ""
	}
	keys, ok := c.Spec.Keys(buf[:0], c.Args)
	if !ok || len(keys) == 0 {
		return r.keyless(table), true // if the arguments are invalid, the group replies with the error
	}
	name = table.Region(keys[0])
	for _, k := range keys[1:] {
		if table.Region(k) != name {
			return "", false
		}
	}
	return name, table.hasMatches(c, name)
}

// keyless returns the group for calls without keys: the primary region if there is one, else this node's
// region. The primary region is preferred because scripts may access keys that they do not declare.
func (r *Router) keyless(table *Table) string { return cmp.Or(table.primary, r.cfg.Home) }
