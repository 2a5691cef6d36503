package aggregate

import (
	"cmp"
	"math/big"
	"regexp"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/rangetable"
)

// A key or value that starts with a NUL byte has a type tag as its second byte. Workers of release 0.5 know none of
// these tags, and would store such cells wrongly.
const (
	tagDecimal = 'd' // in plain notation, as in -12.30
	tagInstant = 't' // a time in UTC, as in 2026-12-31T23:59:59.000000
	tagLocal   = 'l' // a time without a zone, in the same form
	tagDate    = 'D' // as in 2026-12-31
	tagUUID    = 'u' // in lower case, with hyphens
	tagTuple   = '(' // the cells of a key's parts, each after its decimal length and a colon
)

// Tag returns the type tag of a cell if it is one of those above, and otherwise 0.
func Tag(cell string) byte {
	if len(cell) < 2 || cell[0] != 0 {
		return 0
	}
	switch cell[1] {
	case tagDecimal, tagInstant, tagLocal, tagDate, tagUUID, tagTuple:
		return cell[1]
	}
	return 0
}

// maxDecimal is the length of the longest decimal, without its tag.
const maxDecimal = 100

// Times have a fixed width, so they compare as text.
var (
	timeForm    = regexp.MustCompile(`^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{6}$`)
	dateForm    = regexp.MustCompile(`^\d{4}-\d\d-\d\d$`)
	decimalForm = regexp.MustCompile(`^-?\d+(\.\d+)?$`)
)

// AcceptsTyped is like [Operator.Accepts], but also allows decimals, and for Min and Max times and dates.
func (op Operator) AcceptsTyped(value string) bool {
	switch tag := Tag(value); {
	case tag == 0 || op == Last:
		return op.Accepts(value)
	case tag == tagDecimal:
		return len(value)-2 <= maxDecimal && decimalForm.MatchString(value[2:])
	case tag == tagDate:
		return op != Sum && dateForm.MatchString(value[2:])
	default:
		return op != Sum && (tag == tagInstant || tag == tagLocal) && timeForm.MatchString(value[2:])
	}
}

// applyTyped merges two values, of which at least one has a tag. An integer counts as a decimal, but a float does not:
// the result would not be exact.
func (op Operator) applyTyped(old, value string) (string, Conflict) {
	if old == Absent {
		return value, ""
	}
	order := strings.Compare(value, old)
	if tag := Tag(old); tag != Tag(value) || tag == tagDecimal {
		a, aOK := parseDecimal(old)
		b, bOK := parseDecimal(value)
		if !aOK || !bOK {
			return "", Mixed
		}
		a.align(&b)
		if op == Sum {
			return a.plus(b)
		}
		order = b.digits.Cmp(a.digits)
	}
	if op == Min && order < 0 || op == Max && order > 0 {
		return value, ""
	}
	return old, ""
}

// decimal is the number digits / 10^scale.
type decimal struct {
	digits *big.Int
	scale  int
}

// parseDecimal parses a decimal or an integer.
func parseDecimal(cell string) (d decimal, ok bool) {
	fraction := ""
	if Tag(cell) == tagDecimal {
		cell, fraction, _ = strings.Cut(cell[2:], ".")
	}
	if len(cell)+len(fraction) > maxDecimal {
		return d, false
	}
	d.digits, ok = new(big.Int).SetString(cell+fraction, 10)
	d.scale = len(fraction)
	return d, ok
}

// align gives two decimals the same scale.
func (d *decimal) align(other *decimal) {
	if d.scale > other.scale {
		d, other = other, d
	}
	if shift := other.scale - d.scale; shift > 0 {
		d.digits.Mul(d.digits, new(big.Int).Exp(big.NewInt(10), big.NewInt(int64(shift)), nil))
		d.scale = other.scale
	}
}

// plus returns the cell of the sum of two aligned decimals.
func (d decimal) plus(other decimal) (string, Conflict) {
	text, negative := strings.CutPrefix(d.digits.Add(d.digits, other.digits).String(), "-")
	if d.scale > 0 {
		text = strings.Repeat("0", max(d.scale+1-len(text), 0)) + text
		text = text[:len(text)-d.scale] + "." + text[len(text)-d.scale:]
	}
	if negative {
		text = "-" + text
	}
	if len(text) > maxDecimal {
		return "", Overflow
	}
	return Absent + string(tagDecimal) + text, ""
}

// Text returns a key or value for operators to read: without its type tag, and quoted if it is not UTF-8.
func Text(cell string) string {
	if len(cell) >= 2 && cell[0] == 0 {
		cell = cell[2:]
	}
	if !utf8.ValidString(cell) {
		return strconv.QuoteToASCII(cell)
	}
	return cell
}

// TypedText is like [Text], but also knows the forms of times and tuples.
func TypedText(cell string) string {
	switch Tag(cell) {
	case tagInstant:
		return strings.TrimSuffix(Text(cell), ".000000") + "Z"
	case tagLocal:
		return strings.TrimSuffix(Text(cell), ".000000")
	case tagTuple:
		return tupleText(cell)
	}
	return Text(cell)
}

func tupleText(cell string) string {
	var parts []string
	for rest := cell[2:]; rest != ""; {
		part, after, ok := cutPart(rest)
		if !ok {
			return Text(cell)
		}
		part = TypedText(part)
		if part == "" || strings.ContainsAny(part, `,()"`) { // it would not be clear where the part ends
			part = quote(part)
		}
		parts = append(parts, part)
		rest = after
	}
	return "(" + strings.Join(parts, ", ") + ")"
}

// quotedAsIs has the characters that [quote] may leave unescaped.
var quotedAsIs = rangetable.Assigned("15.0.0")

// quote is [strconv.Quote] with a fixed version of Unicode. The digest covers replies, so they must not depend on the
// version of Go that has built a replica.
func quote(text string) string {
	var b strings.Builder
	for _, r := range strconv.Quote(text) {
		if unicode.Is(quotedAsIs, r) {
			b.WriteRune(r)
		} else {
			b.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		}
	}
	return b.String()
}

// cutPart splits off the first of a tuple's parts.
func cutPart(parts string) (part, rest string, ok bool) {
	digits, after, _ := strings.Cut(parts, ":")
	length, ok := parseCount(digits)
	if !ok || length > int64(len(after)) || Tag(after[:length]) == tagTuple {
		return "", "", false
	}
	return after[:length], after[length:], true
}

// maxShape is how many of a tuple's parts a shape covers. No database has an index on more columns.
const maxShape = 64

// AppendShape appends a key's shape, which has the type tag of each of its parts.
func AppendShape(shape []byte, key string) []byte {
	if Tag(key) != tagTuple {
		return append(shape, typeOf(key))
	}
	for n, rest := 0, key[2:]; n < maxShape; n++ {
		part, after, ok := cutPart(rest)
		if !ok {
			break
		}
		shape = append(shape, typeOf(part))
		rest = after
	}
	return shape
}

func typeOf(cell string) byte {
	if len(cell) < 2 || cell[0] != 0 {
		return 's'
	}
	return cell[1]
}

var typeNames = map[byte]string{
	's':        "text",
	'b':        "bytes",
	'i':        "integer",
	tagInstant: "time with a zone",
	tagLocal:   "time without a zone",
	tagDate:    "date",
	tagUUID:    "UUID",
}

// ShapeText names the types in a shape.
func ShapeText(shape string) string {
	names := make([]string, len(shape))
	for i := range names {
		names[i] = cmp.Or(typeNames[shape[i]], "unknown")
	}
	return "(" + strings.Join(names, ", ") + ")"
}
