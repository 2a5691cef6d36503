package fsm

import (
	"iter"
	"math"

	"phonond/fsm/changefeed"
)

type image struct {
	record
	taken    instant
	expireAt int64 // deadline in Unix ms, 0 for never
}

// change returns the change that the current command makes to a key.
func (m *machine) change(db int, key string) changefeed.Change {
	return changefeed.Change{DB: db, Key: key, Version: m.version, Index: m.applyingIndex, Clock: m.clock}
}

// feedChange adds a key that has just been changed or deleted to c. old is its previous item, or nil.
func (m *machine) feedChange(c *changefeed.Feed, db int, key string, old *item[record]) {
	if !c.Covers(db, key) {
		return
	}
	c.Add(m.change(db, key), func() changefeed.Image {
		// An old value stored by the current entry is not kept: its collection may have been edited in place.
		if old == nil || m.owns(&old.val) || old.val.size() < c.MinKept || m.expired(&old.val) || old.val.held() {
			return nil
		}
		return m.imageOf(&old.val)
	})
}

func (m *machine) Image(db int, key string) (i changefeed.Image, ok bool) {
	n := m.ks[db].keys.get([]byte(key))
	if n == nil || m.expired(&n.val) {
		return nil, false
	}
	return m.imageOf(&n.val), true
}

func (m *machine) imageOf(e *record) *image {
	i := &image{record: *e, taken: m.instant()}
	if e.expiry() != 0 {
		i.expireAt = i.taken.unixOf(e.expiry())
	}
	return i
}

func (m *machine) Images(db int, cursor uint64, count int, f func(key string, i changefeed.Image)) (next uint64) {
	return m.ks[db].keys.scan(cursor, count, func(key string, e record) {
		if !m.expired(&e) {
			f(key, m.imageOf(&e))
		}
	})
}

func (m *machine) DeletedSince(db int, since uint64) bool {
	for _, version := range m.deletions.byHash {
		if version > since {
			return true
		}
	}
	return m.ReplacedSince(db, since)
}

func (m *machine) ReplacedSince(_ int, since uint64) bool {
	for _, version := range m.deletions.byDatabase {
		if version > since {
			return true
		}
	}
	return false
}

func (i *image) Type() string { return i.kind().String() }

func (i *image) Len() int {
	if i.isString() {
		return len(i.str())
	}
	return i.obj().len()
}

func (i *image) Bytes() int64 { return i.record.size() }

// size estimates the memory of the value, in bytes.
func (e *record) size() int64 {
	if e.isString() {
		return int64(len(e.str()))
	}
	return e.obj().bytes()
}

func (i *image) Version() uint64 { return i.revision.version() }

func (i *image) ExpireAt() int64 { return i.expireAt }

func (i *image) Held() bool { return i.record.held() }

func (e *record) held() bool { return e.lock() != nil || e.plain() != nil && e.expiry() != 0 }

func (i *image) Elements() iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		switch o := i.obj().(type) {
		case nil:
			yield(i.str(), "")
		case list:
			o.each(0, func(_ int, element string) bool { return yield(element, "") })
		case set:
			o.each(func(member string) bool { return yield(member, "") })
		case hash:
			o.each(yield)
		case zset:
			o.each(func(m zmember) bool { return yield(m.name, formatScore(m.score)) })
		case stream:
			o.each(streamID{}, maxStreamID, func(e streamEntry) bool {
				for _, text := range append([]string{e.id.String()}, e.elems()...) {
					if !yield(text, "") {
						return false
					}
				}
				return true
			})
		}
	}
}

func (i *image) Build(key string) iter.Seq[[]any] {
	return func(yield func([]any) bool) {
		if i.isString() {
			i.buildString(key, yield)
			return
		}
		b := builder{key: key, yield: yield}
		if s, ok := i.obj().(stream); ok {
			p := patch{builder: b, left: math.MaxInt}
			p.stream(stream{}, s)
			p.flush()
			return
		}
		for element, value := range i.Elements() {
			switch i.kind() {
			case kindList:
				b.add("RPUSH", element)
			case kindSet:
				b.add("SADD", element)
			case kindHash:
				b.add("HSET", element, value)
			case kindZSet:
				b.add("ZADD", value, element)
			}
			if b.stopped {
				return
			}
		}
		b.flush()
	}
}

// Size limits for the commands that Build generates, because each one blocks the target Redis while it runs.
const (
	buildBytes    = 64 << 10
	buildElements = 512
	buildString   = 128 << 10 // bytes per string command; cheap for Redis, but the network may be slow
)

func (i *image) buildString(key string, yield func([]any) bool) {
	name, rest := "SET", i.str()
	for {
		n := min(len(rest), buildString)
		if !yield([]any{name, key, rest[:n]}) {
			return
		}
		if name, rest = "APPEND", rest[n:]; rest == "" {
			return
		}
	}
}

// builder batches elements into commands.
type builder struct {
	key     string
	yield   func([]any) bool
	stopped bool // yield has returned false

	command  []any
	elements int
	bytes    int
}

// add appends the arguments for one element to the current command, or starts a new command with the given
// name.
func (b *builder) add(name string, args ...string) {
	size := 0
	for _, a := range args {
		size += len(a)
	}
	if b.elements == buildElements || b.elements > 0 && (b.bytes+size > buildBytes || b.command[0] != name) {
		b.flush()
	}
	if b.elements == 0 {
		b.command = append(b.command, name, b.key)
	}
	for _, a := range args {
		b.command = append(b.command, a)
	}
	b.elements++
	b.bytes += size
}

// flush yields the current command.
func (b *builder) flush() {
	if b.elements > 0 && !b.stopped {
		b.stopped = !b.yield(b.command)
	}
	b.command, b.elements, b.bytes = nil, 0, 0
}
