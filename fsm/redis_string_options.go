package fsm

import (
	"math"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/expiry"
	"phonond/fsm/internal/numeric"
	"phonond/redisproto/resp"
)

// setOptions are the options of SET and GETEX.
type setOptions struct {
	nx, xx, get, keepTTL, persist bool
	expiry                        *expiryOption
	ttl                           []byte // argument of the expiry option
	ifeq, ifne                    bool   // store only if the current string equals comparison, or does not
	comparison                    []byte
}

// expiryOption describes an option that sets a TTL, such as EX.
type expiryOption struct {
	name     string
	unit     int64 // ms per unit of the option's argument
	absolute bool  // the argument is a Unix time, not a TTL
}

var expiryOptions = []expiryOption{
	{name: "EX", unit: 1000},
	{name: "PX", unit: 1},
	{name: "EXAT", unit: 1000, absolute: true},
	{name: "PXAT", unit: 1, absolute: true},
}

// parseSetOptions parses the options of SET, or those of GETEX if set is false. ok is false if their syntax is
// wrong. It does not check the number of the expiry option.
func parseSetOptions(set bool, args [][]byte) (o setOptions, ok bool) {
	for i := 0; i < len(args); i++ {
		switch a := args[i]; {
		case set && cmdarg.Is(a, "NX") && !o.xx && !o.compares():
			o.nx = true
		case set && cmdarg.Is(a, "XX") && !o.nx && !o.compares():
			o.xx = true
		case set && (cmdarg.Is(a, "IFEQ") || cmdarg.Is(a, "IFNE")) && !o.conditional() && i+1 < len(args):
			i++
			o.ifeq = cmdarg.Is(a, "IFEQ")
			o.ifne = cmdarg.Is(a, "IFNE")
			o.comparison = args[i]
		case set && cmdarg.Is(a, "GET"):
			o.get = true
		case set && cmdarg.Is(a, "KEEPTTL") && o.expiry == nil:
			o.keepTTL = true
		case !set && cmdarg.Is(a, "PERSIST") && o.expiry == nil:
			o.persist = true
		default:
			e := findExpiryOption(a)
			conflicts := o.keepTTL || o.persist || (o.expiry != nil && o.expiry != e)
			if e == nil || i+1 == len(args) || conflicts {
				return o, false
			}
			i++
			o.expiry = e
			o.ttl = args[i]
		}
	}
	return o, true
}

func (o *setOptions) compares() bool { return o.ifeq || o.ifne }

func (o *setOptions) conditional() bool { return o.nx || o.xx || o.compares() }

// allows reports whether SET may replace the record old, which is nil if the key does not exist.
func (o *setOptions) allows(old *record) bool {
	switch {
	case o.compares():
		equal := old != nil && old.IsString() && old.Str() == string(o.comparison)
		return equal == o.ifeq
	case o.nx:
		return old == nil
	}
	return !o.xx || old != nil
}

func findExpiryOption(arg []byte) *expiryOption {
	for i := range expiryOptions {
		if cmdarg.Is(arg, expiryOptions[i].name) {
			return &expiryOptions[i]
		}
	}
	return nil
}

// deadline returns the expiry that the options set, and whether it has already passed.
func (o *setOptions) deadline(v *view, name string) (at expiry.Time, passed bool, errReply resp.Value) {
	switch {
	case o.expiry == nil:
		return 0, false, resp.Value{}
	case o.expiry.absolute:
		return v.parseUnixTime(name, o.ttl, o.expiry.unit)
	}
	at, errReply = v.parseTTL(name, o.ttl, o.expiry.unit)
	return at, false, errReply
}

// parseTTL parses a positive TTL in units of unit ms, and returns the deadline.
func (v *view) parseTTL(name string, arg []byte, unit int64) (at expiry.Time, errReply resp.Value) {
	n, ok := numeric.ParseInt(arg)
	switch {
	case !ok:
		return 0, resp.ErrNotInteger
	case n <= 0 || n > math.MaxInt64/unit || n*unit > math.MaxInt64-max(v.now(), v.wallNow()):
		return 0, resp.ErrInvalidExpire(name)
	}
	return expiry.At(v.now() + n*unit), resp.Value{}
}

// parseUnixTime parses a positive Unix time in units of unit ms. It returns the deadline, and whether it has
// already passed.
func (v *view) parseUnixTime(name string, arg []byte, unit int64) (at expiry.Time, passed bool, errReply resp.Value) {
	n, ok := numeric.ParseInt(arg)
	switch {
	case !ok:
		return 0, false, resp.ErrNotInteger
	case n <= 0 || n > math.MaxInt64/unit:
		return 0, false, resp.ErrInvalidExpire(name)
	}
	at, passed = v.expiryOf(n * unit)
	return at, passed, resp.Value{}
}

// pinnedDeadline is the distance in ms below which an absolute deadline makes a script depend on the clock.
//
// The leader runs a script first, and logs its writes afterwards. If a deadline passed in between, the replicas would
// delete a key that the script saw as stored. [ReadSet.Pin] prevents that. A distant deadline needs no pin, because the
// script's time limit and the leader's queue bound the gap to seconds.
const pinnedDeadline = 10 * 60 * 1000

// expiryOf converts a Unix time in ms to an expiry, and reports whether it has passed. Here 0 does not mean never.
func (v *view) expiryOf(unix int64) (at expiry.Time, passed bool) {
	left := unix - v.wallNow()
	switch {
	case unix <= v.wallNow():
		return expiry.At(v.now()), true
	case left < pinnedDeadline:
		v.pin()
	}
	if v.legacyRelativeDeadlines() {
		return expiry.At(expiry.AddCapped(v.now(), left)), false
	}
	// The deadline stays a wall time, which an expiry.Time holds as a negative number.
	return expiry.Time(-unix), false
}
