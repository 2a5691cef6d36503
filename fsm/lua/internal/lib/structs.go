package lib

import (
	"encoding/binary"
	"math"
	"slices"
	"strings"

	"phonond/fsm/lua/internal/vm"
)

// Struct returns the "struct" library.
//
// It converts between Lua values and binary data, as described by a format string with these options:
//
//	b B, h H, l L  integer of 1, 2 or 8 bytes; lower case is signed
//	in In          integer of n bytes, by default 4
//	T              unsigned integer of 8 bytes
//	f d            float of 4 or 8 bytes
//	cn             string of n bytes; c0 packs a whole string, and unpacks as many bytes as the previous value says
//	s              string that ends with a NUL byte
//	x              a byte of padding
//	< > !n         little-endian, big-endian, and alignment to at most n bytes
func Struct() *vm.Table {
	t := vm.NewShared()
	define(t, map[string]native{"pack": structPack, "unpack": structUnpack, "size": structSize})
	return t
}

const (
	maxIntSize  = 32
	structAlign = 8 // largest alignment of C on 64-bit machines
)

// layout iterates over the options of a struct format string, and tracks the byte order and alignment.
type layout struct {
	st    *vm.State
	f     string
	at    int
	order binary.ByteOrder
	align int
}

func newLayout(st *vm.State, f string) *layout {
	f, _, _ = strings.Cut(f, "\x00") // Redis's struct library stops at a NUL byte
	return &layout{st: st, f: f, order: binary.LittleEndian, align: 1}
}

// number parses a number in the format string, or returns the given default if there is none.
func (l *layout) number(otherwise int) int {
	if l.at >= len(l.f) || !isDigit(l.f[l.at]) {
		return otherwise
	}
	n := 0
	for l.at < len(l.f) && isDigit(l.f[l.at]) {
		d := int(l.f[l.at] - '0')
		if n > (math.MaxInt32-d)/10 {
			l.st.Errorf("integral size overflow")
		}
		n = 10*n + d
		l.at++
	}
	return n
}

// next returns the next format option, its size, and the padding before it. total is the offset so far.
func (l *layout) next(total int) (opt byte, size, padding int) {
	l.st.Spend(1)
	opt = l.f[l.at]
	l.at++
	switch opt {
	case 'B', 'b', 'x':
		size = 1
	case 'H', 'h':
		size = 2
	case 'L', 'l', 'T', 'd':
		size = 8
	case 'f':
		size = 4
	case 'c':
		size = l.number(1)
	case 'i', 'I':
		size = l.number(4)
		if size > maxIntSize {
			l.st.Errorf("integral size %d is larger than limit of %d", size, maxIntSize)
		}
	}
	if size == 0 || opt == 'c' {
		return opt, size, 0
	}
	if align := min(size, l.align); align > 1 {
		padding = (align - total&(align-1)) & (align - 1)
	}
	return opt, size, padding
}

// control executes an option that has no value, such as the byte order.
func (l *layout) control(opt byte) {
	switch opt {
	case ' ':
	case '>':
		l.order = binary.BigEndian
	case '<':
		l.order = binary.LittleEndian
	case '!':
		align := l.number(structAlign)
		if align == 0 || align&(align-1) != 0 {
			l.st.Errorf("alignment %d is not a power of 2", align)
		}
		l.align = align
	default:
		l.st.ArgError(1, "invalid format option '"+string([]byte{opt})+"'")
	}
}

func structPack(st *vm.State, args []vm.Value) []vm.Value {
	l := newLayout(st, text(st, args, 1))
	b := buffer{st: st}
	n := 1
	args = append(args, vm.Nil) // Redis's struct.pack appends a nil too, which changes its error texts
	for l.at < len(l.f) {
		opt, size, padding := l.next(len(b.b))
		for range padding {
			b.addByte(0)
		}
		switch opt {
		case 'b', 'B', 'h', 'H', 'l', 'L', 'T', 'i', 'I':
			n++
			f := number(st, args, n)
			v := uint64(vm.ToInt64(f))
			if f >= 0 {
				v = toUint64(f)
			}
			l.putInt(&b, v, size)
		case 'x':
			b.addByte(0)
		case 'f':
			n++
			l.putInt(&b, uint64(math.Float32bits(float32(number(st, args, n)))), 4)
		case 'd':
			n++
			l.putInt(&b, float64Bits(number(st, args, n)), 8)
		case 'c', 's':
			n++
			s := text(st, args, n)
			if size == 0 {
				size = len(s)
			}
			if len(s) < size {
				st.ArgError(n+1, "string too short") // same argument number and text as in Redis
			}
			b.add(s[:size])
			if opt == 's' {
				b.addByte(0)
			}
		default:
			l.control(opt)
		}
	}
	return st.Return(b.value())
}

// putInt appends the low size bytes of an integer. Bytes beyond 64 bits are zero.
func (l *layout) putInt(b *buffer, v uint64, size int) {
	from := len(b.b)
	for range size {
		b.addByte(byte(v))
		v >>= 8
	}
	if l.order == binary.BigEndian {
		slices.Reverse(b.b[from:])
	}
}

// float64Bits is math.Float64bits, but maps all NaNs of the same sign to the same bits.
func float64Bits(f float64) uint64 {
	if f != f {
		return math.Float64bits(f)&(1<<63) | 0x7ff8<<48
	}
	return math.Float64bits(f)
}

func structUnpack(st *vm.State, args []vm.Value) []vm.Value {
	l := newLayout(st, text(st, args, 1))
	data := text(st, args, 2)
	pos := int(optInteger(st, args, 3, 1))
	if pos == 0 {
		st.ArgError(3, "offset must be 1 or greater")
	}
	pos-- // Redis's position is unsigned, so a negative one lies far beyond the end
	var vs []vm.Value
	for l.at < len(l.f) {
		opt, size, padding := l.next(pos)
		pos += padding
		if uint(pos) > uint(len(data)) || size > len(data)-pos {
			st.ArgError(2, "data string too short")
		}
		if len(vs) >= maxUnpacked-len(args) {
			st.Errorf("stack overflow (too many results)")
		}
		switch opt {
		case 'b', 'B', 'h', 'H', 'l', 'L', 'T', 'i', 'I':
			vs = append(vs, vm.Num(l.integer(data[pos:pos+size], opt >= 'a')))
		case 'x':
		case 'f':
			vs = append(vs, vm.Num(float64(math.Float32frombits(uint32(l.bits(data[pos:pos+4]))))))
		case 'd':
			vs = append(vs, vm.Num(math.Float64frombits(l.bits(data[pos:pos+8]))))
		case 'c':
			if size == 0 {
				size = l.counted(&vs, data, pos)
			}
			v := substring(st, data, pos, pos+size)
			st.Hold(v)
			vs = append(vs, v)
		case 's':
			end := pos
			for end < len(data) && data[end] != 0 {
				end++
			}
			if end == len(data) {
				st.Errorf("unfinished string in data")
			}
			v := substring(st, data, pos, end)
			st.Hold(v)
			vs = append(vs, v)
			size = end - pos + 1
		default:
			l.control(opt)
		}
		pos += size
	}
	return st.Return(append(vs, vm.Int(pos+1))...)
}

// counted pops the previous value and returns it as the length of a "c0" string.
func (l *layout) counted(vs *[]vm.Value, data string, pos int) int {
	n := len(*vs)
	if n == 0 {
		l.st.Errorf("format 'c0' needs a previous size")
	}
	f, ok := (*vs)[n-1].Number()
	if !ok {
		l.st.Errorf("format 'c0' needs a previous size")
	}
	*vs = (*vs)[:n-1]
	if math.IsNaN(f) || f < 0 || f > float64(len(data)-pos) {
		l.st.ArgError(2, "data string too short")
	}
	return int(f)
}

// bits returns the low 64 bits of an integer.
func (l *layout) bits(s string) (v uint64) {
	b := []byte(s)
	if l.order == binary.BigEndian {
		slices.Reverse(b)
	}
	for i := min(len(b), 8) - 1; i >= 0; i-- {
		v = v<<8 | uint64(b[i])
	}
	return v
}

func (l *layout) integer(s string, signed bool) float64 {
	v := l.bits(s)
	if !signed {
		return float64(v)
	}
	if size := len(s); size > 0 && size < 8 && v>>(8*size-1) != 0 {
		v |= ^uint64(0) << (8 * size) // sign extension
	}
	return float64(int64(v))
}

func structSize(st *vm.State, args []vm.Value) []vm.Value {
	l := newLayout(st, text(st, args, 1))
	pos := 0
	for l.at < len(l.f) {
		opt, size, padding := l.next(pos)
		pos += padding
		switch {
		case opt == 's':
			st.ArgError(1, "option 's' has no fixed size")
		case opt == 'c' && size == 0:
			st.ArgError(1, "option 'c0' has no fixed size")
		case !isAlpha(opt) && !isDigit(opt): // as in Redis, struct.size ignores unknown letters and digits
			l.control(opt)
		}
		pos += size
	}
	return st.Return(vm.Int(pos))
}
