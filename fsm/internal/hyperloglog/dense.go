package hyperloglog

// The dense encoding packs 6-bit registers, least significant bits first. A register may straddle two bytes.
const (
	registerBits = 6
	registerMask = 1<<registerBits - 1
	denseSize    = headerSize + Registers*registerBits/8
)

// packed holds the bit-packed registers of a dense sketch.
type packed []byte

func (s Sketch) packed() packed { return packed(s[headerSize:]) }

func (p packed) get(index int) byte {
	at := index * registerBits / 8
	shift := index * registerBits % 8
	value := uint(p[at]) >> shift
	if shift+registerBits > 8 {
		value |= uint(p[at+1]) << (8 - shift)
	}
	return byte(value & registerMask)
}

func (p packed) set(index int, value byte) {
	at := index * registerBits / 8
	shift := index * registerBits % 8
	p[at] = p[at]&^byte(registerMask<<shift) | value<<shift
	if shift+registerBits > 8 {
		p[at+1] = p[at+1]&^byte(registerMask>>(8-shift)) | value>>(8-shift)
	}
}
