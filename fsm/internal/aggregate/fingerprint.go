package aggregate

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"phonond/fsm/streamid"
)

// Before reports whether position a precedes b. It is false unless both are integers, or both are stream ids.
func Before(a, b string) bool {
	if x, err := strconv.ParseInt(a, 10, 64); err == nil {
		y, err := strconv.ParseInt(b, 10, 64)
		return err == nil && x < y
	}
	x, ok := streamid.Parse([]byte(a), 0)
	y, otherOK := streamid.Parse([]byte(b), 0)
	return ok && otherOK && strings.Contains(b, "-") && x.Before(y)
}

// Skips reports whether there may be events between two positions.
func Skips(counted, next string) bool {
	n, err := strconv.ParseInt(counted, 10, 64)
	return Before(counted, next) && (err != nil || next != strconv.FormatInt(n+1, 10))
}

// HeadSamples is how many of a source's first events its fingerprint has.
const HeadSamples = 8

// Sample is "position:hash", where hash is the client's hash of that event: eight digits for its keys, and optionally
// eight for its sums, which only clients compare.
type Sample string

var sampleForm = regexp.MustCompile(`^(-?\d{1,19}|\d{1,20}-\d{1,20}):([0-9a-f]{8}){1,2}$`)

// Position returns that of the sampled event.
func (s Sample) Position() string {
	position, _, _ := strings.Cut(string(s), ":")
	return position
}

// keys returns the sample without the digits for the sums.
func (s Sample) keys() Sample { return s[:min(len(s), len(s.Position())+len(":00000000"))] }

// Fingerprint lets a reader tell a source from another that has the same name and positions.
type Fingerprint struct {
	Head []Sample // of the first events, which are consecutive
	Tail Sample   // of the last event counted, or empty
	// Start is where a reader has begun, as long as that event is not counted.
	Start string
}

// ParseSamples returns the fingerprint with the samples in head, which are separated by commas, and tail.
func ParseSamples(head, tail string) (f Fingerprint, ok bool) {
	f.Tail = Sample(tail)
	if head != "" {
		for _, s := range strings.SplitN(head, ",", HeadSamples) {
			f.Head = append(f.Head, Sample(s))
		}
	}
	invalid := func(s Sample) bool { return !sampleForm.MatchString(string(s)) }
	if slices.ContainsFunc(f.Head, invalid) || tail != "" && invalid(f.Tail) {
		return Fingerprint{}, false
	}
	return f, true
}

// HeadText returns the first argument of [ParseSamples].
func (f Fingerprint) HeadText() string {
	head := make([]string, len(f.Head))
	for i, s := range f.Head {
		head[i] = string(s)
	}
	return strings.Join(head, ",")
}

// Encode returns the list (head, tail, start).
func (f Fingerprint) Encode() string { return string(Join(f.HeadText(), string(f.Tail), f.Start)) }

// DecodeFingerprint is the inverse of [Fingerprint.Encode]. It returns the zero value for any other text.
func DecodeFingerprint(text string) (f Fingerprint) {
	if items := List(text).Items(); len(items) == 3 {
		f, _ = ParseSamples(items[0], items[1])
		f.Start = items[2]
	}
	return f
}

// At returns the fingerprint of the source when it is at a position, or at none.
func (f Fingerprint) At(position string) Fingerprint {
	if position == "" {
		return Fingerprint{Start: f.Start}
	}
	later := func(s Sample) bool { return s.Position() != position && !Before(s.Position(), position) }
	at := Fingerprint{Head: slices.DeleteFunc(slices.Clone(f.Head), later)}
	if Before(position, f.Start) {
		at.Start = f.Start
	}
	if !later(f.Tail) {
		at.Tail = f.Tail
	}
	return at
}

// Extended returns the fingerprint after a batch that follows the position previous.
func (f Fingerprint) Extended(previous string, batch Fingerprint) Fingerprint {
	head := f.At(previous).Head
	if n := len(head); n == 0 || head[n-1].Position() == previous {
		head = append(head, batch.Head...)
	}
	return Fingerprint{Head: head[:min(len(head), HeadSamples)], Tail: batch.Tail}
}

// Supplemented returns the fingerprint with those samples of a second reading that precede its head or follow its tail.
func (f Fingerprint) Supplemented(reread Fingerprint) Fingerprint {
	if len(reread.Head) > 0 && (len(f.Head) == 0 || Before(reread.Head[0].Position(), f.Head[0].Position())) {
		last := reread.Head[len(reread.Head)-1].Position()
		covered := func(s Sample) bool { return !Before(last, s.Position()) }
		head := slices.Concat(reread.Head, slices.DeleteFunc(slices.Clone(f.Head), covered))
		f.Head = head[:min(len(head), HeadSamples)]
	}
	if f.Tail == "" || Before(f.Tail.Position(), reread.Tail.Position()) {
		f.Tail = reread.Tail
	}
	return f
}

// Contradicts reports whether the two sources have different keys at some position.
func (f Fingerprint) Contradicts(other Fingerprint) bool {
	for _, s := range append(slices.Clip(f.Head), f.Tail) {
		differs := func(o Sample) bool { return o.keys() != s.keys() && o.Position() == s.Position() }
		if slices.ContainsFunc(other.Head, differs) || differs(other.Tail) {
			return true
		}
	}
	return false
}

// SharesKeys reports whether the two sources have the same keys at some position. An event without keys does not count.
func (f Fingerprint) SharesKeys(other Fingerprint) bool {
	return slices.ContainsFunc(append(slices.Clip(f.Head), f.Tail), func(s Sample) bool {
		hasKeys := s != "" && !strings.HasSuffix(string(s.keys()), ":00000000")
		same := func(o Sample) bool { return o.keys() == s.keys() }
		return hasKeys && (same(other.Tail) || slices.ContainsFunc(other.Head, same))
	})
}

// headPositions returns the positions of the first n samples of the head, separated by commas.
func (f Fingerprint) headPositions(n int) string {
	positions := make([]string, n)
	for i := range positions {
		positions[i] = f.Head[i].Position()
	}
	return strings.Join(positions, ",")
}
