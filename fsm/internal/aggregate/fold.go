package aggregate

import (
	"hash/fnv"
	"regexp"
	"strconv"
	"strings"
)

// Fold says which keys a table may take for the same. It has one of the letters below for each part of a key, and
// concerns only the parts that are text.
//
// It is coarse: keys that the table takes for the same have the same [Fold.Class], but so have some others, and only
// the database can tell them apart. Classes are stored, so a letter's meaning must never change.
type Fold string

const (
	foldExact   = '='
	foldUnicode = 'u' // a collation that is not tailored to a language: see [foldRules]
	foldBMP     = 'b' // likewise, but it takes all characters beyond U+FFFF for the same
	foldNumber  = 'n' // a number or a UUID. It also ignores the case of ASCII letters, and spaces
	foldAddress = 'a' // an IP address
	foldAny     = '*' // any two texts may be the same
)

// ParseFold returns a fold, and whether it is valid.
func ParseFold(letters string) (f Fold, ok bool) {
	known := string([]byte{foldExact, foldUnicode, foldBMP, foldNumber, foldAddress, foldAny})
	return Fold(letters), len(letters) <= maxShape && strings.Trim(letters, known) == ""
}

// Class returns a hash of a folded key, as an integer that a float holds exactly.
func (f Fold) Class(key string) float64 {
	folded := make([]byte, 0, 128)
	if Tag(key) != tagTuple {
		folded = f.appendPart(folded, 0, key)
	} else {
		part, rest, ok := cutPart(key[2:])
		for i := 0; ok; i++ {
			folded = append(f.appendPart(folded, i, part), 0)
			part, rest, ok = cutPart(rest)
		}
	}
	hash := fnv.New64a()
	hash.Write(folded)
	const mantissa = 1<<53 - 1
	return float64(hash.Sum64() & mantissa)
}

func (f Fold) appendPart(dst []byte, i int, cell string) []byte {
	if i >= len(f) || typeOf(cell) != 's' {
		return append(dst, cell...)
	}
	text := strings.TrimPrefix(cell, Absent+"s")
	switch f[i] {
	case foldUnicode, foldBMP:
		return characters().appendFolded(dst, text, f[i] == foldBMP)
	case foldNumber:
		return append(dst, foldedNumber(text)...)
	case foldAddress:
		return append(dst, foldedAddress(text)...)
	case foldAny:
		return dst
	}
	return append(dst, text...)
}

// alphanumeric returns text in lower case, and without the ASCII characters that are neither letters nor digits.
func alphanumeric(text string) string {
	kept := make([]byte, 0, len(text))
	for _, b := range []byte(text) {
		switch {
		case 'A' <= b && b <= 'Z':
			kept = append(kept, b-'A'+'a')
		case 'a' <= b && b <= 'z', '0' <= b && b <= '9', b >= 0x80:
			kept = append(kept, b)
		}
	}
	return string(kept)
}

var withExponent = regexp.MustCompile(`^[0-9]+e[0-9]+$`)

// foldedNumber returns the significant digits, which "70", "+070", "70.0" and "7e1" have in common.
func foldedNumber(text string) string {
	digits := alphanumeric(text)
	if mantissa, _, found := strings.Cut(digits, "e"); found && withExponent.MatchString(digits) {
		digits = mantissa
	}
	return strings.Trim(digits, "0")
}

// foldedAddress returns the hexadecimal digits of an address, without zeros, which its spellings may leave out.
func foldedAddress(text string) string {
	text, _, _ = strings.Cut(text, "/")
	if strings.Contains(text, ".") { // IPv4, which may also end an address of IPv6
		start := strings.LastIndexByte(text, ':') + 1
		digits := []byte(text[:start])
		for octet := range strings.SplitSeq(text[start:], ".") {
			n, _ := parseCount(alphanumeric(octet))
			digits = strconv.AppendInt(digits, n, 16)
		}
		text = string(digits)
	}
	return strings.ReplaceAll(alphanumeric(text), "0", "")
}
