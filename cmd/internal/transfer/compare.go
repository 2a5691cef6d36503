package transfer

import (
	"context"
	"errors"
	"slices"
	"strconv"

	"github.com/redis/go-redis/v9"
)

// verdict is the result of comparing a key.
type verdict int

const (
	same         verdict = iota
	gone                 // the source no longer has the key, or the copy skipped it
	missing              // the target does not have the key
	different            // the values differ
	differentTTL         // the values are equal, but the TTLs differ
)

// tolerance is the accepted TTL difference, in ms.
const tolerance = 1000

// compareTries is the number of comparisons before a difference is reported. A single one may fail spuriously
// if the key changes between the two reads, or if a reply is slow.
const compareTries = 3

// comparePage compares the keys of a page.
func (c *Copier) comparePage(ctx context.Context, p page) (t Tally, err error) {
	var known Tally // the copy phase has already counted these keys
	items, err := c.selectKeys(ctx, p, &known)
	if err != nil {
		return t, err
	}
	t.Checked = known.Keys
	// Skipped keys must not be reported twice. Only a reason that the copy phase never gave is certain to be about
	// other keys, which were written since.
	t.Skipped = slices.DeleteFunc(known.Skipped, func(k Keys) bool {
		return slices.ContainsFunc(c.state.Tally.Skipped, func(old Keys) bool { return old.Reason == k.Reason })
	})

	err = c.eachBatch(ctx, p, items, func(batch []item) error {
		found, err := c.compare(ctx, p.from.DB, batch)
		if err != nil {
			return err
		}
		for i, it := range batch {
			t.verdict(found[i], p.from.DB, it.key)
		}
		return nil
	})
	return t, err
}

// compare compares keys in the source and the target, retrying those that differ.
func (c *Copier) compare(ctx context.Context, db int, items []item) ([]verdict, error) {
	found := make([]verdict, len(items))
	left := make([]int, len(items)) // the indexes in items of the keys to compare
	for i := range left {
		left[i] = i
	}
	for range compareTries {
		var small []int
		for _, i := range left {
			if !items[i].large {
				small = append(small, i)
				continue
			}
			var err error
			found[i], err = c.compareLarge(ctx, db, items[i])
			if err != nil {
				return nil, err
			}
		}
		if err := c.compareWhole(ctx, db, items, small, found); err != nil {
			return nil, err
		}
		left = slices.DeleteFunc(left, func(i int) bool { return found[i] == same || found[i] == gone })
	}
	return found, nil
}

// compareWhole compares values that are small enough to read at once. For each index i in places, it stores the verdict
// on items[i] in found[i].
func (c *Copier) compareWhole(ctx context.Context, db int, items []item, places []int, found []verdict) error {
	if len(places) == 0 {
		return nil
	}
	batch := make([]item, len(places))
	for i, at := range places {
		batch[i] = items[at]
	}
	ours, err := c.from.read(ctx, db, batch)
	if err != nil {
		return err
	}
	theirs, err := c.to.readAny(ctx, c.target(db), batch)
	if err != nil {
		return err
	}
	for i, at := range places {
		found[at] = compareValues(ours[i], theirs[i])
	}
	return nil
}

// compareValues compares a source value with a target value.
func compareValues(ours, theirs value) verdict {
	a := remaining(ours.ttl, ours.at)
	b := remaining(theirs.ttl, theirs.at)
	switch {
	case ours.kind == "" || a <= 0:
		return gone
	case theirs.kind == noSuchKey: // the key is too long for the target, which the copy has reported
		return gone
	case theirs.kind == "" && a < tolerance:
		return gone // the key expired in the target a moment earlier than in the source
	case theirs.kind == "":
		return missing
	case !ours.equal(theirs):
		return different
	case a != b && max(a-b, b-a) > tolerance+ours.late+theirs.late:
		// The TTLs differ by more than the tolerance and the round trips of the two reads can explain.
		return differentTTL
	}
	return same
}

// Pseudo-types for keys that have no comparable value.
const (
	otherType = "another type" // not the type that was expected
	noSuchKey = "no such key"  // the key is too long for this server
)

// readAny is like read, but returns the kind otherType for a key of an unexpected type instead of an error.
func (m *endpoint) readAny(ctx context.Context, db int, items []item) ([]value, error) {
	values, err := m.read(ctx, db, items)
	if !errors.Is(err, errChanged) {
		return values, err
	}
	values = make([]value, len(items))
	for i := range items {
		one, err := m.read(ctx, db, items[i:i+1])
		if errors.Is(err, errChanged) {
			one = []value{{kind: otherType, ttl: -1}}
			err = nil
		}
		if err != nil {
			return nil, err
		}
		values[i] = one[0]
	}
	return values, nil
}

// errDiffers ends the comparison of a large value.
var errDiffers = errors.New("the values differ")

// compareLarge compares a large value chunk by chunk. The values are equal if the target contains every source
// chunk and the lengths match.
func (c *Copier) compareLarge(ctx context.Context, db int, it item) (verdict, error) {
	to := c.to.db(c.target(db))
	err := c.readPacedChunks(ctx, db, it, min(chunkBytes, c.to.maxArg), func(at int64, elems []string) error {
		if err := c.checkElementSize(at, elems); err != nil {
			return err // the target would reject a request with elements this long
		}
		theirs, err := c.to.same(ctx, c.target(db), it, at, elems)
		if err == nil && !slices.Equal(elems, theirs) {
			err = errDiffers
		}
		return err
	})
	if redis.HasErrorPrefix(err, "WRONGTYPE") || errors.Is(err, errDiffers) {
		// A chunk also differs if the target lacks the key altogether. That is expected if the copy has skipped the key
		// for an element that is too long, so look for one before reporting the key as missing.
		there, failed := to.Exists(ctx, it.key).Result()
		if failed != nil || there > 0 {
			return different, failed
		}
		if err = c.from.readChunks(ctx, db, it, chunkBytes, c.checkElementSize); err == nil {
			return missing, nil
		}
	}
	if errors.Is(err, errTooLong) {
		return gone, nil // the copy phase has already reported the key as skipped
	}
	if err != nil {
		return same, err
	}

	// The target has every chunk, but may have further elements or another TTL. Index 0 is the source, 1 the target.
	var lengths [2]int64
	var values [2]value
	for i, side := range []source{c.from, c.to} {
		db := []int{db, c.target(db)}[i]
		lengths[i], err = side.length(ctx, db, it)
		if err != nil {
			return same, err
		}
		values[i], err = side.readTTL(ctx, db, it)
		if err != nil {
			return same, err
		}
	}
	found := compareValues(values[0], values[1])
	if (found == same || found == differentTTL) && lengths[0] != lengths[1] {
		return different, nil
	}
	return found, nil
}

// same reads this server's counterpart of elems, a chunk of the other server's value. For a string or list,
// that is the elements starting at the offset in at. For other types, it is the members with the same names,
// omitting missing ones.
func (m *endpoint) same(ctx context.Context, db int, it item, at int64, elems []string) ([]string, error) {
	cl := m.db(db)
	switch it.kind {
	case "string":
		text, err := cl.GetRange(ctx, it.key, at, at+int64(len(elems[0]))-1).Result()
		return []string{text}, err
	case "list":
		return cl.LRange(ctx, it.key, at, at+int64(len(elems))-1).Result()
	}

	p := cl.Pipeline()
	step := 2 // elements per member
	var asked []redis.Cmder
	for i := 0; i < len(elems); i += step {
		switch it.kind {
		case "hash":
			asked = append(asked, p.HGet(ctx, it.key, elems[i]))
		case "zset":
			asked = append(asked, p.ZScore(ctx, it.key, elems[i]))
		default:
			step = 1
			asked = append(asked, p.SIsMember(ctx, it.key, elems[i]))
		}
	}
	if err := send(ctx, p); err != nil {
		return nil, err
	}

	found := make([]string, 0, len(elems))
	for i, cmd := range asked {
		if err := cmd.Err(); errors.Is(err, redis.Nil) {
			continue
		} else if err != nil {
			return nil, err
		}
		name := elems[i*step]
		switch cmd := cmd.(type) {
		case *redis.StringCmd:
			found = append(found, name, cmd.Val())
		case *redis.FloatCmd:
			found = append(found, name, strconv.FormatFloat(cmd.Val(), 'g', -1, 64))
		case *redis.BoolCmd:
			if cmd.Val() {
				found = append(found, name)
			}
		}
	}
	return found, nil
}
