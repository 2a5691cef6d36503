package client

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
)

// Position is the place of an event in its source. The zero value is before all events.
type Position struct {
	kind             positionKind
	offset           int64
	millis, sequence uint64
}

type positionKind byte

const (
	noPosition positionKind = iota
	offsetPosition
	streamPosition
)

// Offset returns the position of an event that has a number, such as a line of a file or a message of Kafka.
func Offset(n int64) Position { return Position{kind: offsetPosition, offset: n} }

// ParsePosition parses the id of a stream's entry, such as "1700000000000-0", or an offset.
func ParsePosition(text string) (Position, error) {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return Offset(n), nil
	}
	first, second, _ := strings.Cut(text, "-")
	millis, err1 := strconv.ParseUint(first, 10, 64)
	sequence, err2 := strconv.ParseUint(second, 10, 64)
	if err1 != nil || err2 != nil {
		return Position{}, fmt.Errorf("%w: the position %.100q is neither an integer nor a stream id", ErrRecord, text)
	}
	return Position{kind: streamPosition, millis: millis, sequence: sequence}, nil
}

// IsZero reports whether p is the position of a new source.
func (p Position) IsZero() bool { return p.kind == noPosition }

// Offset returns the number of a position that [Offset] has made, and otherwise 0.
func (p Position) Offset() int64 { return p.offset }

// String returns the offset or the stream id. The zero value is "0", after which XREAD returns all entries.
func (p Position) String() string { return cmp.Or(p.cell(), "0") }

// cell returns the position as the AGG commands write it. That of a new source is empty.
func (p Position) cell() string {
	switch p.kind {
	case offsetPosition:
		return strconv.FormatInt(p.offset, 10)
	case streamPosition:
		return fmt.Sprintf("%d-%d", p.millis, p.sequence)
	}
	return ""
}

// after reports whether p is later than a position of the same kind, or than the zero value.
func (p Position) after(q Position) bool {
	laterInStream := p.millis > q.millis || p.millis == q.millis && p.sequence > q.sequence
	return q.IsZero() || p.offset > q.offset || laterInStream
}

// before reports whether p is earlier than a position of the same kind. The zero value is before all others.
func (p Position) before(q Position) bool { return p != q && !q.IsZero() && q.after(p) }
