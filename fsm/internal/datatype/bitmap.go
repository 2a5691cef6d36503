package datatype

import (
	"encoding/binary"
	"math/bits"

	"phonond/fsm/internal/cmdarg"
	"phonond/fsm/internal/cmddef"
	"phonond/fsm/internal/numeric"
	"phonond/fsm/internal/object"
	"phonond/redisproto/command"
	"phonond/redisproto/resp"
)

// BitmapCommands are the commands that treat a string as an array of bits.
var BitmapCommands = cmddef.Group("bitmap",
	write("setbit", 4, 1, setbitCmd, "key offset value",
		"Sets or clears a bit of a string, growing it as needed, and returns the previous bit.").
		Flags(command.DenyOOM).Since("2.2.0").Complexity("O(1)"),
	read("getbit", 3, 1, getbitCmd, "key offset", "Returns a bit of a string, or 0 beyond its end.").
		Flags(command.Fast).Since("2.2.0").Complexity("O(1)"),
	read("bitcount", -2, 1, bitcountCmd, "key [start end [BYTE|BIT]]", "Counts the set bits in a string.").
		Since("2.6.0").Complexity("O(N)"),
	read("bitpos", -3, 1, bitposCmd, "key bit [start [end [BYTE|BIT]]]",
		"Returns the position of the first set or clear bit in a string.").
		Since("2.8.7").Complexity("O(N)"),
	write("bitop", -4, 2, bitopCmd, "AND|OR|XOR|NOT destkey key [key ...]",
		"Stores the result of a bitwise operation on strings, and returns its length.").
		LastKey(-1, 1).Flags(command.DenyOOM).Since("2.6.0").Access("OW update", "RO access").Complexity("O(N)"),
	write("bitfield", -2, 1, bitfieldCmd,
		"key [GET encoding offset | [OVERFLOW WRAP|SAT|FAIL] SET encoding offset value | INCRBY encoding offset increment ...]",
		"Reads and changes integers of any width in a string.").
		Flags(command.DenyOOM).Since("3.2.0").NoOp(bitfieldNoOp).AccessBy(bitfieldAccess).Complexity("O(M)"),
	read("bitfield_ro", -2, 1, bitfieldROCmd, "key [GET encoding offset [GET encoding offset ...]]",
		"Reads integers of any width in a string.").
		Flags(command.Fast).Since("6.0.0").Complexity("O(M)"),
)

var (
	errBitOffset = resp.Err("ERR bit offset is not an integer or out of range")
	errBitValue  = resp.Err("ERR bit is not an integer or out of range")
)

// parseBitOffset parses a bit offset, which must lie within [MaxString] bytes.
func parseBitOffset(arg []byte) (offset int64, ok bool) {
	offset, ok = numeric.ParseInt(arg)
	return offset, ok && offset >= 0 && offset>>3 < MaxString
}

// bitMask returns the mask of a bit within its byte. Bit 0 is the most significant.
func bitMask(offset int64) byte { return 0x80 >> (offset & 7) }

// setbitCmd implements SETBIT key offset value.
func setbitCmd(t Tx, args [][]byte) resp.Value {
	offset, ok := parseBitOffset(args[2])
	if !ok {
		return errBitOffset
	}
	on, ok := numeric.ParseInt(args[3])
	if !ok || on&^1 != 0 {
		return errBitValue
	}
	s, _, ok := StringValue(t, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	i, mask := int(offset>>3), bitMask(offset)
	b := byteAt(s, i)
	was := b&mask != 0
	if i < s.StrLen() && was == (on == 1) {
		return resp.Flag(was)
	}
	b &^= mask
	if on == 1 {
		b |= mask
	}
	d := Draft(t, s, i+1, 1, 1)
	d.Write(i, []byte{b})
	t.Update(args[1], d.Value())
	t.Notify(object.KindString, "setbit", args[1])
	return resp.Flag(was)
}

// byteAt returns a byte of a string, or 0 beyond its end.
func byteAt(s *object.Value, i int) byte {
	if i >= s.StrLen() {
		return 0
	}
	return s.Substr(i, i+1)[0]
}

// getbitCmd implements GETBIT key offset.
func getbitCmd(v View, args [][]byte) resp.Value {
	offset, ok := parseBitOffset(args[2])
	if !ok {
		return errBitOffset
	}
	s, _, ok := StringValue(v, args[1])
	if !ok {
		return resp.ErrWrongType
	}
	return resp.Flag(byteAt(s, int(offset>>3))&bitMask(offset) != 0)
}

// bitopCmd implements BITOP AND|OR|XOR|NOT destkey key [key ...].
func bitopCmd(t Tx, args [][]byte) resp.Value {
	var combine func(a, b byte) byte // nil for NOT
	switch op := args[1]; {
	case cmdarg.Is(op, "AND"):
		combine = func(a, b byte) byte { return a & b }
	case cmdarg.Is(op, "OR"):
		combine = func(a, b byte) byte { return a | b }
	case cmdarg.Is(op, "XOR"):
		combine = func(a, b byte) byte { return a ^ b }
	case !cmdarg.Is(op, "NOT"):
		return resp.ErrSyntax
	case len(args) != 4:
		return resp.Err("ERR BITOP NOT must be called with a single source key.")
	}

	sources, longest := make([]string, len(args)-3), 0
	for i, key := range args[3:] {
		var ok bool
		sources[i], _, ok = getString(t, key)
		if !ok {
			return resp.ErrWrongType
		}
		longest = max(longest, len(sources[i]))
	}
	if longest == 0 {
		t.Delete(args[2])
		return resp.Int(0)
	}

	t.Compare(len(sources) * (longest / bytesPerLookup))
	t.Charge(int64(longest))
	result := make([]byte, longest)
	copy(result, sources[0])
	if combine == nil {
		for i := range result {
			result[i] = ^result[i]
		}
	}
	for _, s := range sources[1:] {
		for i := range result {
			other := byte(0) // shorter strings are zero-padded
			if i < len(s) {
				other = s[i]
			}
			result[i] = combine(result[i], other)
		}
	}

	t.ReplaceString(args[2], unsafeString(result))
	t.Notify(object.KindString, "set", args[2])
	return resp.Int(longest)
}

// bitsPerByte is the size of BYTE, the default unit of a range.
const bitsPerByte = 8

// bitRange is an inclusive range of bit offsets. It is empty if from > to.
type bitRange struct{ from, to int64 }

// parseBitUnit parses BIT or BYTE, and returns the number of bits in that unit.
func parseBitUnit(arg []byte) (size int64, ok bool) {
	switch {
	case cmdarg.Is(arg, "BIT"):
		return 1, true
	case cmdarg.Is(arg, "BYTE"):
		return bitsPerByte, true
	}
	return 0, false
}

// clampBits converts positions in units of unit bits, which may be negative to count from the end,
// to bits of a string of n bytes.
func clampBits(start, end, unit int64, n int) bitRange {
	total := int64(n) * 8 / unit
	if start < 0 {
		start = max(start+total, 0)
	}
	if end < 0 {
		end = max(end+total, 0)
	}
	end = min(end, total-1)
	if start > end {
		return bitRange{from: 1, to: 0}
	}
	return bitRange{from: start * unit, to: end*unit + unit - 1}
}

// bitcountCmd implements BITCOUNT key [start end [BYTE|BIT]].
func bitcountCmd(v View, args [][]byte) resp.Value {
	s, found, ok := StringValue(v, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case !found:
		return resp.Int(0)
	}
	var within bitRange
	switch len(args) {
	case 2:
		within = clampBits(0, -1, bitsPerByte, s.StrLen())
	case 4, 5:
		start, end, ok := cmdarg.ParseRange(args[2], args[3])
		if !ok {
			return resp.ErrNotInteger
		}
		if start < 0 && end < 0 && start > end {
			return resp.Int(0) // Redis returns 0 for this range without validating BIT or BYTE
		}
		unit := int64(bitsPerByte)
		if len(args) == 5 {
			unit, ok = parseBitUnit(args[4])
			if !ok {
				return resp.ErrSyntax
			}
		}
		within = clampBits(start, end, unit, s.StrLen())
	default:
		return resp.ErrSyntax
	}
	v.Compare(int(max(within.to-within.from, 0) / bitsPerByte / bytesPerLookup))
	return resp.Int(countBits(s, within))
}

// countBits returns the number of bits in a range that are set.
func countBits(value *object.Value, r bitRange) int {
	if r.from > r.to {
		return 0
	}
	s := value.Substr(int(r.from>>3), int(r.to>>3)+1)
	n := -bits.OnesCount8(s[0]>>(8-r.from&7)) - bits.OnesCount8(s[len(s)-1]<<(r.to&7+1)) // outside the range
	for ; len(s) >= 8; s = s[8:] {
		n += bits.OnesCount64(binary.LittleEndian.Uint64([]byte(s[:8])))
	}
	for i := range len(s) {
		n += bits.OnesCount8(s[i])
	}
	return n
}

// mask returns the bits of byte i that are in the range.
func (r bitRange) mask(i int64) byte {
	mask := byte(0xff)
	if i == r.from>>3 {
		mask >>= r.from & 7
	}
	if i == r.to>>3 {
		mask &= 0xff << (7 - r.to&7)
	}
	return mask
}

// bitposCmd implements BITPOS key bit [start [end [BYTE|BIT]]].
func bitposCmd(v View, args [][]byte) resp.Value {
	bit, ok := numeric.ParseInt(args[2])
	switch {
	case !ok:
		return resp.ErrNotInteger
	case bit&^1 != 0:
		return resp.Err("ERR The bit argument must be 1 or 0.")
	}
	s, found, ok := StringValue(v, args[1])
	switch {
	case !ok:
		return resp.ErrWrongType
	case !found: // a missing key counts as infinitely many zeros
		return resp.Int64(-bit) // the first 0 is at position 0; there is no 1, which is reported as -1
	}
	within, endless, errReply := parseBitposRange(args[3:], s.StrLen())
	switch {
	case errReply.IsError():
		return errReply
	case within.from > within.to:
		return resp.Int(-1)
	}
	at := findBit(v, s, within, bit == 1)
	if at < 0 && bit == 0 && endless {
		at = int64(s.StrLen()) * 8 // the first clear bit is the one just past the end of the string
	}
	return resp.Int64(at)
}

// parseBitposRange parses the range of BITPOS in a string of n bytes. endless is set if no end is given.
func parseBitposRange(args [][]byte, n int) (r bitRange, endless bool, errReply resp.Value) {
	if len(args) > 3 {
		return r, false, resp.ErrSyntax
	}
	start := int64(0)
	end := int64(-1)
	unit := int64(bitsPerByte)
	ok := true
	if len(args) > 0 {
		start, ok = numeric.ParseInt(args[0])
		if !ok {
			return r, false, resp.ErrNotInteger
		}
	}
	if len(args) > 2 {
		unit, ok = parseBitUnit(args[2])
		if !ok {
			return r, false, resp.ErrSyntax
		}
	}
	if len(args) > 1 {
		end, ok = numeric.ParseInt(args[1])
		if !ok {
			return r, false, resp.ErrNotInteger
		}
	}
	return clampBits(start, end, unit, n), len(args) < 2, errReply
}

// findBit returns the position of the first bit of a range that is set, or clear if set is false.
// It returns -1 if there is none.
func findBit(v View, value *object.Value, r bitRange, set bool) int64 {
	flip := byte(0xff)
	if set {
		flip = 0
	}
	var part string // what is left of a part that starts at byte i
	for i := r.from >> 3; i <= r.to>>3; i, part = i+1, part[1:] {
		if part == "" { // the parts double, so that an early match does not pay for the whole range
			part = value.Substr(int(i), int(min(2*i-r.from>>3+bytesPerLookup, r.to>>3+1)))
		}
		if i%bytesPerLookup == bytesPerLookup-1 {
			v.Compare(1)
		}
		if b := (part[0] ^ flip) & r.mask(i); b != 0 {
			return i*8 + int64(bits.LeadingZeros8(b))
		}
	}
	return -1
}
