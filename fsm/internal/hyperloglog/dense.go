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

// histogram counts the registers by their values.
func (p packed) histogram() histogram {
	// Three bytes hold four registers. Most have the same few values, so one counter for all would be a bottleneck.
	var lanes [4][registerMask + 1]int32
	for p = p[:Registers*registerBits/8]; len(p) >= 3; p = p[3:] {
		four := uint(p[0]) | uint(p[1])<<8 | uint(p[2])<<16
		lanes[0][four&registerMask]++
		lanes[1][four>>registerBits&registerMask]++
		lanes[2][four>>(2*registerBits)&registerMask]++
		lanes[3][four>>(3*registerBits)]++
	}
	var h histogram
	for _, lane := range lanes {
		for value, n := range lane {
			h[value] += int(n)
		}
	}
	return h
}

func (p packed) set(index int, value byte) {
	at := index * registerBits / 8
	shift := index * registerBits % 8
	p[at] = p[at]&^byte(registerMask<<shift) | value<<shift
	if shift+registerBits > 8 {
		p[at+1] = p[at+1]&^byte(registerMask>>(8-shift)) | value>>(8-shift)
	}
}
