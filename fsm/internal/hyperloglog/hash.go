package hyperloglog

import (
	"encoding/binary"
	"math/bits"
)

// The lowest bits of a hash are the index of a register. The others decide its value.
const (
	indexBits = 14
	valueBits = 64 - indexBits
)

// place hashes an element, and returns the index of its register and the value to raise that register to.
func place(element []byte) (index int, value byte) {
	h := hash(element)
	// The sentinel bit bounds the value if all other bits are zero.
	rest := h>>indexBits | 1<<valueBits
	return int(h & (Registers - 1)), byte(bits.TrailingZeros64(rest) + 1)
}

// hash is MurmurHash64A with the seed that Redis uses.
func hash(data []byte) uint64 {
	const (
		seed   = 0xadc83b19
		factor = 0xc6a4a7935bd1e995
		shift  = 47
	)
	h := seed ^ uint64(len(data))*factor
	for ; len(data) >= 8; data = data[8:] {
		k := binary.LittleEndian.Uint64(data) * factor
		k = (k ^ k>>shift) * factor
		h = (h ^ k) * factor
	}
	if len(data) > 0 {
		var last [8]byte
		copy(last[:], data)
		h = (h ^ binary.LittleEndian.Uint64(last[:])) * factor
	}
	h = (h ^ h>>shift) * factor
	return h ^ h>>shift
}
