package oplog

import (
	"github.com/cespare/xxhash/v2"

	"phonond/redisproto/command"
)

// The most that a [Decoder] keeps between entries: enough for a long pipeline of short commands, in 0.8 MiB. A larger
// entry allocates the rest.
const (
	reusedCalls        = 4096
	reusedArgs         = 4 * reusedCalls
	reusedSignatures   = 1024
	maxReusedSignature = 128 // bytes
)

// Decoder decodes one entry after another, and reuses the memory of their calls and lists of arguments. The zero
// value is ready for use. It is not safe for concurrent use.
type Decoder struct {
	calls []command.Call // those of the current entry; the capacity is the rest
	args  [][]byte
	// signatures holds recent values of [command.Call.Client] by hash. They are immutable, so calls may share them.
	signatures []*string
}

// Decode is like [DecodeEntry], but the calls of the result are valid only until [Decoder.Release]. The bytes of an
// argument stay valid.
func (r *Decoder) Decode(b []byte) (*Entry, error) {
	return (&decoder{b: b, reused: r}).entry()
}

// Release ends the use of the decoded entries. It erases the reused memory, so that their bytes can be freed, and whoever
// keeps a call by mistake fails at once.
func (r *Decoder) Release() {
	clear(r.calls)
	clear(r.args)
	r.calls, r.args = r.calls[:0], r.args[:0]
}

// takeCalls returns n zero calls, or nil if r is nil, n is 0, or they do not fit.
func (r *Decoder) takeCalls(n int) []command.Call {
	if r == nil {
		return nil
	}
	return take(&r.calls, n, reusedCalls)
}

// takeArgs is like takeCalls.
func (r *Decoder) takeArgs(n int) [][]byte {
	if r == nil {
		return nil
	}
	return take(&r.args, n, reusedArgs)
}

// take appends n zero elements to used, and returns them, unless it would exceed limit.
func take[T any](used *[]T, n, limit int) []T {
	start, end := len(*used), len(*used)+n
	if n == 0 || end > limit {
		return nil
	}
	if end > cap(*used) { // the elements in use stay where they are
		*used = make([]T, start, min(2*end, limit))
	}
	*used = (*used)[:end]
	return (*used)[start:end:end]
}

// signature returns a string with the given bytes. r may be nil.
func (r *Decoder) signature(b []byte) *string {
	if r == nil || len(b) > maxReusedSignature {
		return new(string(b))
	}
	if r.signatures == nil {
		r.signatures = make([]*string, reusedSignatures)
	}
	slot := &r.signatures[xxhash.Sum64(b)%reusedSignatures]
	if *slot == nil || **slot != string(b) {
		*slot = new(string(b))
	}
	return *slot
}
