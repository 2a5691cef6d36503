package client

import (
	"database/sql/driver"
	"fmt"
	"time"
)

// Date is a day of the calendar, for an [Aggregator]'s keys and fields. Its year is from 1 to 9999.
type Date struct {
	Year  int
	Month time.Month
	Day   int
}

// DateOf returns the date of t in t's own zone.
func DateOf(t time.Time) (d Date) {
	d.Year, d.Month, d.Day = t.Date()
	return d
}

// String returns d in the form 2026-12-31.
func (d Date) String() string { return fmt.Sprintf("%04d-%02d-%02d", d.Year, d.Month, d.Day) }

// midnight returns the start of the day in UTC.
func (d Date) midnight() time.Time { return time.Date(d.Year, d.Month, d.Day, 0, 0, 0, 0, time.UTC) }

// Value implements [driver.Valuer].
func (d Date) Value() (driver.Value, error) { return d.String(), nil }

// Scan implements [database/sql.Scanner].
func (d *Date) Scan(src any) error {
	t, ok := src.(time.Time)
	if !ok {
		var err error
		if t, err = time.Parse(time.DateOnly, fmt.Sprintf("%s", src)); err != nil {
			return fmt.Errorf("%w: cannot scan %T into a Date: %w", ErrRecord, src, err)
		}
	}
	*d = DateOf(t)
	return nil
}
