package datatype

import (
	"strconv"

	"phonond/fsm/changefeed"
	"phonond/fsm/internal/dict"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/fsm/internal/stream"
)

// maxPatchElements limits the elements that a patch may change, because it runs as one transaction, which
// blocks the target Redis.
const maxPatchElements = 16 * changefeed.MaxCommandElements

// minPatchedTTL is the minimum remaining TTL, in ms, of an old value that may be patched. If the target's
// clock is ahead, a value closer to expiry may already be gone there, and the patch would create a partial
// value.
const minPatchedTTL = 60_000

func (i *image) Patch(c *changefeed.Change, key string) (commands [][]any, ok bool) {
	was, _ := c.Old.(*image)
	if was == nil || !i.patchableFrom(was) {
		return nil, false
	}

	// A patch may change at most half of the elements, or half of the bytes of a string.
	p := patch{left: i.Len() / 2}
	if !i.value.IsString() {
		p.left = min(p.left, maxPatchElements)
	}
	p.builder = builder{
		key: key,
		yield: func(command []any) bool {
			commands = append(commands, command)
			return true
		},
	}
	switch now := i.value.Object().(type) {
	case nil:
		p.text(was.value.Str(), i.value.Str())
	case object.List:
		p.list(was.value.Object().(object.List), now)
	case object.Set:
		difference(&p, was.value.Object().(object.Set).Elements, now.Elements, "SREM", func(n *dict.Item[struct{}]) {
			p.add("SADD", n.Key)
		})
	case object.Hash:
		difference(&p, was.value.Object().(object.Hash).Elements, now.Elements, "HDEL", func(n *dict.Item[string]) {
			p.add("HSET", n.Key, n.Val)
		})
	case *stream.Stream:
		p.stream(was.value.Object().(*stream.Stream), now)
	case object.ZSet:
		difference(&p, was.value.Object().(object.ZSet).Scores, now.Scores, "ZREM", func(n *dict.Item[float64]) {
			p.add("ZADD", numeric.FormatScore(n.Val), n.Key)
		})
	}
	p.flush()
	return commands, p.left >= 0
}

// patchableFrom reports whether a patch may turn the earlier image into i.
func (i *image) patchableFrom(was *image) bool {
	if was.value.Kind() != i.value.Kind() {
		return false
	}
	if was.value.Packed() || i.value.Packed() { // a packed collection is too small to be worth a patch
		return false
	}
	// If the old value expires in the target before the patch arrives, the patch creates a partial value. An unchanged
	// deadline deletes that again, but a new one may keep it. So the old deadline must then be far enough away.
	expiryChanged := was.key.Expiry != 0 && was.key.Expiry != i.key.Expiry
	return !expiryChanged || i.taken.ClockOf(was.key.Expiry) >= i.taken.Clock+minPatchedTTL
}

func (i *image) PatchDeadline(c *changefeed.Change) int64 {
	if was, _ := c.Old.(*image); was != nil && was.key.Expiry != 0 && was.key.Expiry != i.key.Expiry {
		return i.taken.UnixOf(was.key.Expiry)
	}
	return 0
}

// patch collects the commands that update a value. If left becomes negative, the patch is too large, and the
// value is sent whole.
type patch struct {
	builder
	left int // number of elements that the patch may still change
}

// addCommand adds a complete command, unlike add, which batches elements.
func (p *patch) addCommand(command ...any) {
	p.flush()
	p.yield(command)
}

// difference adds the commands that turn the old elements (was) into the new ones (now), both large. It calls set for
// each new or changed element, and only then deletes the missing ones with the command remove, so that the key never
// becomes empty and disappears.
func difference[V comparable](p *patch, was, now object.Elements[V], remove string, set func(*dict.Item[V])) {
	var gone []string
	object.Diff(was, now, func(n *dict.Item[V], exists bool) bool {
		p.left--
		if exists {
			set(n)
		} else {
			gone = append(gone, n.Key)
		}
		return p.left >= 0
	})
	for _, name := range gone {
		p.add(remove, name)
	}
}

// list adds the commands that turn the old list (was) into the new one (now): trim the ends, overwrite changed
// elements, and push new ones. If the two do not overlap, the new list is sent whole.
func (p *patch) list(was, now object.List) {
	// The lists have n positions in common, which start at index inWas of the old one and inNow of the new one.
	inWas, inNow, n := object.Overlap(was, now)
	p.left -= now.Len() - n
	if n <= 0 || p.left < 0 {
		p.left = -1
		return
	}
	if n < was.Len() {
		p.addCommand("LTRIM", p.key, strconv.Itoa(inWas), strconv.Itoa(inWas+n-1))
	}
	object.DiffLists(was, now, func(i int, element string) bool {
		p.left -= 1 + now.Len()/changefeed.MaxCommandElements // LSET is O(N) in Redis, so charge by list length
		p.addCommand("LSET", p.key, strconv.Itoa(i), element)
		return p.left >= 0
	})
	if p.left < 0 {
		return
	}
	now.Each(inNow+n, func(_ int, element string) bool {
		p.add("RPUSH", element)
		return true
	})
	now.EachBack(inNow-1, func(_ int, element string) bool {
		p.add("LPUSH", element)
		return true
	})
}

// text adds the SETRANGE commands that turn the old string into the new one. A shorter one is sent whole.
func (p *patch) text(was, now string) {
	from, to := 0, len(now)
	if len(was) > to {
		p.left = -1
		return
	}
	for from < len(was) && was[from] == now[from] {
		from++
	}
	for len(was) == len(now) && to > from && was[to-1] == now[to-1] {
		to--
	}
	p.left -= to - from
	if p.left < 0 {
		return
	}
	for ; from < to; from += changefeed.MaxCommandString {
		p.addCommand("SETRANGE", p.key, strconv.Itoa(from), now[from:min(from+changefeed.MaxCommandString, to)])
	}
}
