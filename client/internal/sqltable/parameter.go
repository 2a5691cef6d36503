package sqltable

import (
	"encoding/hex"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"phonond/client/internal/cell"
)

// appendKey appends the parameters for the parts of a key.
func (l *Layout) appendKey(parameters []any, key string) ([]any, error) {
	parts := cell.Parts(make([]string, 0, 4), key)
	if len(parts) != len(l.table.Key) {
		return nil, l.unfit("has the key (%s), but a row's key has %d parts", l.table.quotedKey(l.dialect), len(parts))
	}
	return l.appendCells(parameters, l.key(), parts)
}

// appendCells appends a parameter for each column. An absent sum is 0, and any other absent field nil.
func (l *Layout) appendCells(parameters []any, columns []*column, cells []string) ([]any, error) {
	for i, c := range columns {
		var p any
		switch {
		case cells[i] != cell.Absent || c.isKey():
			tag, body := cell.Split(cells[i], c.isNumeric())
			if p = c.parameter(tag, body); p == nil {
				return nil, l.cannotHold(c, tag, body)
			}
		case c.Operator == "sum":
			p = int64(0)
		}
		parameters = append(parameters, p)
	}
	return parameters, nil
}

func (l *Layout) cannotHold(c *column, tag cell.Tag, body string) error {
	remedy := "use a type such as " + l.typeFor(tag)
	switch {
	case tag == cell.Decimal && l.dialect == SQLite:
		return l.unfit("cannot hold decimals in the column %s, because SQLite has no exact type for them; "+
			"add integers in a smaller unit", c.Name)
	case tag == cell.Float && c.class == decimalClass:
		return l.unfit("has the column %s of type %s, which cannot hold floats exactly; add a Decimal, or %s",
			c.Name, c.typeName, remedy)
	case tag == cell.Text && c.syntax.remedy() != "":
		remedy = c.syntax.remedy()
	case c.length >= 0 && len(body) > c.length:
		remedy = "use a longer type"
	}
	return l.unfit("has the column %s of type %s, which cannot hold %v, %.100q, exactly; %s",
		c.Name, c.typeName, tag, body, remedy)
}

// parameter returns a value in the form that the column takes, or nil if the column would change it. The form is a
// string, []byte, int64, uint64 or float64.
func (c *column) parameter(tag cell.Tag, body string) any {
	switch tag {
	case cell.Text:
		return c.textParameter(body)
	case cell.Bytes:
		if c.class == bytesClass || c.class == anyClass || c.class == affinityClass {
			return c.bytesParameter(body)
		}
	case cell.Integer:
		return c.integerParameter(body)
	case cell.Float:
		return c.floatParameter(body)
	case cell.Decimal:
		if _, ok := cell.ParseDecimal(body); ok && c.class == decimalClass && c.holdsUnrounded(body) {
			return body
		}
	case cell.Instant, cell.Local:
		return c.timeParameter(body, tag == cell.Instant)
	case cell.Date:
		if c.class == dateClass || c.takesText() {
			return c.stringParameter(body)
		}
	case cell.UUID:
		return c.uuidParameter(body)
	}
	return nil
}

// takesText reports whether the column keeps text that is unlike a number.
func (c *column) takesText() bool {
	return c.class == textClass || c.class == anyClass || c.class == affinityClass
}

func (c *column) holdsUnrounded(decimal string) bool {
	whole, fraction, _ := strings.Cut(cell.TrimZeros(decimal), ".")
	rounded := whole[max(len(whole)-c.zeros, 0):]
	return (c.scale < 0 || len(fraction) <= c.scale) && strings.Trim(rounded, "-0") == ""
}

// CheckDigits returns an error if the column of a field is of a decimal type with fewer digits than a decimal has.
func (l *Layout) CheckDigits(field int, decimal string) error {
	c := l.fields()[field]
	if c.digits == 0 {
		return nil
	}
	whole, _, _ := strings.Cut(strings.TrimLeft(decimal, "-0"), ".")
	if c.holdsUnrounded(decimal) && len(whole) <= max(c.digits-c.scale+c.zeros, 0) {
		return nil
	}
	return fmt.Errorf("the value of %s, %s, has more digits than its column of type %s; round it, or widen the column",
		c.Name, decimal, c.typeName)
}

func (c *column) stringParameter(text string) any {
	if c.length >= 0 && len(text) > c.length && (c.countsBytes || utf8.RuneCountInString(text) > c.length) {
		return nil
	}
	return text
}

func (c *column) bytesParameter(bytes string) any {
	padded := c.baseType == "binary" && len(bytes) < c.length
	if padded || c.length >= 0 && len(bytes) > c.length {
		return nil
	}
	return []byte(bytes)
}

// losesSpaces reports whether MySQL drops a key's trailing spaces, and then takes it for another key.
func (c *column) losesSpaces() bool {
	noPad := strings.Contains(c.collation, "_0900_") || strings.Contains(c.collation, "_nopad_")
	return noPad && c.isKey() && c.trims
}

func (c *column) textParameter(text string) any {
	if strings.HasSuffix(text, " ") && c.losesSpaces() {
		return nil
	}
	switch c.class {
	case textClass, anyClass, uuidClass:
		return c.stringParameter(text)
	case otherClass:
		return c.parsedParameter(text)
	case bytesClass:
		return c.bytesParameter(text)
	case dateClass:
		if _, err := time.Parse(time.DateOnly, text); err == nil {
			return text
		}
	case integerClass, decimalClass, affinityClass:
		if n, err := strconv.ParseInt(text, 10, 64); err == nil && strconv.FormatInt(n, 10) == text {
			return c.integerParameter(text)
		}
		if c.class == affinityClass && !isLikeNumber(text) {
			return text
		}
	}
	return nil
}

func isLikeNumber(text string) bool {
	text = strings.TrimSpace(text)
	f, err := strconv.ParseFloat(text, 64)
	return strings.Trim(text, "0123456789+-.eE") == "" && (err == nil || math.IsInf(f, 0))
}

func (c *column) integerParameter(digits string) any {
	if c.zeros > 0 && !c.holdsUnrounded(digits) {
		return nil
	}
	n, err := strconv.ParseInt(digits, 10, 64)
	switch c.class {
	case textClass:
		if !c.isNumeric() {
			return c.stringParameter(digits)
		}
	case floatClass:
		if f := float64(n); err == nil && f < math.MaxInt64 && int64(f) == n {
			return f
		}
	case integerClass, decimalClass, anyClass, affinityClass:
		if err == nil {
			return n
		}
		if n, err := strconv.ParseUint(digits, 10, 64); err == nil && c.dialect == MySQL {
			return n
		}
		if c.class == decimalClass {
			return digits
		}
	}
	return nil
}

func (c *column) floatParameter(text string) any {
	f, err := strconv.ParseFloat(text, 64)
	switch {
	case err != nil:
	case c.class == floatClass, c.class == anyClass, c.class == affinityClass:
		return f
	case c.class == textClass && !c.isNumeric():
		return c.stringParameter(floatText(f))
	case c.class == decimalClass && c.scale < 0: // even if a float fits a scale, a sum such as 0.1 + 0.2 does not
		return strconv.FormatFloat(f, 'f', -1, 64)
	}
	return nil
}

// floatText spells a float as Python does, so that a column of text gets the same from both clients.
func floatText(f float64) string {
	if size := math.Abs(f); size >= 1e16 || 0 < size && size < 1e-4 {
		return strconv.FormatFloat(f, 'e', -1, 64)
	}
	text := strconv.FormatFloat(f, 'f', -1, 64)
	if !strings.Contains(text, ".") {
		text += ".0"
	}
	return text
}

// timeParameter cuts off the digits of a value that the column lacks, because a database that rounds would store a time
// that has not come yet. A key must keep all its digits.
func (c *column) timeParameter(body string, aware bool) any {
	if len(body) != len(cell.TimeLayout) {
		return nil
	}
	seconds, fraction, _ := strings.Cut(strings.Replace(body, "T", " ", 1), ".")
	if c.scale >= 0 && c.scale < len(fraction) {
		if c.isKey() && strings.Trim(fraction[c.scale:], "0") != "" {
			return nil
		}
		fraction = fraction[:c.scale]
	}
	text := seconds
	if strings.Trim(fraction, "0") != "" {
		text += "." + fraction
	}

	inSQLite := c.dialect == SQLite && c.takesText() // there a suffix would make it another key than Django's
	switch {
	case aware && c.class == instantClass && c.dialect == Postgres:
		return text + "+00:00"
	case inSQLite, c.class == localClass, aware && c.class == instantClass:
		return text
	}
	return nil
}

func (c *column) uuidParameter(text string) any {
	const hexDigits = 32
	switch {
	case c.class == textClass && c.length == hexDigits:
		return strings.ReplaceAll(text, "-", "")
	case c.class == uuidClass, c.takesText():
		return c.stringParameter(text)
	case c.class == bytesClass:
		if bytes, err := hex.DecodeString(strings.ReplaceAll(text, "-", "")); err == nil {
			return c.bytesParameter(string(bytes))
		}
	}
	return nil
}

// plainText returns a parameter or a column's value as text.
func plainText(value any) string {
	switch v := value.(type) {
	case string:
		return v
	case []byte:
		return string(v)
	case int64:
		return strconv.FormatInt(v, 10)
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64)
	}
	return fmt.Sprint(value)
}
