package admin

import (
	"context"

	"github.com/redis/go-redis/v9"

	"phonond/client/internal/wire"
)

// AggregatorInfo describes an aggregator. [Admin.ResourceRecords] lists its unstored generations and dead letters.
type AggregatorInfo struct {
	Name        string            `json:"name"`
	DB          int               `json:"db"`
	Fields      map[string]string `json:"fields"` // the operator of each field
	Rows        int64             `json:"rows"`   // that wait to be stored
	AgeMs       int64             `json:"age_ms"` // time since the oldest of them was added; -1 if there is none
	DeadLetters int64             `json:"dead_letters"`
	Workers     int64             `json:"workers"` // the processes that store it
	// Confirmed is false while the sources wait for a worker to compare their positions with the database's.
	Confirmed bool              `json:"confirmed"`
	Sources   map[string]string `json:"sources"` // the position of each source
	// Destination is where the workers store: "table:NAME", "store" for a function with a guard, "unguarded" for one
	// without, or "" if no worker has said so yet.
	Destination string `json:"destination"`
	// Refusal is the error with which a worker or a source was refused in the last 15 minutes, or "". A generation that
	// does not match its guard has the error in its record instead: see [RecordInfo.Mismatch].
	Refusal string `json:"refusal"`
	// RefusedDestination is the destination that a resolution adopts, and RefusedSource the source of Refusal, or "".
	RefusedDestination string `json:"refused_destination"`
	RefusedSource      string `json:"refused_source"`
}

// Aggregator describes an aggregator. It returns [redis.Nil] if there is none with this name.
func (a Admin) Aggregator(ctx context.Context, name string) (AggregatorInfo, error) {
	info, err := readAs[AggregatorInfo](ctx, a.conn, "AGG.INFO", name)
	if redis.HasErrorPrefix(err, "NOAGGREGATOR") {
		err = redis.Nil
	}
	info.Name = name
	info.DB = a.DB()
	return info, err
}

// ForgetSource deletes the position of an aggregator's source, whose events then count again. It returns false if
// there is no such source.
func (a Admin) ForgetSource(ctx context.Context, aggregator, source string) (bool, error) {
	n, err := wire.Number(a.conn.Do(ctx, "AGG.FORGET", aggregator, source))
	return n == 1, err
}

// ReplayAggregator makes an aggregator's sources count again from the positions in its database, or from their start if
// that has none. It drops the unstored rows and the dead letters. It is one of two remedies for a database that does not
// match the cluster.
func (a Admin) ReplayAggregator(ctx context.Context, name string) error {
	_, err := a.conn.Do(ctx, "AGG.RESOLVE", name, "REPLAY")
	return err
}

// AcceptAggregator lets the workers store an aggregator's waiting rows in its database as that is. Events that the
// database has lost stay lost.
func (a Admin) AcceptAggregator(ctx context.Context, name string) error {
	_, err := a.conn.Do(ctx, "AGG.RESOLVE", name, "ACCEPT")
	return err
}
