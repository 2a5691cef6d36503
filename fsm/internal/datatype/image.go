package datatype

import (
	"iter"
	"math"

	"phonond/fsm/changefeed"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/fsm/internal/stream"
	"phonond/fsm/streamid"
)

// This file implements [changefeed.Image], which turns a value into the Redis commands that create it on a mirror.

// KeyInfo is what an image knows of a key besides its value.
type KeyInfo struct {
	Expiry  expiry.Time
	Version uint64
	Held    bool
}

type image struct{ summary }

// summary must not read the elements of its value, which may be edited in place. An edit leaves the totals as they are.
type summary struct {
	value object.Value
	key   KeyInfo
	taken expiry.Instant
}

// NewImage returns the image of a key at the time now.
func NewImage(v object.Value, k KeyInfo, now expiry.Instant) changefeed.Image {
	v.Share()
	return &image{summary{value: v, key: k, taken: now}}
}

// NewSummary returns the summary of a key at the time now.
func NewSummary(v object.Value, k KeyInfo, now expiry.Instant) changefeed.Summary {
	return &summary{value: v, key: k, taken: now}
}

func (s *summary) Type() string { return s.value.Kind().String() }

func (s *summary) Len() int {
	if s.value.IsString() {
		return s.value.StrLen()
	}
	return s.value.Object().Len()
}

func (s *summary) Bytes() int64 { return s.value.Bytes() }

func (s *summary) Version() uint64 { return s.key.Version }

func (s *summary) ExpireAt() int64 {
	if s.key.Expiry == 0 {
		return 0
	}
	return s.taken.UnixOf(s.key.Expiry)
}

func (s *summary) Held() bool { return s.key.Held }

func (i *image) Elements() iter.Seq2[string, string] {
	return func(yield func(string, string) bool) {
		switch o := i.value.Object().(type) {
		case nil:
			yield(i.value.Str(), "")
		case object.List:
			o.Each(0, func(_ int, element string) bool { return yield(element, "") })
		case object.Set:
			o.Each(func(member string) bool { return yield(member, "") })
		case object.Hash:
			o.Each(yield)
		case object.ZSet:
			o.Each(func(m object.Member) bool { return yield(m.Name, numeric.FormatScore(m.Score)) })
		case *stream.Stream:
			o.Each(streamid.ID{}, streamid.Max, func(e stream.Entry) bool {
				for _, text := range append([]string{e.ID.String()}, e.Elems()...) {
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
		if i.value.IsString() {
			i.buildString(key, yield)
			return
		}
		b := builder{key: key, yield: yield}
		if s, ok := i.value.Object().(*stream.Stream); ok {
			p := patch{builder: b, left: math.MaxInt}
			p.stream(nil, s)
			p.flush()
			return
		}
		for element, value := range i.Elements() {
			switch i.value.Kind() {
			case object.KindList:
				b.add("RPUSH", element)
			case object.KindSet:
				b.add("SADD", element)
			case object.KindHash:
				b.add("HSET", element, value)
			case object.KindZSet:
				b.add("ZADD", value, element)
			}
			if b.stopped {
				return
			}
		}
		b.flush()
	}
}

func (i *image) buildString(key string, yield func([]any) bool) {
	name, rest := "SET", i.value.Str()
	for {
		n := min(len(rest), changefeed.MaxCommandString)
		if !yield([]any{name, key, rest[:n]}) {
			return
		}
		name, rest = "APPEND", rest[n:]
		if rest == "" {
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
	needsOwnCommand := b.elements > 0 && (b.bytes+size > changefeed.MaxCommandBytes || b.command[0] != name)
	if b.elements == changefeed.MaxCommandElements || needsOwnCommand {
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
	b.command = nil
	b.elements = 0
	b.bytes = 0
}
