package sqltable

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// syntax is how a database parses the text of a column of [otherClass]. A parser may cut, round or guess without an
// error. So text must come back as it was written, unless its type is known to change only the spelling.
type syntax byte

const (
	noSyntax        syntax = iota // the column is of another class
	unknownSyntax                 // only reading it back shows what the database has made of a text
	verbatimSyntax                // the database keeps a text as it is, or refuses it
	respelledSyntax               // the database keeps the meaning in its own spelling, or refuses it
	jsonSyntax                    // MySQL's, which rounds long numbers
	enumSyntax                    // MySQL's, which takes a number for a position
	setSyntax                     // likewise
	yearSyntax
	clockSyntax // a time of day
)

var syntaxes = map[Dialect]map[string]syntax{
	Postgres: {
		"enum": verbatimSyntax, "json": verbatimSyntax, "time": clockSyntax,
		"bool": respelledSyntax, "inet": respelledSyntax, "cidr": respelledSyntax, "macaddr": respelledSyntax,
		"macaddr8": respelledSyntax, "interval": respelledSyntax, "timetz": respelledSyntax, "jsonb": respelledSyntax,
		"hstore": respelledSyntax, "int4range": respelledSyntax, "int8range": respelledSyntax,
		"numrange": respelledSyntax, "tstzrange": respelledSyntax,
	},
	MySQL: {
		"json": jsonSyntax, "enum": enumSyntax, "set": setSyntax, "year": yearSyntax, "time": clockSyntax,
		"inet4": respelledSyntax, "inet6": respelledSyntax,
	},
}

var (
	labelPattern = regexp.MustCompile(`'((?:[^']|'')*)'`)
	yearPattern  = regexp.MustCompile(`^\d{4}$`)
	clockPattern = regexp.MustCompile(`^(-?)(\d{1,3}):([0-5]\d)(?::([0-5]\d)(?:\.(\d+))?)?$`)

	labelEscapes = strings.NewReplacer("''", "'", `\\`, `\`, `\0`, "\x00", `\n`, "\n", `\r`, "\r")
)

// readSyntax sets the syntax and the labels of a column of [otherClass].
func (d *definition) readSyntax(dialect Dialect) {
	d.syntax = syntaxes[dialect][d.baseType]
	rounds := d.syntax == respelledSyntax && dialect == Postgres && d.scale >= 0 // such as interval(0)
	if d.syntax == noSyntax || rounds {
		d.syntax = unknownSyntax
	}
	if d.syntax == enumSyntax || d.syntax == setSyntax {
		for _, match := range labelPattern.FindAllStringSubmatch(d.typeName, -1) {
			d.labels = append(d.labels, labelEscapes.Replace(match[1]))
		}
	}
}

// parsedParameter returns text as the column spells it, as far as that is known, or nil if the column would change it.
func (c *column) parsedParameter(text string) any {
	switch {
	case c.syntax == enumSyntax && c.position(text) < 0, c.syntax == yearSyntax && !yearPattern.MatchString(text):
		return nil
	case c.syntax == setSyntax:
		return c.setParameter(text)
	case c.syntax == clockSyntax:
		return c.clockParameter(text)
	}
	return text
}

// remedy says what to do about text that parsedParameter has refused, or is empty.
func (s syntax) remedy() string {
	switch s {
	case enumSyntax, setSyntax:
		return "use one of its labels"
	case yearSyntax:
		return "write a year with four digits"
	case clockSyntax:
		return "write a time as HH:MM:SS, with no more fractional digits than the column has"
	}
	return ""
}

// position returns the index of a label, or -1. The characters of MySQL's catalog have at most three bytes.
func (c *column) position(label string) int {
	return slices.Index(c.labels, strings.Map(func(r rune) rune {
		if r > math.MaxUint16 {
			return '?'
		}
		return r
	}, label))
}

// setParameter returns the members once each, and in the column's order.
func (c *column) setParameter(text string) any {
	if text == "" {
		return text
	}
	var members []string
	for member := range strings.SplitSeq(text, ",") {
		if c.position(member) < 0 {
			return nil
		}
		if !slices.Contains(members, member) {
			members = append(members, member)
		}
	}
	slices.SortStableFunc(members, func(a, b string) int { return c.position(a) - c.position(b) })
	return strings.Join(members, ",")
}

// clockParameter is like [column.timeParameter] for a time of day.
func (c *column) clockParameter(text string) any {
	match := clockPattern.FindStringSubmatch(text)
	if match == nil {
		return nil
	}
	scale := c.scale
	if scale < 0 {
		scale = 6
	}
	fraction := match[5] + strings.Repeat("0", scale)
	if c.isKey() && strings.Trim(fraction[scale:], "0") != "" {
		return nil
	}
	fraction = fraction[:scale]
	if c.dialect == Postgres {
		fraction = strings.TrimRight(fraction, "0")
	}
	hours, _ := strconv.Atoi(match[2])
	return strings.TrimSuffix(fmt.Sprintf("%s%02d:%s:%02s.%s", match[1], hours, match[3], match[4], fraction), ".")
}

func sameJSON(written, found string) bool {
	var values [2]any
	for i, text := range [...]string{written, found} {
		decoder := json.NewDecoder(strings.NewReader(text))
		decoder.UseNumber()
		if decoder.Decode(&values[i]) != nil {
			return false
		}
	}
	return sameJSONValue(values[0], values[1])
}

func sameJSONValue(written, found any) bool {
	switch w := written.(type) {
	case map[string]any:
		f, ok := found.(map[string]any)
		return ok && maps.EqualFunc(w, f, sameJSONValue)
	case []any:
		f, ok := found.([]any)
		return ok && slices.EqualFunc(w, f, sameJSONValue)
	case json.Number:
		f, ok := found.(json.Number)
		return ok && sameJSONNumber(w, f)
	}
	return written == found
}

// sameJSONNumber requires all digits of an integer. Any other number is a float, which MySQL's parser may take for one
// of its closest neighbors.
func sameJSONNumber(written, found json.Number) bool {
	const tolerance = 1e-15
	if !strings.ContainsAny(string(written), ".eE") {
		return written == found || written == "-0" && found == "0"
	}
	w, _ := written.Float64()
	f, _ := found.Float64()
	return math.Abs(w-f) <= tolerance*math.Abs(w)
}
