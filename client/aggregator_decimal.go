package client

import (
	"cmp"
	"database/sql/driver"
	"fmt"
	"strconv"

	"phonond/client/internal/cell"
)

// Decimal is an exact decimal number, for an [Aggregator]'s fields. The zero value is 0.
//
// It keeps its number of fractional digits, so compare it with [Decimal.Cmp] rather than with ==.
type Decimal struct {
	text string // as [cell.ParseDecimal] returns it, or "" in the zero value
}

// ParseDecimal parses a number in plain notation, such as "-12.30". An aggregator takes up to 100 characters.
func ParseDecimal(text string) (Decimal, error) {
	plain, ok := cell.ParseDecimal(text)
	if !ok {
		return Decimal{}, fmt.Errorf("%w: %.100q is not a decimal such as -12.30", ErrRecord, text)
	}
	return Decimal{plain}, nil
}

// String returns d in plain notation.
func (d Decimal) String() string { return cmp.Or(d.text, "0") }

// Cmp returns -1, 0 or 1 if d is less than, equal to or greater than other.
func (d Decimal) Cmp(other Decimal) int { return cell.CompareDecimals(d.String(), other.String()) }

// MarshalText implements [encoding.TextMarshaler].
func (d Decimal) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText implements [encoding.TextUnmarshaler].
func (d *Decimal) UnmarshalText(text []byte) error {
	parsed, err := ParseDecimal(string(text))
	if err == nil {
		*d = parsed
	}
	return err
}

// Value implements [driver.Valuer].
func (d Decimal) Value() (driver.Value, error) { return d.String(), nil }

// Scan implements [database/sql.Scanner]. It refuses a float, which may have been rounded.
func (d *Decimal) Scan(src any) error {
	switch v := src.(type) {
	case string:
		return d.UnmarshalText([]byte(v))
	case []byte:
		return d.UnmarshalText(v)
	case int64:
		d.text = strconv.FormatInt(v, 10)
		return nil
	}
	return fmt.Errorf("%w: cannot scan %T into a Decimal", ErrRecord, src)
}
