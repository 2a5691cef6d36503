//go:build unix

package aggregating

import (
	"context"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"

	"phonond/scripts/lab/e2e/exactlyonce/rig"
)

// The table of the workers with the role meter, and a query that spells its rows as [usage.String] does.
var (
	meterTable = map[string]string{
		onPostgres: `CREATE TABLE meters (customer uuid, hour timestamptz, calls bigint, cost numeric(40, 20),
			seen timestamptz, PRIMARY KEY (customer, hour))`,
		onMariaDB: `CREATE TABLE meters (customer char(36), hour datetime, calls bigint, cost decimal(40, 20),
			seen datetime(6), PRIMARY KEY (customer, hour))`,
	}
	meterRows = map[string]string{
		onPostgres: `SELECT customer, to_char(hour AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS'), calls, cost,
			to_char(seen AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS.US') FROM meters ORDER BY 1, 2`,
		onMariaDB: "SELECT * FROM meters ORDER BY 1, 2",
	}
)

const (
	// cost has more digits than a float, and than Python's default context for decimals.
	cost = "1234567890123.00000000000000000007"
	// meterTime is how the workers read and print a time.
	meterTime = "2006-01-02T15:04:05.000000-07:00"
)

// usage is what a key of the meters must have.
type usage struct {
	customer   string
	hour, seen time.Time
	calls      int64
}

func (u *usage) cost() string {
	one, _ := new(big.Rat).SetString(cost)
	return one.Mul(one, big.NewRat(u.calls, 1)).FloatString(20)
}

func (u *usage) String() string {
	return fmt.Sprint(u.customer, " ", u.hour.Format(time.DateTime), " ", u.calls, " ", u.cost(), " ",
		u.seen.Format(time.DateTime+".000000"))
}

// spell gives each meter a time zone of its own.
func spell(at time.Time, meter int) string {
	return at.In(time.FixedZone("", (meter-1)*19800)).Format(meterTime)
}

// shareTypes has all clients add to keys of a UUID and a time, with a sum of decimals and a maximum of times. Each
// client in turn stores what all have added, and all get the totals before and after that.
func (t *trial) shareTypes(ctx context.Context) error {
	if err := t.db.exec(ctx, meterTable[t.variant]); err != nil {
		return err
	}
	var meters []*responder
	for _, client := range rig.Clients {
		m, err := t.startResponder(client, "meter")
		if err != nil {
			return err
		}
		meters = append(meters, m)
	}
	hour := time.Date(2030, 12, 31, 23, 0, 0, 0, time.UTC)
	want := []*usage{
		{customer: "0a1b2c3d-0000-4000-8000-00000000000e", hour: hour},
		{customer: "0a1b2c3d-0000-4000-8000-00000000000e", hour: hour.Add(time.Hour)},
		{customer: "fa1b2c3d-0000-4000-8000-00000000000e", hour: hour},
	}
	for round, client := range rig.Clients {
		for i, m := range meters {
			for k, u := range want {
				// The latest time comes from each client in turn, and for some keys it is the stored one.
				seen := u.hour.Add(time.Duration((round+k)%3)*time.Minute + time.Duration(1+(i+round)%3)*time.Microsecond)
				if _, err := m.ask(u.customer, spell(u.hour, i), cost, spell(seen, i)); err != nil {
					return err
				}
				u.calls++
				if seen.After(u.seen) {
					u.seen = seen
				}
			}
		}
		if err := errors.Join(checkMeters(meters, want), t.storeMeters(ctx, client, want), checkMeters(meters, want)); err != nil {
			return fmt.Errorf("in the round that %s stores: %w", client, err)
		}
	}
	t.Notef("%d events for each of %d keys", want[0].calls, len(want))
	return nil
}

func checkMeters(meters []*responder, want []*usage) error {
	for i, m := range meters {
		for _, u := range want {
			got, err := m.ask(u.customer, spell(u.hour, i))
			if err != nil {
				return err
			}
			if want := fmt.Sprint(u.calls, " ", u.cost(), " ", u.seen.Format(meterTime)); got != want {
				return fmt.Errorf("%s has got %s, want %s", m, got, want)
			}
		}
	}
	return nil
}

// storeMeters runs the only storing worker, which writes all rows when it closes.
func (t *trial) storeMeters(ctx context.Context, client string, want []*usage) error {
	storer, err := t.startResponder(client, "meter", "-stores")
	if err != nil {
		return err
	}
	if err := storer.finish(ctx); err != nil {
		return err
	}
	got, err := t.db.query(ctx, meterRows[t.variant])
	if err == nil && !slices.EqualFunc(got, want, func(row string, u *usage) bool { return row == u.String() }) {
		err = fmt.Errorf("the table has %q, want %q", got, want)
	}
	return err
}
